//! Nodes lose power, freeze or are cut off, and return.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use crate::support::{Cluster, Load, Machine, eventually};

pub(super) const WEB: &str = "name: shop
services:
  web:
    image: orc/demo
    command: [demo, serve]
    ports: ['8080:80']
    healthcheck: {test: [CMD, demo, get, 'http://127.0.0.1/healthz'], start_period: 30s, start_interval: 100ms}
    deploy: {replicas: 3}
";

/// Returns the PIDs of the web servers on some nodes.
pub(super) fn servers(cluster: &Cluster, nodes: &[usize]) -> Vec<u64> {
    nodes
        .iter()
        .flat_map(|node| cluster.on(*node).pids_of("demo serve"))
        .collect()
}

fn cluster_with_web(name: &str) -> Cluster {
    let cluster = Cluster::new(name, 2);
    cluster.on(1).compose(WEB).orc(&["up", "-d", "--wait"]).ok();
    cluster
}

fn wait_until_ready(manager: &Machine, nodes: usize) {
    eventually("all nodes are ready", || {
        manager.orc(&["node", "ls"]).stdout.matches("ready").count() == nodes
    });
}

#[test]
#[ignore = "slow: runs alone, because it limits a time"]
fn requests_and_replicas_avoid_a_worker_without_power() {
    let mut cluster = cluster_with_web("worker-power");
    let load = Load::start(cluster.on(1), "10.0.0.12:8080");
    cluster.cut(3);
    let cut = Instant::now();
    cluster.power_off(3);
    eventually("the replica runs elsewhere", || {
        servers(&cluster, &[1, 2]).len() == 3
    });
    let moved = cut.elapsed();
    let n1 = cluster.on(1);
    n1.orc(&["up", "-d", "--wait"]).ok();
    let last = load.failures().pop().unwrap_or(cut) - cut;
    assert!(
        last < moved.max(Duration::from_secs(3)),
        "a request failed after {last:?}"
    );
    n1.orc(&["cluster", "status"])
        .says("1 task moved, no task waits for it");

    cluster.plug_in(3);
    cluster.on(3).orc(&["ls"]).ok();
    wait_until_ready(n1, 3);
    cluster.leaves_nothing();
}

/// A worker is cut off for 10 s: its tasks run elsewhere. When it returns, it stops its own, and all ports reach all replicas.
#[test]
#[ignore = "slow"]
fn f18_a_node_that_was_cut_off_returns_without_its_replaced_tasks() {
    let cluster = cluster_with_web("cut-node");
    cluster.cut(3);
    let cut = Instant::now();
    eventually("the replica runs elsewhere", || {
        servers(&cluster, &[1, 2]).len() == 3
    });
    eventually("the cut has lasted 10 s", || cut.elapsed().as_secs() >= 10);
    assert_eq!(servers(&cluster, &[3]).len(), 1, "it serves its own users");
    cluster.heal(3);
    eventually("the old replica stops", || {
        servers(&cluster, &[3]).is_empty()
    });
    let n1 = cluster.on(1);
    for node in ["10.0.0.11:8080", "10.0.0.12:8080", "10.0.0.13:8080"] {
        let mut replicas = BTreeSet::new();
        eventually(&format!("{node} reaches all replicas"), || {
            replicas.insert(n1.get(node, "/").expect("an answer").body);
            replicas.len() == 3
        });
    }
    assert_eq!(n1.ps().len(), 3);
    cluster.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn frozen_engines_restart_no_container() {
    // Two clusters share the waiting time.
    let cases = [
        (cluster_with_web("frozen-leader"), 1),
        (cluster_with_web("frozen-worker"), 3),
    ];
    let pids = || {
        cases
            .each_ref()
            .map(|(cluster, _)| servers(cluster, &[1, 2, 3]))
    };
    let signal = |name| {
        for machine in cases.iter().map(|(cluster, node)| cluster.on(*node)) {
            machine.kill(machine.engine().expect("an engine"), name);
        }
    };
    let before = pids();
    signal("STOP");
    let frozen = Instant::now();
    eventually("the worker is suspect", || {
        let nodes = cases[1].0.on(1).orc(&["cluster", "status"]);
        nodes.stdout.contains("but its port responds")
    });
    let why = cases[1].0.on(1).run("why");
    eventually("20 s have passed", || frozen.elapsed().as_secs() >= 20);
    signal("CONT");
    why.says("the state of its containers may be out of date");
    for (cluster, _) in &cases {
        wait_until_ready(cluster.on(1), 3);
        cluster.on(1).orc(&["up", "-d", "--wait"]).ok();
    }
    assert_eq!(pids(), before);
    cases
        .into_iter()
        .for_each(|(cluster, _)| cluster.leaves_nothing());
}

/// Starts an exclusive task on each of these nodes. It ignores its stop signal, and only `n1` can take it over.
fn start_exclusive(cluster: &Cluster, nodes: &[usize]) {
    let n1 = cluster.on(1);
    // All machines see this directory, as they would see a network volume. A bind mount would tie a task to its node.
    let shared = n1.work().display().to_string();
    let service = |node| {
        format!(
            "  db{node}:
    image: orc/demo
    command: [demo, journal, '/proc/1/root{shared}/db{node}', of-db{node}]
    pid: host
    privileged: true
    stop_signal: SIGWINCH
    pre_start: [{{command: [demo, echo]}}]
    deploy: {{labels: {{orc.exclusive: 'true'}}, placement: {{constraints: [node.labels.db{node} == yes]}}}}\n"
        )
    };
    let allow = |name: &str, node| {
        _ = n1
            .orc(&["node", "set", name, "--label", &format!("db{node}=yes")])
            .ok()
    };
    nodes
        .iter()
        .for_each(|node| allow(&format!("n{node}"), node));
    n1.compose(&format!(
        "services:\n{}",
        String::from_iter(nodes.iter().map(service))
    ));
    n1.orc(&["up", "-d"]).ok();
    nodes.iter().for_each(|node| allow("n1", node));
}

/// Checks that a successor continues the file, and that no number is missing or repeated.
fn check_journal(n1: &Machine, node: usize) {
    let read =
        || std::fs::read_to_string(n1.work().join(format!("db{node}"))).expect("the journal");
    let before = read();
    eventually("the journal grows", || read() != before);
    let complete = before.rsplit_once('\n').expect("a line").0;
    assert_eq!(
        complete
            .lines()
            .zip(0..)
            .find(|(line, number)| line.parse() != Ok(*number)),
        None
    );
}

/// Workers with exclusive tasks are cut off, also with a killed or frozen engine: each container exits before its successor
/// starts, and its file is intact. A lost manager stops such tasks, and a planned stop does not.
#[test]
#[ignore = "slow"]
fn f18_exclusive_tasks_never_run_twice() {
    let pids = |machine: &Machine, node| machine.pids_of(&format!("of-db{node}"));
    // Three clusters share the waiting time.
    let cluster = Cluster::new("leases", 3);
    let (lost, planned) = (
        Cluster::new("lost-manager", 1),
        Cluster::new("stopped-manager", 1),
    );
    start_exclusive(&cluster, &[2, 3, 4]);
    start_exclusive(&lost, &[2]);
    start_exclusive(&planned, &[2]);
    let kept = pids(planned.on(2), 2);
    lost.on(1)
        .orc(&["cluster", "status"])
        .says("stop if all managers are lost");
    lost.on(1).kill_engine();
    planned.on(1).orc(&["engine", "stop"]).ok();
    (2..=4).for_each(|node| cluster.cut(node));
    cluster.on(3).kill_engine();
    let frozen = cluster.on(4).engine().expect("an engine");
    cluster.on(4).kill(frozen, "STOP");

    let n1 = cluster.on(1);
    let count_moved = || {
        let moved = (2..=4).filter(|node| !pids(n1, *node).is_empty());
        moved
            .inspect(|node| {
                assert_eq!(
                    pids(cluster.on(*node), *node),
                    [0; 0],
                    "db{node} runs twice"
                )
            })
            .count()
    };
    eventually("the tasks say why they wait", || {
        n1.orc(&["ps"])
            .stdout
            .matches("waiting for the lease")
            .count()
            == 3
    });
    n1.orc(&["why", "db2"]).says("db2-1 is waiting for a node");
    n1.orc(&["up", "-d", "--wait", "--wait-timeout", "1", "db2"])
        .exits(1)
        .says("is down");
    n1.orc(&["node", "rm", "n2"])
        .exits(1)
        .says("may still run on node n2")
        .says("--force");
    eventually("the tasks have moved", || count_moved() == 3);
    cluster.on(4).kill(frozen, "CONT");
    cluster.on(3).orc(&["ls"]).ok();
    (2..=4).for_each(|node| cluster.heal(node));
    eventually("the nodes have returned", || {
        count_moved() == 3 && !n1.orc(&["node", "ls"]).ok().contains("down")
    });
    (2..=4).for_each(|node| check_journal(n1, node));

    assert_eq!(
        (pids(planned.on(2), 2), pids(lost.on(2), 2)),
        (kept, vec![])
    );
    wait_until_ready(lost.on(1), 2);
    eventually("the task has a lease again", || {
        !pids(lost.on(2), 2).is_empty()
    });
    [cluster, lost, planned]
        .into_iter()
        .for_each(Cluster::leaves_nothing);
}

#[test]
fn replicas_and_leadership_move_when_the_leader_loses_power() {
    let mut cluster = Cluster::with_managers("leader-power-cut", 3, 0);
    cluster.on(1).compose(WEB).run("up -d --wait").ok();
    let leader = cluster.leader(1);
    let survivors = Vec::from_iter((1..=3).filter(|node| *node != leader));
    assert!(!servers(&cluster, &[leader]).is_empty());
    cluster.power_off(leader);
    eventually("the other nodes run all replicas", || {
        servers(&cluster, &survivors).len() == 3
    });
    let survivor = cluster.on(survivors[0]);
    assert_ne!(cluster.leader(survivors[0]), leader);
    survivor.answers(&format!("10.0.0.1{}:8080", survivors[1]));
    survivor.compose(WEB).run("scale web=4").ok();
    eventually("the new leader applies a change", || {
        servers(&cluster, &survivors).len() == 4
    });
}
