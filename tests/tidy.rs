//! Checks rules of the workspace: dependencies between crates, purity, file sizes, and the places
//! for `unsafe` and printing. Each finding names its place and rule.

#[path = "tidy/places.rs"]
mod places;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

/// Crates that perform no input or output.
const PURE: [&str; 5] = [
    "units",
    "compose-spec",
    "dockerfile",
    "cluster",
    "scheduler",
];
/// Packages that pure crates must not depend on, not even indirectly.
const IMPURE: [&str; 12] = [
    "async-std",
    "fastrand",
    "getrandom",
    "log",
    "mio",
    "nix",
    "rand",
    "rustix",
    "socket2",
    "tokio",
    "tracing",
    "chrono",
];
/// Words that must not appear in a `core/` directory. Addresses of `std::net` are only values, so
/// they are allowed.
const IMPURE_WORDS: [&str; 13] = [
    "tokio",
    "async ",
    ".await",
    "std::fs",
    "std::time",
    "std::env",
    "std::thread",
    "TcpStream",
    "TcpListener",
    "UdpSocket",
    "UnixStream",
    "UnixListener",
    "SystemTime",
];
/// The modules that may use `unsafe`.
const UNSAFE: [&str; 28] = [
    "backup/src/program.rs",
    "host-ops/src/file/linux.rs",
    "host-ops/src/socket.rs",
    "host-ops/src/id_range.rs",
    "host-ops/src/memory.rs",
    "host-ops/src/names.rs",
    "host-ops/src/peer.rs",
    "host-ops/src/process.rs",
    "host-ops/src/user_namespace.rs",
    "overlay-net/src/relay/cable.rs",
    "runtime/src/confine/own_ids.rs",
    "tests/e2e/support/user.rs",
    "tests/fuzz/inputs.rs",
    "tests/skip/inherited.rs",
    "tests/skip/lib.rs",
    "images/src/snapshot/quota.rs",
    "overlay-net/src/legacy.rs",
    "overlay-net/src/link/netns.rs",
    "overlay-net/src/link/watch.rs",
    "runtime/src/asyncfd.rs",
    "runtime/src/cgroup/device.rs",
    "runtime/src/confine/mod.rs",
    "runtime/src/init.rs",
    "runtime/src/shim/exec.rs",
    "runtime/src/shim/fence.rs",
    "runtime/src/shim/prepare.rs",
    "runtime/src/user_namespace.rs",
    // A program in test containers. It tries forbidden operations.
    "runtime/tests/containers/kit.rs",
];
/// Files that may print and exit: the output module of `orc`, the program of `orc/demo`, and build
/// scripts, which print instructions for cargo.
const PRINTING: [&str; 3] = ["orc/src/output/", "examples/demo/", "orc/build.rs"];
/// Marks of unfinished work, and words that the project avoids.
const BANNED: [&str; 7] = [
    "TODO",
    "FIXME",
    "XXX",
    "kubelet",
    "whitelist",
    "blacklist",
    "todo!(",
];
const FILE_LINES: usize = 600;
/// The reason for `unsafe` must begin within this number of lines above it.
const REASON_LINES: usize = 8;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("the workspace")
        .to_owned()
}

struct Source {
    /// The path, relative to the workspace.
    path: String,
    text: String,
}

impl Source {
    /// Tests and examples may print.
    fn is_test(&self) -> bool {
        let name = self.path.rsplit('/').next().unwrap_or_default();
        self.path.starts_with("tests/")
            || self.path.contains("/tests/")
            || self.path.contains("/examples/")
            || name == "testing.rs"
            || name == "tests.rs"
            || name.ends_with("_tests.rs")
    }

    /// Returns the lines with their numbers, without comments and the content of strings.
    fn code(&self) -> impl Iterator<Item = (usize, String)> {
        self.text
            .lines()
            .enumerate()
            .map(|(index, line)| (index + 1, without_quotes(line)))
    }
}

/// Returns a line without its comment and the content of its strings.
fn without_quotes(line: &str) -> String {
    let mut code = String::new();
    let mut quoted = false;
    let mut before = ' ';
    for c in line.chars() {
        match c {
            '"' if before != '\\' && before != '\'' => quoted = !quoted,
            '/' if !quoted && before == '/' => {
                code.pop();
                break;
            }
            _ if !quoted => code.push(c),
            _ => {}
        }
        before = c;
    }
    code
}

fn sources() -> Vec<Source> {
    let mut found = Vec::new();
    let mut dirs = vec![root()];
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(&dir).expect("a directory of the workspace") {
            let path = entry.expect("an entry").path();
            let name = path
                .file_name()
                .unwrap_or_default()
                .to_string_lossy()
                .into_owned();
            if path.is_dir() {
                // Generated code is not checked.
                if !["target", "generated"].contains(&name.as_str()) && !name.starts_with('.') {
                    dirs.push(path);
                }
            } else if name.ends_with(".rs") {
                let relative = path
                    .strip_prefix(root())
                    .expect("below the root")
                    .to_string_lossy()
                    .into_owned();
                found.push(Source {
                    path: relative,
                    text: fs::read_to_string(&path).expect("a source"),
                });
            }
        }
    }
    found.sort_by(|a, b| a.path.cmp(&b.path));
    assert!(found.len() > 50, "the sources were not found");
    found
}

#[track_caller]
fn assert_empty(rule: &str, findings: Vec<String>) {
    assert!(findings.is_empty(), "{rule}:\n{}", findings.join("\n"));
}

#[test]
fn files_are_short_and_begin_with_a_description() {
    let mut findings = Vec::new();
    for source in sources() {
        let lines = source.text.lines().count();
        if lines > FILE_LINES {
            findings.push(format!(
                "{}: {lines} lines, but the limit is {FILE_LINES}",
                source.path
            ));
        }
        if !source.text.starts_with("//!") {
            findings.push(format!(
                "{}: does not begin with a description (`//!`)",
                source.path
            ));
        }
    }
    assert_empty("files", findings);
}

/// Returns whether the code contains the text, and not only as the beginning of a longer name.
fn contains_word(code: &str, text: &str) -> bool {
    let continues = |c: char| c.is_alphanumeric() || c == '_';
    code.match_indices(text)
        .any(|(at, _)| text.ends_with(' ') || !code[at + text.len()..].starts_with(continues))
}

#[test]
fn cores_are_pure() {
    let mut findings = Vec::new();
    let mut cores = 0;
    for source in sources()
        .iter()
        .filter(|source| source.path.contains("/core/") || source.path.ends_with("/core.rs"))
    {
        cores += 1;
        for (number, code) in source.code() {
            findings.extend(
                IMPURE_WORDS
                    .iter()
                    .filter(|word| contains_word(&code, word))
                    .map(|word| format!("{}:{number}: `{}` in a core", source.path, word.trim())),
            );
        }
    }
    assert!(cores > 4, "the cores were not found");
    assert_empty("cores", findings);
}

#[test]
fn unsafe_code_is_in_allowed_modules_and_has_a_reason() {
    let mut findings = Vec::new();
    for source in sources() {
        let lines: Vec<&str> = source.text.lines().collect();
        for (number, code) in source.code() {
            let words: Vec<&str> = code
                .split(|c: char| !c.is_alphanumeric() && c != '_')
                .collect();
            if !words.contains(&"unsafe") {
                continue;
            }
            if !UNSAFE.contains(&source.path.as_str()) {
                findings.push(format!(
                    "{}:{number}: `unsafe` outside the allowed modules",
                    source.path
                ));
            }
            let above = &lines[number.saturating_sub(1 + REASON_LINES)..number];
            if !above
                .iter()
                .any(|line| line.contains("//") || line.contains("reason ="))
            {
                findings.push(format!(
                    "{}:{number}: `unsafe` without a reason",
                    source.path
                ));
            }
        }
    }
    assert_empty("unsafe", findings);
}

#[test]
fn only_the_output_module_prints_and_exits() {
    let mut findings = Vec::new();
    let words = [
        "println!",
        "print!",
        "eprintln!",
        "eprint!",
        "process::exit",
    ];
    for source in sources().iter().filter(|source| !source.is_test()) {
        if PRINTING
            .iter()
            .any(|allowed| source.path.starts_with(allowed))
        {
            continue;
        }
        for (number, code) in source.code() {
            if let Some(word) = words.iter().find(|word| code.contains(**word)) {
                findings.push(format!("{}:{number}: `{word}`", source.path));
            }
        }
    }
    assert_empty("printing", findings);
}

#[test]
fn only_the_driver_of_the_controllers_subscribes_and_sleeps() {
    let mut sources = sources();
    sources.retain(|source| source.path.starts_with("controllers/"));
    let users = |word: &str| {
        let found = sources
            .iter()
            .filter(|source| source.code().any(|(_, code)| code.contains(word)));
        Vec::from_iter(found.map(|source| source.path.trim_start_matches("controllers/src/")))
    };
    assert_eq!(users(".changes()"), ["drive.rs"]);
    assert_eq!(users("sleep"), ["alarm.rs", "drive.rs"]);
    // `gitops` streams the progress of a sync to commands, and notices changed options of its sources.
    assert_eq!(users("drive::subscribe"), ["git.rs"]);
}

#[test]
fn sources_contain_no_banned_words() {
    let mut findings = Vec::new();
    for source in sources()
        .iter()
        .filter(|source| source.path != "tests/tidy.rs")
    {
        for (index, line) in source.text.lines().enumerate() {
            if let Some(word) = BANNED.iter().find(|word| line.contains(**word)) {
                findings.push(format!("{}:{}: `{word}`", source.path, index + 1));
            }
        }
    }
    assert_empty("words", findings);
}

/// Returns the packages for this platform. Packages for others may not have been downloaded.
fn cargo(arguments: &str) -> String {
    let output = Command::new(env!("CARGO"))
        .args(arguments.split(' '))
        .args(["--locked", "--offline"])
        .current_dir(root())
        .output()
        .expect("cargo runs");
    assert!(
        output.status.success(),
        "cargo {arguments}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn metadata() -> Value {
    let json = cargo("metadata --format-version 1 --filter-platform host-tuple");
    serde_json::from_str(&json).expect("JSON")
}

fn text<'a>(value: &'a Value, key: &str) -> &'a str {
    value[key].as_str().unwrap_or_default()
}

fn list<'a>(value: &'a Value, key: &str) -> &'a [Value] {
    value[key].as_array().map_or(&[], Vec::as_slice)
}

/// Returns the crates of the product, each with its dependencies in the workspace.
fn dependencies_in_manifests(metadata: &Value) -> BTreeMap<String, BTreeSet<String>> {
    let members: BTreeSet<&str> = list(metadata, "workspace_members")
        .iter()
        .filter_map(Value::as_str)
        .collect();
    let packages: Vec<&Value> = list(metadata, "packages")
        .iter()
        .filter(|package| members.contains(text(package, "id")))
        .collect();
    let names: BTreeSet<&str> = packages
        .iter()
        .map(|package| text(package, "name"))
        .collect();
    let dependencies_of = |package: &Value| {
        let dependencies = list(package, "dependencies")
            .iter()
            .filter(|d| d["kind"].is_null());
        dependencies
            .map(|d| text(d, "name"))
            .filter(|name| names.contains(name))
            .map(str::to_owned)
            .collect()
    };
    packages
        .into_iter()
        .filter(|package| !["orc-tests", "skip", "skip-attribute"].contains(&text(package, "name")))
        .map(|package| (text(package, "name").to_owned(), dependencies_of(package)))
        .collect()
}

/// Returns the dependencies in ARCHITECTURE.md: lines `crate -> a, b` in code blocks.
fn dependencies_on_page(page: &str) -> BTreeMap<String, BTreeSet<String>> {
    let mut in_code = false;
    let mut dependencies = BTreeMap::new();
    for line in page.lines() {
        if line.starts_with("```") {
            in_code = !in_code;
            continue;
        }
        let Some((from, to)) = line.split_once(" -> ").filter(|_| in_code) else {
            continue;
        };
        let is_name = |name: &str| {
            !name.is_empty() && name.chars().all(|c| c.is_ascii_lowercase() || c == '-')
        };
        if !is_name(from.trim()) {
            continue;
        }
        let to = to
            .split(',')
            .map(str::trim)
            .filter(|name| is_name(name) && *name != "-");
        dependencies.insert(from.trim().to_owned(), to.map(str::to_owned).collect());
    }
    dependencies
}

#[test]
fn dependencies_between_crates_match_the_architecture_page() {
    let page = fs::read_to_string(root().join("ARCHITECTURE.md")).expect("ARCHITECTURE.md");
    assert_eq!(
        dependencies_on_page(&page),
        dependencies_in_manifests(&metadata()),
        "left: ARCHITECTURE.md, right: Cargo.toml"
    );
}

/// Returns the paths on a page: code with a slash, and the targets of links.
fn paths(page: &str) -> Vec<&str> {
    let text: Vec<&str> = page.split("```").step_by(2).collect();
    let code = text
        .iter()
        .flat_map(|text| text.split('`').skip(1).step_by(2));
    let links = text.iter().flat_map(|text| {
        text.split("](")
            .skip(1)
            .filter_map(|rest| rest.split(')').next())
    });
    // `orc/demo` is the name of an image.
    code.filter(|word| word.contains('/') && *word != "orc/demo")
        .chain(links)
        .collect()
}

#[test]
fn the_tests_that_the_security_page_names_exist() {
    let page = fs::read_to_string(root().join("tests/e2e/security.md")).expect("the page");
    let links = page
        .split('[')
        .filter_map(|rest| rest.split_once(".rs)")?.0.split_once("]("));
    let links = Vec::from_iter(links);
    assert!(links.len() > 10, "the links were not found");
    let missing = links.into_iter().filter(|(name, path)| {
        let text = fs::read_to_string(root().join(format!("tests/e2e/{path}.rs")));
        !text.is_ok_and(|text| text.contains(&format!("fn {name}(")))
    });
    assert_empty(
        "tests",
        missing
            .map(|(name, path)| format!("{path}.rs: {name}"))
            .collect(),
    );
}

#[test]
fn paths_on_the_architecture_page_exist() {
    let page = fs::read_to_string(root().join("ARCHITECTURE.md")).expect("ARCHITECTURE.md");
    let paths = paths(&page);
    assert!(paths.len() > 30, "the paths were not found");
    let missing = paths.into_iter().filter(|path| !root().join(path).exists());
    assert_empty(
        "ARCHITECTURE.md names missing paths",
        missing.map(str::to_owned).collect(),
    );
}

/// `cargo run` without `--bin` needs exactly one program.
#[test]
fn there_is_one_program_to_run() {
    let metadata = metadata();
    let default = list(&metadata, "workspace_default_members");
    let packages = list(&metadata, "packages")
        .iter()
        .filter(|package| default.contains(&package["id"]));
    let targets = packages.flat_map(|package| list(package, "targets"));
    let programs: Vec<&str> = targets
        .filter(|target| list(target, "kind").iter().any(|kind| kind == "bin"))
        .map(|target| text(target, "name"))
        .collect();
    assert_eq!(programs, ["orc"]);
}

#[test]
fn pure_crates_depend_on_nothing_impure() {
    let mut findings = Vec::new();
    for pure in PURE {
        // Unlike the metadata, the tree leaves out optional crates that no feature turns on.
        let tree = cargo(&format!(
            "tree --package {pure} --edges normal,no-proc-macro --prefix none"
        ));
        let names = tree.lines().filter_map(|line| line.split(' ').next());
        let impure = BTreeSet::from_iter(names.filter(|name| IMPURE.contains(name)));
        assert!(tree.starts_with(pure), "{tree}");
        findings.extend(impure.iter().map(|name| format!("{pure} needs {name}")));
    }
    assert_empty("pure crates", findings);
}

#[test]
fn parsers_of_the_rules_work() {
    assert_eq!(
        without_quotes(r#"let a = "std::fs"; // std::fs"#),
        "let a = ; "
    );
    assert_eq!(without_quotes("std::fs::read(path)"), "std::fs::read(path)");
    assert!(contains_word("task.await?", ".await"));
    assert!(!contains_word("self.awaiting", ".await"));
    let page = "a -> b\n```\nb -> -\nc      -> b, d\n1. e -> f\n```\n";
    let expect = [("b", vec![]), ("c", vec!["b", "d"])];
    let expect =
        expect.map(|(from, to)| (from.to_owned(), to.into_iter().map(str::to_owned).collect()));
    assert_eq!(dependencies_on_page(page), BTreeMap::from(expect));
    assert_eq!(
        paths("`a/b.rs` and `c`\n```\n`d/e`\n```\n[f](g.md) `h/i`"),
        ["a/b.rs", "h/i", "g.md"]
    );
}

/// Cargo compiles a package again, with everything that depends on it, if a test enables another feature of it.
#[test]
fn the_tests_reuse_every_package_that_the_binary_needs() {
    let packages = |selection: &str| -> BTreeSet<String> {
        let tree = cargo(&format!(
            "tree {selection} --prefix none --format {{p}}:{{f}}"
        ));
        tree.lines()
            .map(|line| line.trim_end_matches(" (*)").to_owned())
            .collect()
    };
    let for_binary = packages("--package orc --edges normal,build");
    let for_tests = packages("--workspace");
    let rebuilt = Vec::from_iter(for_binary.difference(&for_tests));
    assert!(
        rebuilt.is_empty(),
        "tests add features to {rebuilt:?}; enable them in the workspace's Cargo.toml instead"
    );
}
