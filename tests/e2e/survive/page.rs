//! Generates `tests/e2e/faults.md` from the names and comments of the scenarios.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;

/// Compares the page with the scenarios. `BLESS=1` writes it.
#[test]
fn the_page_lists_all_scenarios() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("the workspace");
    let mut rows = Vec::new();
    let tests = root.join("tests/e2e");
    let list = |name| fs::read_dir(tests.join(name)).expect("a directory of scenarios");
    for entry in list("survive").chain(list("cluster")) {
        let path = entry.expect("an entry").path();
        let file = path
            .strip_prefix(&tests)
            .expect("it is below")
            .to_string_lossy();
        rows.extend(
            scenarios(&fs::read_to_string(&path).expect("a source")).map(|row| row.of(&file)),
        );
    }
    rows.sort();
    let mut page = String::from(HEAD);
    for (heading, files) in TOPICS {
        let _ = write!(
            page,
            "
## {heading}

| Fault and expected behavior | Scenario |
|---|---|
"
        );
        let is_here = |row: &mut (_, _, _, String)| {
            files.split(' ').any(|file| row.3 == format!("{file}.rs"))
        };
        for (_, description, name, file) in rows.extract_if(.., is_here) {
            let _ = writeln!(page, "| {description} | [`{name}`]({file}) |");
        }
    }
    assert_eq!(rows, [], "`TOPICS` lacks the files of these scenarios");
    page.push_str(SIMULATED);
    for fault in scenarios(&fs::read_to_string(root.join("tests/sim/faults.rs")).expect("a source"))
    {
        let _ = writeln!(page, "| {} | `{}` |", fault.description, fault.name);
    }
    let path = root.join("tests/e2e/faults.md");
    if std::env::var_os("BLESS").is_some() {
        fs::write(&path, &page).expect("the page can be written");
    }
    let found = fs::read_to_string(&path).unwrap_or_default();
    assert_eq!(
        found, page,
        "run this test with `BLESS=1` to update the page"
    );
}

const HEAD: &str = "\
# Fault tests

Each row is an end-to-end scenario with real containers. Run them with
`cargo test --workspace --test e2e -- --include-ignored survive:: cluster::`. The test
`the_page_lists_all_scenarios` generates this page from their names and comments.
";

/// The headings of the page, with the files of their scenarios.
const TOPICS: [(&str, &str); 9] = [
    (
        "Killed processes and reboots",
        "survive/kills survive/engines survive/reboot",
    ),
    ("Disks", "survive/disk survive/full_disk"),
    (
        "Networks",
        "survive/networks survive/reach survive/names cluster/links",
    ),
    (
        "Registries and images",
        "survive/registries survive/images cluster/images",
    ),
    ("Git", "survive/git_servers survive/syncs"),
    (
        "Containers and clients that misbehave",
        "survive/containers survive/confinement survive/secrets survive/clients",
    ),
    (
        "User errors",
        "survive/people cluster/refusals cluster/joining",
    ),
    (
        "Failures in a cluster",
        "cluster/failures cluster/managers cluster/troubles cluster/disasters",
    ),
    (
        "Attacks on a cluster",
        "cluster/attacks cluster/certificates",
    ),
];

const SIMULATED: &str = "
## Simulated faults

The simulator mixes these faults in a cluster of 50 nodes, and checks its rules after every step.
Run it with `ORC_SIM_SEEDS=40 cargo test --workspace --test sim`.

| Fault | Function in [sim/faults.rs](../sim/faults.rs) |
|---|---|
";

struct Scenario {
    number: u32,
    description: String,
    name: String,
}

impl Scenario {
    fn of(self, file: &str) -> (u32, String, String, String) {
        (self.number, self.description, self.name, file.to_owned())
    }
}

/// Returns the scenarios of a source file, each with its comment.
fn scenarios(source: &str) -> impl Iterator<Item = Scenario> {
    let mut comment: Vec<&str> = Vec::new();
    let mut found = Vec::new();
    for line in source.lines() {
        if let Some(description) = line.strip_prefix("/// ") {
            comment.push(description);
        } else if let Some(rest) = line.trim_start_matches("pub(crate) ").strip_prefix("fn f") {
            let name = rest.split('(').next().unwrap_or_default();
            let digits: String = name.chars().take_while(char::is_ascii_digit).collect();
            if let Ok(number) = digits.parse() {
                assert!(!comment.is_empty(), "f{name} has no comment");
                found.push(Scenario {
                    number,
                    description: comment.join(" "),
                    name: name[digits.len() + 1..].to_owned(),
                });
            }
            comment.clear();
        } else if !line.starts_with("#[") {
            comment.clear();
        }
    }
    found.into_iter()
}
