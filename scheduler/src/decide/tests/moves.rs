//! Tasks move, or must not move: returning nodes, leases, `orc rebalance`, and what services need from their hosts.

use cluster::{ChangeKind, HostNeed, Lease, MembershipAction, NodeId, NodeState};
use serde_json::{Value, json};

use crate::testing::{Bench, found_cluster, lose, one, places, stack};

fn cluster_with(nodes: u64, web: Value) -> Bench {
    let mut bench = Bench::with_nodes(nodes);
    found_cluster(&mut bench);
    bench.up(one(web)).unwrap();
    bench
}

fn change(bench: &mut Bench, action: MembershipAction) {
    bench.apply(ChangeKind::Membership(action)).unwrap();
}

#[test]
fn a_returning_node_keeps_a_task_whose_successor_does_not_run_yet() {
    let mut bench = cluster_with(2, json!({"image": "x"}));
    bench.converge();
    let id = bench.task("web", 1).id;
    lose(&mut bench, 1);
    bench.decide();
    assert_eq!(places(&bench), ["web-1 on a", "web-1 on b"]);
    bench.node(1, |_| {});
    bench.converge();
    assert_eq!(Vec::from_iter(bench.state.tasks.keys()), [&id]);
    assert!(!bench.task("web", 1).outdated);
}

#[test]
fn a_suspect_node_keeps_its_tasks_and_gets_no_more() {
    let mut bench = cluster_with(2, json!({"image": "x"}));
    bench.converge();
    let state = NodeState::Suspect {
        since: bench.now,
        port_answers: true,
    };
    let (node, lease) = (NodeId(1), Lease::Normal);
    change(
        &mut bench,
        MembershipAction::SetLiveness { node, state, lease },
    );
    bench.up(one(json!({"image": "x", "scale": 3}))).unwrap();
    bench.converge();
    assert_eq!(places(&bench), ["web-1 on a", "web-2 on b", "web-3 on b"]);
}

#[test]
fn the_only_writer_of_a_network_volume_moves_after_its_lease() {
    for (read_only, labels, waits) in [
        (false, json!({}), true),
        (true, json!({}), false),
        (false, json!({"orc.exclusive": "false"}), false),
        (true, json!({"orc.exclusive": "true"}), true),
    ] {
        let mut bench = Bench::with_nodes(2);
        found_cluster(&mut bench);
        let mount =
            json!({"type": "volume", "source": "data", "target": "/data", "read_only": read_only});
        let db = json!({"image": "x", "volumes": [mount], "deploy": {"labels": labels}});
        let nfs = json!({"driver_opts": {"type": "nfs", "o": "addr=10.0.0.9", "device": ":/data"}});
        bench
            .up(stack(
                json!({"name": "hello", "services": {"db": db}, "volumes": {"data": nfs}}),
            ))
            .unwrap();
        bench.converge();
        lose(&mut bench, 1);
        bench.converge();
        assert_eq!(places(&bench) == ["db-1 on a"], waits, "{db}");
        let (node, lease) = (NodeId(1), Lease::Expired);
        let state = bench.state.nodes[&node].state;
        change(
            &mut bench,
            MembershipAction::SetLiveness { node, state, lease },
        );
        bench.converge();
        assert_eq!(places(&bench), ["db-1 on b"]);
        bench.node(1, |_| {});
        change(
            &mut bench,
            MembershipAction::Drain {
                node: NodeId(2),
                all: false,
            },
        );
        assert_eq!(
            bench.converge().contains("before the old one stops"),
            !waits
        );
    }
}

#[test]
fn a_node_that_is_down_does_not_block_an_update() {
    let update = json!({"parallelism": 1});
    for deploy in [
        json!({"mode": "global", "update_config": update}),
        json!({"replicas": 3, "placement": {"max_replicas_per_node": 1}, "update_config": update}),
    ] {
        let mut bench = cluster_with(3, json!({"image": "old", "deploy": deploy}));
        bench.converge();
        lose(&mut bench, 1);
        bench
            .up(one(json!({"image": "new", "deploy": deploy})))
            .unwrap();
        let updated = |bench: &mut Bench| {
            // Each new container must run for a second before the next one is replaced.
            for _ in 0..3 {
                bench.converge();
                bench.now = bench.now.plus_ms(1_000);
            }
            let running = bench.state.tasks.values().filter(|task| task.is_running());
            running
                .filter(|task| task.spec.compose.image.as_deref() == Some("new"))
                .count()
        };
        assert_eq!(updated(&mut bench), 2, "{deploy}");
        bench.node(1, |_| {});
        assert_eq!(updated(&mut bench), 3, "{deploy}");
    }
}

#[test]
fn a_rebalance_moves_one_task_of_a_service_at_a_time() {
    let mut bench = Bench::with_nodes(1);
    bench.up(one(json!({"image": "x", "scale": 5}))).unwrap();
    bench.converge();
    (2..=3).for_each(|id| bench.node(id, |_| {}));
    assert_eq!(bench.converge(), "");
    let moves = crate::rebalance(&bench.state);
    assert_eq!(
        (moves.len(), &*moves[0].reason),
        (3, "a runs 5 replicas of web, b none")
    );
    let moves = moves.iter().map(|step| (step.task, Some(step.to)));
    change(&mut bench, MembershipAction::MoveTasks(moves.collect()));
    bench.decide();
    assert_eq!(bench.state.tasks.len(), 6);
    bench.converge();
    assert_eq!(
        places(&bench)[1..],
        ["web-2 on a", "web-3 on b", "web-4 on c", "web-5 on b"]
    );
    assert_eq!(crate::rebalance(&bench.state), []);
}

#[test]
fn a_move_ends_when_its_service_becomes_global() {
    let on_host = json!([{"target": 80, "published": "80", "mode": "host"}]);
    let cases = [&json!([]), &on_host].map(|ports| [(ports.clone(), false), (ports.clone(), true)]);
    for (ports, has_begun) in cases.concat() {
        let mut bench = cluster_with(2, json!({"image": "x", "ports": ports}));
        bench.converge();
        let moves = vec![(bench.task("web", 1).id, Some(NodeId(2)))];
        change(&mut bench, MembershipAction::MoveTasks(moves));
        if has_begun {
            bench.decide();
        }
        let global = json!({"image": "x", "ports": ports, "deploy": {"mode": "global"}});
        bench.up(one(global)).unwrap();
        bench.converge();
        let mut nodes = Vec::from_iter(bench.state.tasks.values().map(|task| task.node.0));
        nodes.sort_unstable();
        assert_eq!(
            (nodes, &*bench.waits()),
            (vec![1, 2], ""),
            "{ports} {has_begun}"
        );
    }
}

#[test]
fn tasks_go_to_the_nodes_that_have_what_they_need() {
    let text = str::to_owned;
    for (attribute, value, need) in [
        (
            "devices",
            json!([{"source": "/dev/kvm"}]),
            HostNeed::Device(text("/dev/kvm")),
        ),
        (
            "gpus",
            json!([{"count": -1}]),
            HostNeed::Device(text("gpu=all")),
        ),
        ("runtime", json!("crun"), HostNeed::Runtime(text("crun"))),
        ("cpuset", json!("8-9"), HostNeed::Cpus(text("8-9"))),
        (
            "cgroup_parent",
            json!("/shop"),
            HostNeed::Cgroup(text("/shop")),
        ),
    ] {
        let mut bench = cluster_with(2, json!({"image": "x", "scale": 2, attribute: value}));
        bench.node(2, |node| node.provides = vec![(need.clone(), true)]);
        bench.decide();
        assert!(
            bench
                .waits()
                .ends_with(&format!("asking the nodes for {need}"))
        );
        bench.node(1, |node| node.provides = vec![(need.clone(), false)]);
        bench.converge();
        assert_eq!(places(&bench), ["web-1 on b", "web-2 on b"], "{need}");
    }
}

#[test]
fn a_full_network_gets_another_subnet() {
    let mut bench = cluster_with(2, json!({"image": "x", "scale": 300}));
    bench.converge();
    let network = bench.state.networks.values().next().unwrap();
    assert_eq!(network.subnets_text(), "10.201.0.0/24, 10.201.4.0/22");
    assert_eq!(bench.state.tasks.len(), 300);
}
