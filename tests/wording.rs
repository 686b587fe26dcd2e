//! Counts words and sentence openings that `CONTRIBUTING.md` replaces. The counts per crate, in `wording.txt`, never rise.
//!
//! `cargo test -p orc-tests --test wording -- --nocapture` prints the table. `ORC_WORDING=save` stores lower counts.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use regex::Regex;

/// The name of a rule, and the texts that break it.
const PATTERNS: [(&str, &str); 17] = [
    (
        "sentence begins with What, Who or Which",
        r"(//[/!]?|[.:;?!]) +(What|Who|Whoever|Whom|Whose|Which)\b",
    ),
    ("whoever", r"\b[Ww]ho(m)?ever\b"),
    (
        "somebody, nobody, anybody",
        r"\b([Ss]ome|[Nn]o|[Aa]ny)body\b",
    ),
    ("wish", r"(?i)wish"),
    ("anew", r"\b[Aa]new\b"),
    (
        "is no, is none",
        r"[^e] (is|are|was|were) (no|none|nobody|nothing)\b",
    ),
    ("is told", r"\b(is|are|was|were|be|been) told\b"),
    (
        "is to",
        r"\b(is|are|was|were) to (be|go|stay|end|run|start|stop|have)\b",
    ),
    (
        "all of it",
        r"\b(all|any|more|much|nothing|part|some|something) of (it|them|these|those|others)\b",
    ),
    ("go on, go away", r"\b(go|goes|went|gone) (on|away)\b"),
    ("become of", r"\bbec(ome|omes|ame) of\b"),
    ("any more", r"\bany more\b"),
    ("is made", r"\b(is|are|was|were|be|been|being) made\b"),
    ("folder", r"\b[Ff]olders?\b"),
    (
        "metaphors",
        r"(?i)ledger|estranged|namesake|witness|optimis[mt]|happening|doomed|fleeting|hopeless|knock",
    ),
    (
        "guest, company, heir, sight",
        r"(?i)\b(guests?|company|heir|sight)\b|_(heir|sight)\b",
    ),
    ("settle", r"(?i)settl(e|es|ed|ing)\b"),
];

/// Files with the keys that the first release stored.
const OLD_NAMES: [&str; 2] = ["format_1/names.rs", "examples/random_logs.rs"];

/// Counts by rule and crate. Documents count as one crate, `docs`.
type Counts = BTreeMap<(String, String), usize>;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("the workspace")
        .to_owned()
}

/// Returns the texts of the workspace by crate. Generated code, the stored names of the first release and this test are left out.
fn texts() -> Vec<(String, String)> {
    let mut texts = Vec::new();
    let mut directories = vec![root()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(&directory).expect("a directory of the workspace") {
            let path = entry.expect("an entry").path();
            let name = path
                .file_name()
                .unwrap_or_default()
                .to_string_lossy()
                .into_owned();
            let relative = path
                .strip_prefix(root())
                .expect("below the root")
                .to_owned();
            let first = relative
                .components()
                .next()
                .map(|part| part.as_os_str().to_string_lossy().into_owned());
            if path.is_dir() {
                if !["target", "generated"].contains(&name.as_str()) && !name.starts_with('.') {
                    directories.push(path);
                }
            } else if name.ends_with(".rs")
                && name != "wording.rs"
                && !OLD_NAMES.iter().any(|file| path.ends_with(file))
            {
                texts.push((
                    first.unwrap_or_default(),
                    fs::read_to_string(&path).expect("a source"),
                ));
            } else if name.ends_with(".md") && name != "words.md" && name != "CONTRIBUTING.md" {
                texts.push((
                    "docs".to_owned(),
                    fs::read_to_string(&path).expect("a document"),
                ));
            }
        }
    }
    texts
}

fn count() -> Counts {
    let patterns =
        PATTERNS.map(|(rule, pattern)| (rule, Regex::new(pattern).expect("a correct pattern")));
    let mut counts = Counts::new();
    for (place, text) in texts() {
        for (rule, pattern) in &patterns {
            *counts
                .entry(((*rule).to_owned(), place.clone()))
                .or_default() += pattern.find_iter(&text).count();
        }
    }
    counts.retain(|_, count| *count > 0);
    counts
}

/// Reads lines of `COUNT CRATE RULE`.
fn stored(text: &str) -> Counts {
    let line = |line: &str| {
        let mut parts = line.splitn(3, ' ');
        let (count, place, rule) = (parts.next()?.parse().ok()?, parts.next()?, parts.next()?);
        Some(((rule.to_owned(), place.to_owned()), count))
    };
    text.lines().filter_map(line).collect()
}

fn table(counts: &Counts) -> String {
    let places: BTreeSet<&String> = counts.keys().map(|(_, place)| place).collect();
    let mut table = places
        .iter()
        .fold(String::new(), |text, place| format!("{text}{place:>13}"))
        + "  total\n";
    for (rule, _) in PATTERNS {
        let of = |place: &String| {
            counts
                .get(&(rule.to_owned(), place.clone()))
                .copied()
                .unwrap_or_default()
        };
        let row = places.iter().fold(String::new(), |text, place| {
            format!("{text}{:>13}", of(place))
        });
        writeln!(
            table,
            "{row}  {:>5}  {rule}",
            places.iter().map(|place| of(place)).sum::<usize>()
        )
        .expect("a text");
    }
    table
}

#[test]
#[expect(clippy::print_stdout, reason = "`--nocapture` shows the counts")]
fn the_language_only_gets_better() {
    let path = root().join("tests/wording.txt");
    let before = stored(&fs::read_to_string(&path).unwrap_or_default());
    let now = count();
    println!("{}", table(&now));
    let limit = |key: &(String, String)| before.get(key).copied().unwrap_or_default();
    let worse = now.iter().filter(|(key, count)| **count > limit(key));
    let worse: Vec<String> = worse
        .map(|(key, count)| format!("{}: \"{}\" {} -> {count}", key.1, key.0, limit(key)))
        .collect();
    if std::env::var_os("ORC_WORDING").is_some() {
        let lines = now
            .iter()
            .map(|((rule, place), count)| format!("{count} {place} {rule}\n"));
        fs::write(&path, lines.collect::<String>()).expect("the counts can be saved");
        return;
    }
    assert!(
        worse.is_empty(),
        "see \"How we write\" in CONTRIBUTING.md:\n{}",
        worse.join("\n")
    );
}
