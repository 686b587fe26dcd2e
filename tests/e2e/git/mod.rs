//! Following a repository: a push updates the running stack.

mod checks;
mod files;
mod leaders;
mod logins;
mod previews;
mod secrets;
mod sources;
mod stacks;
mod submodules;
mod up;
mod updates;

use crate::support::{GitServer, Machine, Outcome};

fn file(color: &str) -> String {
    format!(
        "name: shop
services:
  web:
    image: orc/demo
    command: [demo, sleep]
    environment: {{COLOR: {color}}}
    stop_grace_period: 1s
"
    )
}

fn color(machine: &Machine) -> String {
    let shown = machine.orc(&["-p", "shop", "exec", "-T", "web", "demo", "env", "COLOR"]);
    shown.stdout.trim().to_owned()
}

/// Returns the row of a stack in `orc git ls infra`.
pub(crate) fn row(machine: &Machine, stack: &str) -> serde_json::Value {
    let mut rows = machine
        .orc(&["git", "ls", "infra", "--format", "json"])
        .exits(0)
        .json()
        .into_iter();
    rows.find(|row| row["Stack"] == stack).unwrap_or_default()
}

/// Runs `orc` with arguments that contain no spaces.
pub(crate) fn orc(machine: &Machine, line: &str) -> Outcome {
    machine.run(line)
}

/// Writes the Compose file of a stack into the working copy. It has the service `web` with further attributes.
pub(crate) fn write_stack(machine: &Machine, directory: &str, attributes: &str) {
    let web = "image: orc/demo, command: [demo, serve], stop_grace_period: 1s";
    let text = format!(
        "x-web: &web {{{web}}}\nservices:\n  web: {{<<: *web, {attributes}}}\nvolumes: {{data: }}\n"
    );
    machine.file(&format!("source/{directory}/compose.yaml"), &text);
}

/// Removes the source `infra` and some stacks, and checks that nothing is left.
pub(crate) fn remove_all(machine: &Machine, stacks: &[&str]) {
    orc(machine, "git rm infra --down").ok();
    assert_eq!(orc(machine, "ls -aq").ok(), "");
    for stack in stacks {
        machine.orc(&["-p", stack, "down", "-v"]).ok();
    }
    orc(machine, "engine stop").ok();
    machine.shows_nothing_left();
}

#[test]
fn a_push_updates_the_running_stack() {
    let machine = Machine::new("git-push");
    let server = GitServer::new(&machine, "127.0.0.1:3000");
    let first = server.push(&file("red"), "Start in red");
    let add = machine.orc(&["git", "add", &server.url, "--interval", "1h"]);
    add.exits(0).says(&first[..7]).says("Start in red");
    assert_eq!(color(&machine), "red");
    assert_eq!(row(&machine, "shop")["Commit"], first.as_str());

    let second = server.push(&file("blue"), "Prefer blue");
    machine.orc(&["git", "sync"]).ok();
    assert_eq!(color(&machine), "blue");
    let history = machine.orc(&["-p", "shop", "history"]);
    history
        .exits(0)
        .says("dev@example.org")
        .says(&format!("infra {}", &second[..7]));

    // A mistake changes nothing, and its location is shown.
    let container = machine.orc(&["-p", "shop", "ps", "-q"]).ok().to_owned();
    server.push(
        &(file("green") + "    depends_on: [cache]\n"),
        "Use a cache",
    );
    let sync = machine.orc(&["git", "sync", "infra"]);
    sync.exits(1)
        .says("compose.yaml:8:18: service `web` depends on `cache`");
    let state = row(&machine, "shop")["Detail"].to_string();
    assert!(state.contains("compose.yaml:8:18"), "{state}");
    assert_eq!(machine.orc(&["-p", "shop", "ps", "-q"]).ok(), container);

    // Without a source, the stack keeps running.
    machine.orc(&["git", "rm", "infra"]).ok();
    assert_eq!(color(&machine), "blue");
    machine.orc(&["-p", "shop", "down", "-v"]).ok();
    machine.orc(&["engine", "stop"]).ok();
    machine.shows_nothing_left();
}

/// Removes the source and its stack, and checks that nothing is left.
fn end(machine: &Machine) {
    machine.orc(&["git", "rm", "infra"]).ok();
    machine.orc(&["-p", "shop", "down", "-v"]).ok();
    machine.run("volume rm -f git.infra").ok();
    machine.orc(&["engine", "stop"]).ok();
    machine.shows_nothing_left();
}
