//! Commands that destroy something ask on a terminal, and scripts are not held up.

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

fn assert_declined(machine: &Machine, line: &str, question: &str) {
    let outcome = answering(machine, line, "n");
    outcome
        .exits(1)
        .says(question)
        .says("[y/N]")
        .says("nothing was changed");
}

#[test]
fn a_terminal_gets_a_question_and_a_script_does_not() {
    let machine = Machine::new("confirm");
    for name in ["a", "b", "c", "d"] {
        machine.run(&format!("volume create {name}")).ok();
    }
    machine
        .file("key", "secret")
        .run("secret create key key")
        .ok();
    machine.shell("tar -cf files.tar key").ok();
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
        ("volume forget a", "without the data in `a`"),
        ("network prune", "Remove all networks"),
        ("image prune --all", "Remove all unused images"),
        ("secret rm key", "Delete secret `key`?"),
        ("git rm site --down", "take down its stacks"),
    ] {
        assert_declined(&machine, line, question);
    }
    assert_eq!(machine.run("volume list -q").ok(), "a\nb\nc\nd");
    assert_eq!(machine.run("secret list -q").ok(), "key");
    machine.run("git list").exits(0).says("site");

    answering(&machine, "volume rm a b c", "n")
        .exits(0)
        .never_says("[y/N]");
    answering(&machine, "secret rm key", "y")
        .exits(0)
        .says("[y/N]");
    answering(&machine, "network prune -y", "n")
        .exits(0)
        .never_says("[y/N]");
    machine.run("volume prune --all").exits(1).says("`--yes`");
    assert_eq!(machine.run("volume ls -q").ok(), "d");
    machine.run("volume prune --all -y").ok();
    assert_eq!(machine.run("volume ls -q").ok(), "");
    machine.run("git rm site --down").ok();
}

#[test]
#[ignore = "slow"]
fn a_declined_restore_keeps_the_data_and_the_backups() {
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
    assert_declined(
        &machine,
        "backup restore db",
        "replace its data with backup",
    );
    assert_declined(&machine, &format!("backup rm db {id}"), "Delete backup");
    assert_declined(&machine, "backup target rm vault", "copy of its key");
    assert_eq!(machine.run("exec -T db demo cat /data/row").ok(), "new");
    assert_eq!(ids(), id);

    answering(&machine, "backup restore db", "yes").exits(0);
    assert_eq!(machine.run("exec -T db demo cat /data/row").ok(), "old");
    machine.run("down -v").ok();
}

#[test]
#[ignore = "slow"]
fn a_node_stays_in_its_cluster_unless_the_user_agrees() {
    let cluster = crate::support::Cluster::new("confirm-nodes", 1);
    assert_declined(cluster.on(1), "node rm n2", "Remove node n2?");
    assert_declined(cluster.on(2), "leave", "Remove this machine");
    cluster.on(1).run("node ls").exits(0).says("n2");
}
