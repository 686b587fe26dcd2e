//! Checks that every attribute that is supported on one node has an end-to-end scenario. `tests/e2e/attributes.txt`
//! lists the scenarios.

use std::fs;
use std::path::{Path, PathBuf};

use compose_spec::{Support, Target, attributes, support, support_markdown};

/// Returns the directory of the workspace.
fn workspace() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn read(path: &str) -> String {
    fs::read_to_string(workspace().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// A scenario in the list, written as `FILE::NAME`. The file is below `tests/e2e`.
struct Scenario {
    file: String,
    name: String,
}

impl Scenario {
    fn new(line: &str) -> Self {
        let (file, name) = line
            .rsplit_once("::")
            .unwrap_or_else(|| panic!("`{line}` is not FILE::NAME"));
        Self {
            file: format!("tests/e2e/{}.rs", file.replace("::", "/")),
            name: name.to_owned(),
        }
    }

    fn exists(&self) -> bool {
        let source = read(&self.file);
        let lines = Vec::from_iter(source.lines().filter(|line| !line.starts_with("#[ignore")));
        lines
            .join("\n")
            .contains(&format!("#[test]\nfn {}(", self.name))
    }

    /// Returns whether the file contains the name of the attribute as a word.
    fn mentions(&self, attribute: &str) -> bool {
        let name = attribute
            .rsplit('.')
            .find(|step| *step != "*")
            .unwrap_or_default();
        let is_part = |c: char| !(c.is_ascii_alphanumeric() || c == '_' || c == '-');
        read(&self.file).split(is_part).any(|word| word == name)
    }
}

/// Returns the scenarios with their attributes, which are indented below them.
fn listed() -> Vec<(Scenario, Vec<String>)> {
    let mut found: Vec<(Scenario, Vec<String>)> = Vec::new();
    let text = read("tests/e2e/attributes.txt");
    for line in text
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
    {
        match (line.strip_prefix("    "), found.last_mut()) {
            (Some(attribute), Some((_, attributes))) => attributes.push(attribute.to_owned()),
            (Some(attribute), None) => panic!("`{attribute}` does not follow a scenario"),
            (None, _) => found.push((Scenario::new(line), Vec::new())),
        }
    }
    found
}

fn is_supported(attribute: &str) -> bool {
    let own = attribute.contains(".x-");
    own || support(attribute, Target::Node)
        .is_some_and(|support| matches!(support, Support::Supported | Support::Requires(_)))
}

#[test]
fn every_supported_attribute_has_a_scenario_that_proves_it() {
    let listed = listed();
    let mut faults = Vec::new();
    for (scenario, attributes) in &listed {
        let name = &scenario.name;
        if !scenario.exists() {
            faults.push(format!(
                "there is no scenario `{name}` in {}",
                scenario.file
            ));
        }
        for attribute in attributes {
            if !is_supported(attribute) {
                faults.push(format!("`{attribute}` of `{name}` is not supported"));
            }
            if !scenario.mentions(attribute) {
                faults.push(format!("{} does not mention `{attribute}`", scenario.file));
            }
        }
    }
    let has_proof = |path: &String| {
        listed
            .iter()
            .any(|(_, attributes)| attributes.contains(path))
    };
    for path in attributes()
        .iter()
        .filter(|path| is_supported(path) && !has_proof(path))
    {
        faults.push(format!("`{path}` has no scenario"));
    }
    assert!(
        faults.is_empty(),
        "tests/e2e/attributes.txt:\n{}",
        faults.join("\n")
    );
}

/// `BLESS=1` updates the page.
#[test]
fn the_support_page_is_up_to_date() {
    let page = workspace().join("docs/reference/compose-support.md");
    // A test of `cluster` generates the last section.
    let before = read("docs/reference/compose-support.md");
    let last = before.find("\n## Further limits\n").unwrap_or(before.len());
    let made = support_markdown() + &before[last..];
    if std::env::var_os("BLESS").is_some() {
        fs::write(&page, &made).expect("a writable page");
    }
    let found = fs::read_to_string(&page).expect("the page is there");
    assert!(
        found == made,
        "docs/reference/compose-support.md is out of date: BLESS=1 cargo test --workspace the_support_page"
    );
}
