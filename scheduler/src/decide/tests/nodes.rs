//! Placement of tasks, and nodes that go down.

use cluster::{ChangeKind, NodeId};
use serde_json::json;

use crate::testing::{Bench, check, hello, one, stack};

#[test]
fn tasks_spread_over_nodes_and_follow_their_volume() {
    let mut bench = Bench::with_nodes(3);
    bench.up(stack(hello())).unwrap();
    bench.converge();
    let nodes = |bench: &Bench, service: &str| {
        let tasks = bench
            .state
            .tasks
            .values()
            .filter(|t| t.service.service == service);
        tasks
            .map(|t| t.node)
            .collect::<std::collections::BTreeSet<_>>()
    };
    assert_eq!(nodes(&bench, "web").len(), 3);
    let home = nodes(&bench, "store");
    let mut put = stack(hello());
    put.force_recreate = put.spec.services.keys().cloned().collect();
    bench.up(put).unwrap();
    bench.converge();
    assert_eq!(nodes(&bench, "store"), home);
}

#[test]
fn tasks_of_a_lost_node_move_if_another_node_fits() {
    let mut bench = Bench::with_nodes(2);
    bench.up(one(json!({"image": "x"}))).unwrap();
    bench.converge();
    let (home, id) = (bench.task("web", 1).node, bench.task("web", 1).id);
    let version = bench.state.nodes[&home].version;
    bench
        .apply(ChangeKind::NodeDown {
            node: home,
            version,
        })
        .unwrap();
    bench.decide();
    assert_eq!(bench.waits(), "web-1: its node `a` is down");
    bench.converge();
    assert!(!bench.state.tasks.contains_key(&id));
    assert_eq!(bench.task("web", 1).node, NodeId(2));

    let mut alone = Bench::with_nodes(1);
    alone.up(one(json!({"image": "x"}))).unwrap();
    alone.converge();
    let version = alone.state.nodes[&NodeId(1)].version;
    alone
        .apply(ChangeKind::NodeDown {
            node: NodeId(1),
            version,
        })
        .unwrap();
    check(&alone.decide().0, "await the reports about hello");
    assert_eq!(
        alone.waits(),
        "web-1: its node `a` is down, and no node is ready: 1 down"
    );
}

#[test]
fn dependencies_on_a_down_node_do_not_open_gates() {
    let mut bench = Bench::with_nodes(2);
    let services = json!({"db": {"image": "x"}, "web": {"image": "x", "depends_on": {"db": {"condition": "service_started"}}}});
    bench
        .up(stack(json!({"name": "hello", "services": services})))
        .unwrap();
    bench.decide();
    let (node, at) = (bench.task("db", 1).node, bench.now);
    for report in crate::simulated_reports(&bench.state, at) {
        bench.apply(report).unwrap();
    }
    let version = bench.state.nodes[&node].version;
    bench.apply(ChangeKind::NodeDown { node, version }).unwrap();
    bench.decide();
    assert_eq!(
        bench.waits(),
        "db-1: its node `a` is down\nweb-1: waiting for `db` to start"
    );
    bench.node(node.0, |_| {});
    assert!(bench.decide().0.contains("open web-1"));
}
