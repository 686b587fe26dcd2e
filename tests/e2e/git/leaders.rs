//! A followed repository while leaders keep failing.

use super::{orc, row, write_stack};
use crate::support::{Cluster, GitServer, Machine, eventually, eventually_some};

/// `ORC_PUSHES` sets the number of rounds.
#[test]
#[ignore = "slow"]
fn a_cluster_applies_each_commit_at_most_once_although_its_leader_is_killed_after_each_push() {
    let pushes = std::env::var("ORC_PUSHES").map_or(50, |text| text.parse().expect("a number"));
    let cluster = Cluster::with_managers("git-failover", 3, 0);
    let n1 = cluster.on(1);
    let server = GitServer::new(n1, "10.0.0.11:3000");
    write_unchanging_files(n1);
    let push = |round: usize| {
        let mistake = if round % 4 == 3 && round < pushes {
            "cache"
        } else {
            ""
        };
        write_stack(
            n1,
            "shop",
            &format!("volumes: ['./round:/round'], depends_on: [{mistake}]"),
        );
        n1.file("source/shop/round", &round.to_string());
        server.commit(&round.to_string())
    };
    let mut newest = push(0);
    orc(
        n1,
        &format!("git add -d --insecure {} --interval 99999h", server.url),
    )
    .ok();
    orc(
        n1,
        "git webhook infra --listen 127.0.0.1:4791 --secret-file secret",
    )
    .ok();
    eventually("the unchanged stacks run", || {
        ["db", "slow"].iter().all(|stack| {
            n1.orc(&["-p", stack, "ps", "--format", "{{.State}}"])
                .stdout
                == "running\n"
        })
    });
    let unchanged = || [1, 2, 3].map(|node| cluster.on(node).pids_of("demo sleep"));
    let deadline = || {
        eventually_some("the rollout has a deadline", || {
            row(n1, "slow")["Deadline"].as_str().map(str::to_owned)
        })
    };
    let before = (unchanged(), deadline());

    let webhook =
        "curl -fsS -X POST -H 'Authorization: Bearer word' http://127.0.0.1:4791/git/infra";
    for round in 1..=pushes {
        let leader = cluster.leader(1);
        newest = push(round);
        eventually("the manager takes the webhook", || {
            cluster.on(round % 3 + 1).shell(webhook).code == 0
        });
        // Each listing takes a moment, so the kills hit all phases of a sync.
        (0..round % 5 * 2).for_each(|_| drop(orc(n1, "ls -q")));
        cluster.on(leader).kill_engine();
        orc(cluster.on(leader), "ls");
        cluster.becomes_healthy(leader, 3);
    }
    eventually("the stack is healthy at the newest commit", || {
        let row = row(n1, "shop");
        row["Commit"] == newest && row["State"] == "healthy"
    });
    assert_eq!(
        orc(n1, "-p shop exec -T web demo cat /round").ok(),
        pushes.to_string()
    );
    assert_eq!((unchanged(), deadline()), before);
    check_history(n1);
    orc(n1, "git rm --down infra").ok();
    orc(n1, "volume rm git.infra").ok();
    cluster.dissolves();
}

fn write_unchanging_files(n1: &Machine) {
    n1.file(
        "source/orc.yaml",
        "stacks: {db: , shop: {timeout: 1h}, slow: {timeout: 1h}}",
    )
    .file("secret", "word");
    // These two stacks never change, and the rollout of `slow` never ends.
    write_stack(n1, "db", "command: [demo, sleep]");
    write_stack(
        n1,
        "slow",
        "command: [demo, sleep], healthcheck: {test: [CMD, demo, cat, /ready], start_period: 1h}",
    );
}

/// Checks that the history has no gaps and no duplicates.
fn check_history(n1: &Machine) {
    let numbers = |field: &str| -> Vec<usize> {
        let history = orc(n1, &format!("-p shop history --format {{{{.{field}}}}}"));
        // The oldest of 20 revisions may be the last successful one, which is always kept.
        let lines = history.ok().lines().take(19);
        lines
            .map(|line| line.trim_start_matches('r').parse().expect(line))
            .collect()
    };
    assert!(numbers("Message").is_sorted_by(|new, old| new > old));
    assert!(numbers("Revision").is_sorted_by(|new, old| *new == old + 1));
}
