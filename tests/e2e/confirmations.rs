//! Commands that cannot be undone ask first. Those that delete data need an answer in a script, too.

use crate::support::{GitServer, Machine, Outcome};

const STACK: &str = "
name: shop
services:
  db:
    image: orc/demo
    command: demo sleep
    volumes: ['data:/data']
    x-backup: {to: vault, schedule: '@yearly'}
volumes: {data: }
";

/// Runs `orc` on a terminal, and types an answer.
fn answering(machine: &Machine, line: &str, answer: &str) -> Outcome {
    let orc = machine.orc_path();
    machine.shell(&format!(
        "echo {answer} | script -qec '{orc} {line}' /dev/null"
    ))
}

fn assert_asked(machine: &Machine, line: &str, question: &str) {
    let outcome = answering(machine, line, "n");
    outcome
        .exits(1)
        .says(question)
        .says("[y/N]")
        .says("nothing was changed");
}

fn assert_declined(machine: &Machine, line: &str, question: &str) {
    assert_asked(machine, line, question);
    machine.run(line).exits(1).says(question).says("`--yes`");
}

fn assert_unasked(machine: &Machine, line: &str) {
    answering(machine, line, "n").exits(0).never_says("[y/N]");
}

#[test]
fn a_terminal_gets_a_question_and_a_script_needs_an_answer_to_delete_data() {
    let machine = Machine::new("confirm");
    for name in ["a", "b", "c", "d"] {
        machine.run(&format!("volume create {name}")).ok();
    }
    machine
        .file("key", "secret")
        .run("secret create key key")
        .ok();
    let server = GitServer::new(&machine, "127.0.0.1:3000");
    machine.file(
        "source/compose.yaml",
        "services: {web: {image: orc/demo, command: demo sleep}}",
    );
    server.commit("Start");
    machine
        .run(&format!("git add --name site {}", server.url))
        .ok();
    for (line, question) in [
        ("volume prune --all", "Remove `a`, `b`, `c`, `d`?"),
        ("network prune", "Remove all networks"),
    ] {
        assert_declined(&machine, line, question);
    }
    for (line, question) in [
        ("secret rm key", "Delete secret `key`?"),
        ("image prune --all", "Remove all unused images"),
        ("git rm site --down", "take down its stacks"),
    ] {
        assert_asked(&machine, line, question);
    }
    machine.run("git list").exits(0).says("site");
    machine.run("git rm site --down").ok();
    assert_eq!(machine.run("volume list -q").ok(), "a\nb\nc\nd");
    assert_eq!(machine.run("secret list -q").ok(), "key");

    for line in ["volume forget a", "volume rm a b c", "network prune -y"] {
        assert_unasked(&machine, line);
    }
    answering(&machine, "secret rm key", "y")
        .exits(0)
        .says("[y/N]");
    assert_eq!(machine.run("volume ls -q").ok(), "d");
    machine.run("volume prune --all -y").ok();
    assert_eq!(machine.run("volume ls -q").ok(), "");
}

#[test]
#[ignore = "slow"]
fn backups_and_their_key_are_deleted_only_with_consent() {
    let machine = Machine::new("confirm-backup");
    machine.install_restic();
    let vault = machine.shell("mkdir -m 777 vault && realpath vault");
    machine
        .run(&format!("backup target add vault {}", vault.ok()))
        .ok();
    machine.compose(STACK).run("up -d --wait").ok();
    machine.run("exec -T db demo write /data/row old").ok();
    machine.run("backup run").ok();
    machine.run("exec -T db demo write /data/row new").ok();
    let ids = || {
        machine
            .run("backup ls -p shop --format {{.ID}}")
            .ok()
            .to_owned()
    };
    let id = ids();
    assert_declined(&machine, &format!("backup rm db {id}"), "Delete backup");
    assert_eq!(ids(), id);

    assert_unasked(&machine, "backup restore db");
    assert_eq!(machine.run("exec -T db demo cat /data/row").ok(), "old");
    machine.run("down -v").ok();
    assert_declined(&machine, "backup target rm vault", "copy of its key");
    machine.run("backup target rm -y vault").ok();
    assert_eq!(machine.run("backup target ls --format {{.Name}}").ok(), "");
}

#[test]
#[ignore = "slow"]
fn a_node_stays_in_its_cluster_unless_the_user_agrees() {
    let cluster = crate::support::Cluster::new("confirm-nodes", 1);
    assert_asked(cluster.on(1), "node rm n2", "Remove node n2?");
    assert_asked(cluster.on(2), "leave", "Remove this machine");
    cluster.on(1).run("node ls").exits(0).says("n2");
}
