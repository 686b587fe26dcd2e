//! Compares the whole message for each mistake in `mistakes.txt`.

use super::message;
use crate::support::Machine;

/// Each case is `=== FILE`, its content, `---`, and the message.
const CASES: &str = include_str!("mistakes.txt");
const DOCKERFILE: &str = "FROM orc/demo AS deps\nARG VERSION\nFROM deps AS build\n";

#[test]
fn each_mistake_is_shown_with_its_location_and_a_hint() {
    let machine = Machine::new("build-mistakes");
    machine
        .file("api/package.json", "{}")
        .file("api/dist", "")
        .file("api/.dockerignore", "a\nb\ndist\n");
    machine.file("other/Containerfile", DOCKERFILE);
    let mut found = String::new();
    for case in CASES.split("=== ").skip(1) {
        let (input, _) = case.split_once("---\n").expect("a case has a message");
        let (file, content) = input.split_once('\n').expect("a case names its file");
        machine
            .compose("services: {web: {build: api}}\n")
            .file("api/Dockerfile", DOCKERFILE)
            .file(file, content);
        let build = machine.orc(&["build", "--memory", "32MB"]);
        let message = message(&build);
        build.exits(message.contains("error:").into());
        found += &format!("=== {input}---\n{message}");
    }
    assert!(found == CASES, "the messages are now:\n{found}");
    machine.compose(super::PROJECT);
    machine.leaves_nothing();
}
