//! A node returns while the replacements of its replicas start.

use cluster::{Availability, ContainerState, Health, Lease, NodeId, Task};
use serde_json::json;

use crate::limits::RETURN_REPORT_MS;
use crate::testing::{Bench, found_cluster, key, lose, one, places};

/// Loses node `a` with its replica. The replacement on `b` has started, and is not healthy yet.
fn failover() -> Bench {
    let mut bench = running(json!({"image": "x", "healthcheck": {"test": ["CMD", "true"]}}));
    fail_over(&mut bench, Health::Starting);
    bench
}

fn running(web: serde_json::Value) -> Bench {
    let mut bench = Bench::with_nodes(2);
    found_cluster(&mut bench);
    bench.up(one(web)).unwrap();
    bench.converge();
    bench
}

fn fail_over(bench: &mut Bench, health: Health) {
    let running = on(bench, 1).status.clone();
    lose(bench, 1);
    bench.decide();
    for report in crate::simulated_reports(&bench.state, bench.now) {
        bench.apply(report).unwrap();
    }
    bench.decide();
    assert_eq!(on(bench, 2).gate, cluster::Gate::Open);
    bench.send_status(on(bench, 2).id, NodeId(2), running);
    set_container(bench, 2, ContainerState::Running, health);
    assert_eq!(serving_nodes(bench), [2]);
}

fn on(bench: &Bench, node: u64) -> &Task {
    bench.state.tasks_on(NodeId(node)).next().expect("a task")
}

fn set_container(bench: &mut Bench, node: u64, state: ContainerState, health: Health) {
    let task = on(bench, node);
    let mut status = task.status.clone();
    let container = status.container.as_mut().unwrap();
    container.state = state;
    container.health = health;
    bench.send_status(task.id, NodeId(node), status);
    bench.decide();
}

fn listen(bench: &mut Bench, node: u64) {
    let mut ended = cluster::RemovedResources::default();
    ended.listening.push(on(bench, node).id);
    let report = cluster::ChangeKind::Report {
        node: NodeId(node),
        statuses: Vec::new(),
        ended,
    };
    bench.apply(report).unwrap();
    bench.decide();
}

/// Returns the nodes to which the address of the replica leads.
fn serving_nodes(bench: &Bench) -> Vec<u64> {
    let key = key("web");
    let endpoints = bench
        .state
        .endpoints(&key, bench.state.service(&key).unwrap());
    let tasks = endpoints.tasks.values();
    let addressed = tasks.filter(|task| !task.addresses.is_empty());
    addressed.map(|task| task.node.0).collect()
}

fn pass(bench: &mut Bench, ms: u64) {
    bench.now = bench.now.plus_ms(ms);
    bench.decide();
}

#[test]
fn a_working_replica_takes_its_slot_back() {
    let mut bench = failover();
    let id = on(&bench, 1).id;
    bench.node(1, |_| {});
    pass(&mut bench, 100);
    assert_eq!(serving_nodes(&bench), [2], "the node may have rebooted");
    pass(&mut bench, RETURN_REPORT_MS);
    assert_eq!(serving_nodes(&bench), [1]);
    bench.converge();
    assert_eq!(Vec::from_iter(bench.state.tasks.keys()), [&id]);
    assert!(!on(&bench, 1).outdated);
}

#[test]
fn a_replica_that_starts_again_after_a_reboot_does_not_displace_its_replacement() {
    let mut bench = failover();
    bench.node(1, |_| {});
    pass(&mut bench, 100);
    set_container(&mut bench, 1, ContainerState::Running, Health::Starting);
    pass(&mut bench, RETURN_REPORT_MS);
    assert_eq!(serving_nodes(&bench), [2]);
    set_container(&mut bench, 2, ContainerState::Running, Health::Healthy);
    assert_eq!(serving_nodes(&bench), [2]);
    bench.converge();
    assert_eq!(places(&bench), ["web-1 on b"]);
}

#[test]
fn a_replacement_that_works_ends_the_wait_for_the_node() {
    let mut bench = failover();
    set_container(&mut bench, 2, ContainerState::Running, Health::Healthy);
    assert_eq!(places(&bench), ["web-1 on b"]);
    bench.node(1, |_| {});
    pass(&mut bench, RETURN_REPORT_MS);
    assert_eq!(places(&bench), ["web-1 on b"]);
}

#[test]
fn a_replica_on_a_drained_node_serves_until_it_has_moved() {
    let mut bench = failover();
    bench.node(1, |_| {});
    bench.set_node(1, Availability::Drained, &[]);
    pass(&mut bench, RETURN_REPORT_MS);
    assert_eq!(serving_nodes(&bench), [1]);
    bench.converge();
    assert_eq!(places(&bench), ["web-1 on b"]);
}

#[test]
fn a_replacement_without_a_health_check_must_open_the_port_that_its_predecessor_had() {
    for (listeners, expect) in [(0, "web-1 on b"), (1, "web-1 on a"), (2, "web-1 on b")] {
        let mut bench =
            running(json!({"image": "x", "ports": [{"target": 80, "published": "80"}]}));
        if listeners >= 1 {
            listen(&mut bench, 1);
        }
        fail_over(&mut bench, Health::None);
        if listeners >= 2 {
            listen(&mut bench, 2);
        }
        bench.node(1, |_| {});
        pass(&mut bench, RETURN_REPORT_MS);
        bench.converge();
        assert_eq!(places(&bench), [expect], "{listeners} have listened");
    }
}

#[test]
fn a_renamed_exclusive_service_waits_for_its_old_container() {
    for (exclusive, expect) in [("true", 0), ("false", 1)] {
        let spec = json!({"image": "x", "deploy": {"labels": {"orc.exclusive": exclusive}}});
        let mut bench = running(spec.clone());
        let renamed = json!({"name": "hello", "services": {"db": spec}});
        let mut request = crate::testing::stack(renamed);
        request.remove_orphans = true;
        bench.up(request).unwrap();
        bench.decide();
        assert_eq!(bench.state.tasks_of(&key("db")).count(), expect);
        bench.converge();
        assert_eq!(bench.state.tasks_of(&key("db")).count(), 1);
        assert_eq!(bench.state.tasks_of(&key("web")).count(), 0);
    }
}

#[test]
fn services_that_share_a_namespace_move_together() {
    let mut bench = Bench::with_nodes(2);
    found_cluster(&mut bench);
    let web = json!({"image": "x", "network_mode": "service:vpn", "healthcheck": {"test": ["CMD", "true"]}});
    let services = json!({"vpn": {"image": "x"}, "web": web});
    let project = json!({"name": "hello", "services": services});
    bench.up(crate::testing::stack(project)).unwrap();
    bench.converge();
    lose(&mut bench, 1);
    // The new `web` never reports that it has started.
    for _ in 0..5 {
        bench.decide();
        for mut report in crate::simulated_reports(&bench.state, bench.now) {
            if let cluster::ChangeKind::Report { statuses, .. } = &mut report {
                statuses.retain(|(id, status)| {
                    bench.state.tasks[id].service != key("web")
                        || status.phase < cluster::Phase::Started
                });
            }
            bench.apply(report).unwrap();
        }
    }
    bench.node(1, |_| {});
    pass(&mut bench, RETURN_REPORT_MS);
    bench.converge();
    assert_eq!(places(&bench), ["vpn-1 on b", "web-1 on b"]);
}

#[test]
fn a_label_makes_the_failover_of_an_exclusive_task_manual() {
    let mut bench = Bench::with_nodes(2);
    found_cluster(&mut bench);
    bench.set_node(1, Availability::Active, &[("db", "active")]);
    let placement = json!({"constraints": ["node.labels.db==active"]});
    let deploy = json!({"labels": {"orc.exclusive": "true"}, "placement": placement});
    bench
        .up(one(json!({"image": "x", "deploy": deploy})))
        .unwrap();
    bench.converge();
    lose(&mut bench, 1);
    let expire = cluster::MembershipAction::SetLiveness {
        node: NodeId(1),
        state: bench.state.nodes[&NodeId(1)].state,
        lease: Lease::Expired,
    };
    bench
        .apply(cluster::ChangeKind::Membership(expire))
        .unwrap();
    bench.converge();
    assert_eq!(places(&bench), ["web-1 on a"]);
    bench.set_node(2, Availability::Active, &[("db", "active")]);
    bench.converge();
    assert_eq!(places(&bench), ["web-1 on b"]);
}
