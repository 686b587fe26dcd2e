//! The way to tasks on other nodes.

use std::collections::BTreeSet;

use ::core::net::IpAddr;
use cluster::view::NodeAddresses;
use cluster::{DesiredState, NodeId, StopOptions, TaskId};
use overlay_net::{Conflict, OverlaySpec, Protocol};

use super::bench::{Bench, NODE, network_name, plain, publishing};
use super::names::{Scene, check_port, list, scene};
use crate::core::Outcome;
use crate::core::endpoints::NodeView;

/// Returns the addresses of the node with this number.
fn node(number: u8) -> NodeAddresses {
    NodeAddresses {
        name: format!("n{number}"),
        overlay: [10, 255, 0, number].into(),
        control: ([192, 0, 2, number], 4790).into(),
        data: ([192, 0, 2, number], 4791).into(),
        link: None,
        forwards_probes: true,
    }
}

/// Adds this node and node 2, which has the tasks in brackets.
fn cluster(tasks: &str) -> Scene {
    let mut scene = scene(tasks);
    scene.assigned.nodes = [(NODE, node(1)), (NodeId(2), node(2))].into();
    scene
}

fn overlay(scene: &Scene) -> Option<OverlaySpec> {
    scene.look(|view| view.balancer()).overlay
}

/// Returns the tasks on other nodes as text: `3` is 10.0.0.3.
fn remote(scene: &Scene) -> String {
    let tasks = overlay(scene).map(|overlay| overlay.tasks);
    list(
        &tasks
            .into_iter()
            .flatten()
            .map(|(ip, _)| ip)
            .collect::<Vec<_>>(),
    )
}

#[test]
fn tasks_on_other_nodes_have_routes() {
    let scene = cluster("1R (2R) (3-)");
    let overlay = overlay(&scene).expect("a connection to the other node");
    let nodes: Vec<_> = overlay
        .nodes
        .iter()
        .map(|(address, node)| (address, &node.underlay))
        .collect();
    let other: IpAddr = [192, 0, 2, 2].into();
    assert_eq!(nodes, [(&[10, 255, 0, 2].into(), &other)]);
    let own: IpAddr = [192, 0, 2, 1].into();
    assert_eq!((overlay.underlay, overlay.port), (own, 4791));
    assert_eq!(overlay.address, node(1).overlay);
    assert_eq!(remote(&scene), "3 4");
    let task = &overlay.tasks[&[10, 0, 0, 3].into()];
    assert_eq!(task.node, node(2).overlay);
    assert_eq!(task.network, Some(network_name().0));
}

#[test]
fn only_members_of_a_network_reach_its_tasks() {
    let scene = cluster("(2R)");
    let view = NodeView {
        unreachable: &BTreeSet::new(),
        weights: &Default::default(),
        assigned: &scene.assigned,
        node: NODE,
        local: &scene.local,
        networks: &BTreeSet::new(),
    };
    let overlay = view
        .balancer()
        .overlay
        .expect("published ports need a route");
    assert_eq!(overlay.tasks[&[10, 0, 0, 3].into()].network, None);
}

#[test]
fn a_node_without_others_has_no_overlay() {
    let mut scene = scene("1R (2R)");
    assert_eq!(overlay(&scene), None, "a single machine");
    scene.assigned.nodes = [(NODE, node(1))].into();
    assert_eq!(overlay(&scene), None, "the first node of a cluster");
    scene.assigned.nodes = [(NodeId(2), node(2))].into();
    assert_eq!(overlay(&scene), None, "its own addresses are unknown");
    scene.assigned.nodes = [(NODE, node(1)), (NodeId(3), node(3))].into();
    assert_eq!(remote(&scene), "", "the task's node is unknown");
}

#[test]
fn the_address_of_a_moving_slot_leads_to_the_running_task() {
    for (tasks, expected) in [
        // The slot comes to this node, or leaves it.
        ("1- (2R)", "2"),
        ("1r (2-)", ""),
        ("1- (2-)", ""),
        // It moves between other nodes.
        ("(1R) (2-)", "2 at 2"),
        ("(1-) (2R)", "2 at 3"),
    ] {
        let mut scene = cluster(tasks);
        scene.assigned.nodes.insert(NodeId(3), node(3));
        let moves_elsewhere = tasks.starts_with('(');
        let both = &mut scene.service().tasks;
        let address = both[&TaskId(1)].addresses.clone();
        let second = both.get_mut(&TaskId(2)).unwrap();
        second.addresses = address;
        if moves_elsewhere {
            second.node = NodeId(3);
        }
        let seen = match overlay(&scene).unwrap().tasks.first_key_value() {
            Some((_, task)) if moves_elsewhere => {
                format!(
                    "{} at {}",
                    remote(&scene),
                    list(&[overlay(&scene).unwrap().nodes[&task.node].underlay])
                )
            }
            _ => remote(&scene),
        };
        assert_eq!(seen, expected, "{tasks}");
    }
}

#[test]
fn virtual_addresses_prefer_the_ready_tasks_of_this_node() {
    for (tasks, near, all) in [
        ("1R (2R) 3R", "2 4", "2 3 4"),
        ("1r (2R)", "3", "3"),
        ("1- (2R) (3R)", "3 4", "3 4"),
        ("1r (2r)", "2 3", "2 3"),
    ] {
        let mut scene = cluster(tasks);
        let vip: IpAddr = [10, 0, 0, 200].into();
        scene.service().vips.insert(network_name(), vip);
        let balancer = scene.look(|view| view.balancer());
        assert_eq!(list(&balancer.vips[&vip].backends), near, "{tasks}");
        check_port(&mut scene, None, all);
    }
}

#[test]
fn routes_follow_the_nodes_and_the_tasks_on_them() {
    let mut bench = Bench::new();
    bench.task("web", 1, plain());
    bench.up();
    bench.clear();
    bench.assigned.nodes = [(NODE, node(1)), (NodeId(2), node(2))].into();
    bench.up();
    bench.check("do balance 1 other nodes with []");
    // This node publishes a port of a service of which it has no task and no network.
    let key = cluster::ServiceKey::new(&cluster::StackName("blog".into()), "web");
    let mut elsewhere = scene("(7R)").service().clone();
    elsewhere.aliases.clear();
    bench.assigned.services.insert(key, elsewhere);
    bench.up();
    bench.check("do balance 1 other nodes with [10.0.0.8 at 10.255.0.2]");
}

#[test]
fn other_nodes_reach_the_published_ports_of_tasks_that_are_no_backends_here() {
    let mut scene = cluster("1R 2r 3- (4R)");
    check_port(&mut scene, None, "2 5");
    let targets = overlay(&scene).expect("a connection").targets;
    let open = |last| (Protocol::Tcp, ([10, 0, 0, last], 80).into());
    assert_eq!(targets, [2, 3, 4].map(open).into());
}

#[test]
fn other_nodes_get_a_second_to_stop_using_a_replica_that_is_scaled_away() {
    for (slots, drain_ms) in [(1, 1_000), (2, 100), (0, 100)] {
        let mut bench = Bench::new();
        bench.task("web", 1, plain());
        bench.task("web", 2, plain());
        bench.publish("web");
        bench.assigned.nodes = [(NODE, node(1)), (NodeId(2), node(2))].into();
        for service in bench.assigned.services.values_mut() {
            service.slots = slots;
        }
        bench.up();
        bench.change(2, |task| {
            task.desired = DesiredState::Remove(StopOptions::default());
        });
        bench.work();
        bench.clear();
        bench.pass(drain_ms - 1);
        bench.check("");
        bench.pass(1);
        bench.check("do signal 2 15\nreport 2 started stopping generation 1");
    }
}

#[test]
fn port_conflicts_are_problems_of_the_node_while_others_serve_the_port() {
    let mut bench = Bench::new();
    bench.task("web", 1, publishing("8080"));
    bench.publish("web");
    bench.assigned.nodes = [(NODE, node(1))].into();
    bench.complete();
    bench.work_until("balance 8080/tcp -> 80 of [10.0.0.2]");
    let conflict = |host_ip: Option<IpAddr>| Conflict {
        protocol: Protocol::Tcp,
        host_ip,
        host_port: 8080,
        owner: None,
        reason: "in use".into(),
    };
    let conflicts =
        || Outcome::Balanced(vec![conflict(None), conflict(Some([192, 0, 2, 7].into()))]);
    bench.finish("balance", Ok(conflicts()));
    let problem = "cannot publish port 8080/tcp: in use";
    assert!(
        bench.last_report().contains(problem),
        "no other node has a task"
    );
    assert_eq!(bench.port_problems_of_node(), [""; 0]);

    bench.assigned.nodes.insert(NodeId(2), node(2));
    bench.complete();
    bench.finish("balance", Ok(conflicts()));
    assert!(!bench.last_report().contains(problem));
    // A node without the address need not publish the port.
    assert_eq!(bench.port_problems_of_node(), [problem]);
}
