//! Faults during the sync of a source.

use crate::git::{orc, remove_all, row, write_stack};
use crate::support::{GitServer, Machine, Registry, eventually};

/// The engine is killed 50 times during 50 pushes, some with a mistake: every stack ends at the
/// newest good commit, and its history has no gaps or duplicates.
#[test]
#[ignore = "slow"]
fn f03_a_killed_engine_applies_each_commit_at_most_once() {
    let machine = Machine::new("sync-killed");
    let server = GitServer::new(&machine, "127.0.0.1:3000");
    let stacks = ["blog", "db", "shop"];
    machine.file(
        "source/orc.yaml",
        "stacks: {blog: , db: , shop: {depends_on: [db]}}",
    );
    let push = |round: usize| {
        let attributes = format!("environment: {{ROUND: {round}}}, restart: always");
        stacks
            .iter()
            .for_each(|stack| write_stack(&machine, stack, &attributes));
        if round % 7 == 3 {
            write_stack(&machine, "blog", "depends_on: [cache]");
        }
        server.commit(&round.to_string())
    };
    let mut newest = push(0);
    machine
        .orc(&["git", "add", &server.url, "--interval", "1s"])
        .ok();
    for round in 1..=50 {
        newest = push(round);
        orc(&machine, "git ls").ok();
        std::thread::scope(|scope| {
            let mut sync = machine.orc_command(&["--progress", "quiet", "git", "sync", "-d"]);
            scope.spawn(move || sync.output());
            // Each listing takes a moment, so the kills hit all phases of a sync.
            for _ in 0..round % 12 {
                orc(&machine, "ls -q");
            }
            machine.kill_engine();
        });
    }
    for stack in stacks {
        eventually("the stack is healthy at the newest commit", || {
            let row = row(&machine, stack);
            row["Commit"] == newest && row["State"] == "healthy"
        });
        assert_eq!(
            orc(&machine, &format!("-p {stack} exec -T web demo env ROUND")).ok(),
            "50"
        );
        let history = orc(&machine, &format!("-p {stack} history --format json"));
        let numbers = |field: &str| -> Vec<u32> {
            let number = |revision: &serde_json::Value| {
                revision[field]
                    .as_str()?
                    .trim_start_matches('r')
                    .parse()
                    .ok()
            };
            history
                .json()
                .iter()
                .map(|revision| number(revision).unwrap_or_else(|| panic!("{history}")))
                .collect()
        };
        assert!(
            numbers("Message").is_sorted_by(|new, old| new > old),
            "{history}"
        );
        // The oldest of the 20 revisions may be the last successful one, which is always kept.
        assert!(
            numbers("Revision")
                .iter()
                .take(19)
                .is_sorted_by(|new, old| **new == **old + 1),
            "{history}"
        );
    }
    remove_all(&machine, &stacks);
}

/// The registry is down for longer than the `timeout` of a followed stack: its rollout waits. A
/// rollout whose tag does not exist is rolled back. The old containers keep running.
#[test]
#[ignore = "slow"]
fn f32_a_registry_that_is_down_rolls_back_no_commit() {
    let machine = Machine::new("sync-registry");
    let server = GitServer::new(&machine, "127.0.0.1:3000");
    let _registry = Registry::new(&machine, "127.0.0.1:5079");
    let stacks = ["good", "typo"];
    machine.file("source/orc.yaml", "stacks: {good: , typo: }");
    stacks
        .iter()
        .for_each(|stack| write_stack(&machine, stack, ""));
    server.commit("Start");
    machine.orc(&["git", "add", &server.url]).ok();
    let running = machine.pids_of("demo serve");

    machine.file(
        "source/orc.yaml",
        "stacks: {good: {timeout: 4s}, typo: {timeout: 5s}}",
    );
    write_stack(&machine, "good", "image: '127.0.0.1:5078/hello:1'");
    write_stack(&machine, "typo", "image: '127.0.0.1:5079/hello:missing'");
    server.commit("Use other images");
    orc(&machine, "git sync")
        .exits(1)
        .says("Connection refused");
    eventually("the longer timeout is over", || {
        row(&machine, "typo")["State"] == "rolled back"
    });
    assert_eq!(row(&machine, "good")["State"], "updating");
    assert_eq!(machine.pids_of("demo serve"), running);
    remove_all(&machine, &stacks);
}
