//! Sources, paths, owners and modes of secrets and configs.

use crate::support::{Machine, Outcome};

fn inside(machine: &Machine, tool: &[&str]) -> Outcome {
    machine.orc(&[&["exec", "-T", "box", "demo"], tool].concat())
}

#[test]
fn secrets_and_configs_have_the_path_and_owner_of_their_service() {
    let machine = Machine::new("grants");
    machine
        .file("password", "hunter2")
        .file(".env", "GREETING=good day\n")
        .compose(
            "
services:
  box:
    image: orc/demo
    command: [demo, sleep]
    secrets:
      - {source: password, target: /etc/pass, uid: '1000', gid: '1001', mode: 0440}
      - {source: password, target: renamed}
    configs:
      - {source: greeting, target: /etc/greeting, uid: '1002', gid: '1003', mode: 0400}
      - greeting
secrets: {password: {file: ./password, name: the-password, labels: {of: secrets}}}
configs: {greeting: {environment: GREETING, name: the-greeting, labels: {of: configs}}}
",
        );
    machine.orc(&["up", "-d"]).ok();
    for (path, content, owner) in [
        ("/etc/pass", "hunter2", "file 0440 1000:1001 "),
        ("/run/secrets/renamed", "hunter2", "file 0644 0:0 "),
        ("/etc/greeting", "good day", "file 0400 1002:1003 "),
        ("/greeting", "good day", "file 0444 0:0 "),
    ] {
        assert_eq!(inside(&machine, &["cat", path]).ok(), content, "{path}");
        inside(&machine, &["stat", path]).exits(0).says(owner);
    }
    // Names and labels do not show inside the container.
    let config = machine.orc(&["config"]);
    config
        .exits(0)
        .says("name: the-password")
        .says("of: secrets")
        .says("name: the-greeting")
        .says("of: configs");
    machine.leaves_nothing();
}

#[test]
fn external_secrets_and_configs_are_created_by_hand() {
    let machine = Machine::new("external-secrets");
    machine.file("password", "hunter2").compose(
        "
services:
  web:
    image: orc/demo
    command: [demo, sleep]
    secrets: [password]
    configs: [{source: page, target: /page}, {source: more, target: /more}]
secrets: {password: {external: {name: password}}}
configs:
  page: {external: true, name: front-page}
  more: {external: {name: front-page}}
",
    );
    machine
        .orc(&["up", "-d"])
        .exits(1)
        .says("external secret `password` does not exist")
        .says("orc secret create password FILE");
    machine
        .orc(&["secret", "create", "password", "password"])
        .ok();
    machine
        .orc(&["secret", "--config", "create", "front-page", "password"])
        .ok();
    machine
        .orc(&["secret", "create", "password", "password"])
        .exits(1)
        .says("already exists");
    machine.orc(&["up", "-d"]).ok();
    for file in ["/run/secrets/password", "/page", "/more"] {
        machine
            .orc(&["exec", "-T", "web", "demo", "cat", file])
            .exits(0)
            .says("hunter2");
    }
    machine
        .orc(&["secret", "rm", "-y", "password"])
        .exits(1)
        .says("service `work/web` uses secret `password`");
    let listed = machine.orc(&["secret", "ls"]);
    assert!(!listed.ok().contains("hunter2") && listed.stdout.contains("password"));
    machine.orc(&["down"]).ok();
    machine.orc(&["secret", "rm", "-y", "password"]).ok();
    machine
        .orc(&["secret", "--config", "rm", "-y", "front-page"])
        .ok();
    machine.compose("services: {web: {image: orc/demo}}");
    machine.leaves_nothing();
}

#[test]
fn a_secret_that_was_the_last_change_survives_a_restart() {
    let machine = Machine::new("secret-restart");
    machine.file("word", "kept").compose(
        "services: {box: {image: orc/demo, secrets: [word]}}\nsecrets: {word: {external: true}}",
    );
    machine.orc(&["secret", "create", "word", "word"]).ok();
    machine.kill_engine();
    let read = machine.orc(&[
        "run",
        "--rm",
        "-T",
        "box",
        "demo",
        "cat",
        "/run/secrets/word",
    ]);
    assert_eq!(read.ok(), "kept");
    machine.orc(&["down"]).ok();
    machine.orc(&["secret", "rm", "-y", "word"]).ok();
    machine.leaves_nothing();
}

#[test]
fn external_secrets_with_the_same_content_have_their_own_users() {
    let machine = Machine::new("same-secrets");
    machine.file("content", "same");
    for name in ["used", "unused"] {
        machine.run(&format!("secret create {name} content")).ok();
    }
    machine.compose(
        "services: {web: {image: orc/demo, command: demo sleep, secrets: [used]}}\nsecrets: {used: {external: true}}",
    );
    machine.run("up -d --wait").ok();
    machine.run("secret rm unused").ok();
    // The service now has other content than its first revision.
    machine
        .file("content", "other")
        .run("secret update used content")
        .ok();
    machine
        .run("secret rm used")
        .exits(1)
        .says("uses secret `used`");
    machine.run("down -v").ok();
    machine.run("secret rm used").ok();
    machine.leaves_nothing();
}
