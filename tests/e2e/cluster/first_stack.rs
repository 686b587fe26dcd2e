//! One Compose file runs on three nodes as on one.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::support::{Cluster, Machine, eventually};

const HELLO: &str = include_str!("../../../examples/stacks/hello/compose.yaml");

#[test]
#[ignore = "slow"]
fn the_first_stack_runs_on_three_nodes() {
    let cluster = Cluster::new("first-stack", 2);
    let n1 = cluster.on(1);
    n1.compose(HELLO);
    n1.orc(&["up", "-d", "--wait"]).ok();
    let first = servers(n1);
    let nodes: BTreeSet<&str> = first
        .iter()
        .filter(|server| server["Service"] == "web")
        .filter_map(|server| server["Node"].as_str())
        .collect();
    assert_eq!(nodes, ["n1", "n2", "n3"].into());

    // Each node answers, and spreads the connections over the replicas of all nodes.
    for node in ["10.0.0.11:8080", "10.0.0.12:8080", "10.0.0.13:8080"] {
        let mut replicas = BTreeSet::new();
        eventually(&format!("{node} reaches all replicas"), || {
            let answer = n1.get(node, "/").expect("the node answers");
            assert_eq!(answer.status, 200, "{answer:?}");
            replicas.insert(answer.body);
            replicas.len() == 3
        });
    }
    // Names lead to containers on other nodes.
    let greeting = n1.get("10.0.0.12:8080", "/kv/greeting").expect("an answer");
    assert_eq!(greeting.body.trim_end(), "good to see you");

    n1.orc(&["up", "-d"]).ok();
    let key = |server: &Value| (server["ID"].clone(), server["Pid"].clone());
    let keys = |servers: Vec<Value>| servers.iter().map(key).collect::<Vec<_>>();
    assert_eq!(keys(servers(n1)), keys(first));
    cluster.leaves_nothing();
}

/// Returns all containers except that of the job, which runs again with each `up`.
fn servers(manager: &Machine) -> Vec<Value> {
    let mut containers = manager.ps();
    containers.retain(|container| container["Service"] != "seed");
    containers
}

#[test]
fn without_the_manager_containers_names_and_ports_stay() {
    let cluster = Cluster::new("without-manager", 2);
    let n1 = cluster.on(1);
    n1.compose(HELLO);
    n1.orc(&["up", "-d", "--wait"]).ok();
    n1.orc(&["engine", "stop"]).ok();
    for number in [2, 3] {
        let worker = cluster.on(number);
        worker.compose(HELLO);
        worker.answers("127.0.0.1:8080");
        let web = worker.container("web");
        let slot = web["Slot"].to_string();
        let read = || {
            let read = ["exec", "--index", &slot, "web", "demo", "get"];
            worker.orc(&[&read[..], &["http://store/kv/greeting"]].concat())
        };
        assert_eq!(read().ok(), "good to see you");
        let server = worker.pids_of("demo serve 80");
        worker.kill(server[0], "KILL");
        eventually("the container starts again", || {
            let now = worker.pids_of("demo serve 80");
            !now.is_empty() && now != server
        });
        eventually("it reaches the store", || read().code == 0);
    }
    n1.orc(&["ps"]).ok();
    cluster.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn after_a_power_cut_workers_do_not_wait_for_the_manager() {
    let mut cluster = Cluster::new("power-cut", 1);
    cluster.on(1).compose(HELLO);
    cluster.on(1).orc(&["up", "-d", "--wait"]).ok();
    cluster.power_off(1);
    cluster.power_off(2);

    cluster.plug_in(2);
    // Any command starts the engine. An installed engine starts with the machine.
    cluster.on(2).orc(&["ls"]).ok();
    eventually("the worker sends no connections to the other node", || {
        (0..6).all(|_| cluster.on(2).get("10.0.0.12:8080", "/").is_ok())
    });

    cluster.plug_in(1);
    let n1 = cluster.on(1);
    eventually("all containers are healthy", || {
        let containers = servers(n1);
        let is_healthy = |container: &Value| container["Health"] == "healthy";
        containers.len() == 4 && containers.iter().all(is_healthy)
    });
    eventually("the store has its data", || {
        let greeting = n1.get("10.0.0.12:8080", "/kv/greeting");
        greeting.is_ok_and(|greeting| greeting.body.trim_end() == "good to see you")
    });
    cluster.leaves_nothing();
}
