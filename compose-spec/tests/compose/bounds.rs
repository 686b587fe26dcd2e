//! Hostile input needs little time and memory. These tests run the example program with limits of the operating system,
//! which are high enough for debug builds.

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::support::example;

/// Limit of the program's address space, including its code.
const KIB: u32 = 384 * 1024;
/// Long enough for a busy machine.
const SECONDS: u32 = 60;

/// A temporary directory, removed when dropped.
struct Directory(PathBuf);

impl Directory {
    fn new(name: &str) -> Self {
        let path = std::env::temp_dir().join(format!("compose-spec-{name}-{}", std::process::id()));
        std::fs::create_dir_all(&path).expect("a writable temporary directory");
        Self(path)
    }

    fn write(&self, name: &str, content: &str) {
        let mut file = File::create(self.0.join(name)).expect("a writable directory");
        file.write_all(content.as_bytes())
            .expect("space for a small file");
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// Runs the program on the files of a directory, and returns its message. The program must exit by itself, and reject the
/// files.
fn refusal(program: &Path, directory: &Directory) -> String {
    let line = format!("ulimit -v {KIB}; exec timeout {SECONDS} \"$0\" config");
    let run = Command::new("sh")
        .arg("-c")
        .arg(line)
        .arg(program)
        .current_dir(&directory.0)
        .output();
    let output = run.expect("a shell");
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(
        output.status.code(),
        Some(1),
        "{:?}: {}",
        output.status,
        said.get(..400).unwrap_or(&said)
    );
    said
}

fn check(name: &str, compose: &str, reason: &str) {
    check_files(name, &[("compose.yaml", compose)], reason);
}

fn check_files(name: &str, files: &[(&str, &str)], reason: &str) {
    let program = example("config");
    let directory = Directory::new(name);
    files
        .iter()
        .for_each(|(file, content)| directory.write(file, content));
    let said = refusal(&program, &directory);
    assert!(
        said.contains(reason),
        "{name}: {}",
        said.get(..2000).unwrap_or(&said)
    );
}

#[test]
fn alias_bombs_stay_small() {
    let mut text = String::from("x-0: &a0 [x, x, x, x, x, x, x, x, x]\n");
    for level in 1..9 {
        let aliases = vec![format!("*a{}", level - 1); 9].join(", ");
        text.push_str(&format!("x-{level}: &a{level} [{aliases}]\n"));
    }
    check("bomb", &text, "expand to more than 10000 values");
}

#[test]
fn huge_files_are_not_read() {
    let program = example("config");
    let directory = Directory::new("huge");
    let file = File::create(directory.0.join("compose.yaml")).expect("a writable directory");
    // A file with a hole: it takes no space, but reads as so many zeros.
    file.set_len(200 * 1024 * 1024)
        .expect("a file system with large files");
    assert!(refusal(&program, &directory).contains("larger than 16 MiB"));
}

#[test]
#[ignore = "slow"]
fn too_many_keys_are_refused() {
    let keys: String = (0..1_000_001).map(|index| format!("k{index}:\n")).collect();
    check("keys", &keys, "the file has more than 1000000 values");
}

#[test]
#[ignore = "slow"]
fn very_many_errors_are_found_quickly() {
    let unknown: String = (0..100_000)
        .map(|index| format!("    wat{index}: 1\n"))
        .collect();
    check(
        "unknown",
        &format!("services:\n  web:\n    image: a\n{unknown}"),
        "more errors and warnings are not shown",
    );
    let services: String = (0..20_000)
        .map(|index| format!("  s{index}: {{image: a, depends_on: [t{index}]}}\n"))
        .collect();
    check(
        "undefined",
        &format!("services:\n{services}"),
        "more errors and warnings are not shown",
    );
    let twice: String = (0..100_000).map(|_| "k: 1\n").collect();
    check(
        "twice",
        &format!("x-a: 1\n{twice}"),
        "the key `k` is defined twice",
    );
}

#[test]
fn nesting_is_bounded() {
    check(
        "brackets",
        &format!("x-a: {}", "[".repeat(1_000_000)),
        "error: ",
    );
    let deep: String = (0..2_000)
        .map(|depth| format!("{}a:\n", " ".repeat(depth)))
        .collect();
    check("blocks", &format!("x-a:\n{deep}"), "nested more than");
    let variables = format!("{}x{}", "${A:-".repeat(100_000), "}".repeat(100_000));
    check(
        "variables",
        &format!("services: {{web: {{image: '{variables}'}}}}"),
        "nested more than",
    );
}

#[test]
fn variables_do_not_grow_without_bound() {
    let mut doubling = String::from("A0=xxxxxxxxxxxxxxxx\n");
    for level in 1..60 {
        doubling.push_str(&format!("A{level}=$A{0}$A{0}\n", level - 1));
    }
    let compose = "services: {web: {image: a, env_file: .env}}\n";
    check_files(
        "doubling",
        &[("compose.yaml", compose), (".env", &doubling)],
        "the value grows beyond",
    );
    let mut sum = format!("A={}\n", "x".repeat(1_000_000));
    (0..1_000).for_each(|index| sum.push_str(&format!("B{index}=$A\n")));
    check_files(
        "sum",
        &[("compose.yaml", compose), (".env", &sum)],
        "the values grow beyond",
    );
    let uses: String = (0..1_000)
        .map(|index| format!("    k{index}: $A\n"))
        .collect();
    let env = format!("A={}\n", "x".repeat(1_000_000));
    let compose = format!("services:\n  web:\n    image: a\n    labels:\n{uses}");
    check_files(
        "uses",
        &[("compose.yaml", &compose), (".env", &env)],
        "interpolation yields more than",
    );
}

#[test]
#[ignore = "slow"]
fn one_long_line_takes_linear_time() {
    let compose = "services: {web: {image: a, env_file: .env}}\n";
    let settings = format!("{}A=\n'", "A='1' ".repeat(300_000));
    check_files(
        "settings",
        &[("compose.yaml", compose), (".env", &settings)],
        ".env:2:1",
    );
    let items = "a,".repeat(200_000);
    check(
        "items",
        &format!("services: {{web: {{image: a, command: [{items} {{}}]}}}}"),
        "must be text",
    );
}

#[test]
#[ignore = "slow"]
fn cycles_and_long_chains_are_refused() {
    check(
        "self",
        "x-a: &a [*a]\n",
        "an alias refers to a value that contains it",
    );
    let services: String = (0..20_000)
        .map(|i| format!("  s{i}: {{extends: s{}}}\n", i + 1))
        .collect();
    check(
        "chain",
        &format!("services:\n{services}  s20000: {{image: a}}\n"),
        "the chain of `extends` is longer",
    );
    check(
        "circle",
        "services: {a: {extends: b}, b: {extends: a}}\n",
        "cycle in `extends`",
    );
    check("include", "include: [compose.yaml]\n", "cycle in `include`");
}

#[test]
#[ignore = "slow"]
fn copies_of_long_text_count_in_bytes() {
    let long = "x".repeat(200_000);
    let aliases = vec!["*t"; 20_000].join(",");
    check(
        "aliases",
        &format!("x-a: &t {long}\nx-b: [{aliases}]"),
        "expand to more than 48 MiB",
    );
    let anchors = format!(
        "x-a: {}{}{}",
        "&a [".repeat(90),
        long.repeat(40),
        "]".repeat(90)
    );
    check("anchors", &anchors, "expand to more than 48 MiB");
    let users = |attribute: &str| {
        let each = (0..5_000).map(|index| format!("  s{index}: {{image: a, {attribute}}}\n"));
        format!("services:\n{}", String::from_iter(each))
    };
    let base = format!("  base: {{labels: {{a: {long}}}}}\n");
    check(
        "extends",
        &(users("extends: base") + &base),
        "expands to more than 48 MiB",
    );
    let variables = format!(
        "A={long}\n{}",
        String::from_iter((0..4).map(|n| format!("B{n}=$A\n")))
    );
    let files = [
        ("compose.yaml", &*users("env_file: a.env")),
        ("a.env", &variables),
    ];
    check_files("env-files", &files, "expands to more than 48 MiB");
}

#[test]
#[ignore = "slow"]
fn merges_take_no_quadratic_time() {
    let files = [
        (
            "compose.yaml",
            "services: {web: {image: a, env_file: a.env}}",
        ),
        ("a.env", &"a=\n".repeat(4_000_000)),
    ];
    check_files("lines", &files, "more than 500000 variables");
    let each = |line: fn(u32) -> String| String::from_iter((0..200_000).rev().map(line));
    let sources = each(|index| format!("{{k{index}: 1}},"));
    check(
        "merge",
        &format!("x-a: {{<<: [{sources}]}}"),
        "at most 100 mappings",
    );
    check(
        "documents",
        &each(|index| format!("---\nx-{index}: 1\n")),
        "more than 100 documents",
    );
    let compose = "services: {web: {image: a, env_file: a.env, depends_on: [db]}}";
    let files = [
        ("compose.yaml", compose),
        ("a.env", &each(|index| format!("V{index}=1\n"))),
    ];
    check_files("many-variables", &files, "`db`, which is not defined");
}
