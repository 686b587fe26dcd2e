//! Containers that share namespaces or mounts.

use cluster::DesiredState;
use serde_json::json;

use super::bench::{Bench, plain, stop};

/// Assigns an owner in slot 1, and a task that shares with it.
fn pair(mode: serde_json::Value) -> Bench {
    let mut bench = Bench::new();
    bench.task("web", 1, json!({"ipc": "shareable"}));
    bench.task("side", 2, mode).endpoints.clear();
    bench
}

#[test]
fn a_container_starts_after_its_owner() {
    let mut bench = pair(json!({"network_mode": "service:web"}));
    bench.complete();
    bench.work_until("start 1");
    assert!(!bench.has_seen("do start 2"));
    bench.work();
    assert!(bench.has_seen("do start 2"));
}

#[test]
fn a_container_is_restarted_when_its_owner_is_replaced() {
    let mut bench = pair(json!({"network_mode": "service:web"}));
    bench.up();
    bench.task("web", 3, plain()).slot = 1;
    bench.clear();
    bench.change(1, |task| task.desired = DesiredState::Remove(stop()));
    bench.work();
    assert!(bench.has_seen("do signal 2 15") && !bench.has_seen("do signal 1 15"));
    assert!(bench.has_seen("do start 3") && !bench.has_seen("do start 2"));
    bench.exit(2, 0);
    bench.work();
    // The next owner is ready already, so this one finishes its connections first.
    bench.pass(1_000);
    assert!(bench.has_seen("do signal 1 15"));
    // Its configuration names the new owner.
    assert!(bench.has_seen("do create 2") && bench.has_seen("do start 2"));
}

#[test]
fn a_held_container_stops_before_its_owner_is_removed() {
    let mut bench = pair(json!({"network_mode": "service:web"}));
    bench.up();
    bench
        .assigned
        .tasks
        .get_mut(&cluster::TaskId(2))
        .unwrap()
        .gate = cluster::Gate::Held;
    bench.change(1, |task| task.desired = DesiredState::Remove(stop()));
    bench.work();
    bench.exit(2, 0);
    bench.work();
    assert!(bench.has_seen("do signal 1 15"));
}

#[test]
fn only_shared_namespaces_end_with_the_run_of_their_owner() {
    let check = |mode: serde_json::Value, restarts: bool| {
        let text = mode.to_string();
        let mut bench = pair(mode);
        bench.up();
        bench.change(1, |task| task.generation = 2);
        bench.exit(1, 0);
        bench.work();
        assert_eq!(bench.has_seen("do signal 2 15"), restarts, "{text}");
    };
    check(json!({"network_mode": "service:web"}), false);
    check(json!({"ipc": "service:web"}), true);
    check(json!({"pid": "service:web"}), true);
    check(json!({"volumes_from": ["web"]}), false);
}

#[test]
fn the_network_of_a_vpn_client_ends_with_its_run() {
    let mut bench = Bench::new();
    bench.task("web", 1, json!({"cap_add": ["NET_ADMIN"]}));
    let side = bench.task("side", 2, json!({"network_mode": "service:web"}));
    side.endpoints.clear();
    bench.up();
    bench.clear();
    bench.exit(1, 1);
    bench.work();
    assert!(bench.has_seen("do remove netns 1") && !bench.has_seen("do signal 2"));

    bench.change(1, |task| task.generation = 2);
    bench.work();
    assert!(bench.has_seen("do signal 2 15") && !bench.has_seen("do start 1"));
    bench.exit(2, 0);
    bench.work();
    assert!(bench.has_seen("do start 1") && bench.has_seen("do start 2"));
}

#[test]
fn a_missing_owner_is_reported() {
    let mut bench = Bench::new();
    bench
        .task("side", 2, json!({"network_mode": "container:front"}))
        .endpoints
        .clear();
    bench.up();
    assert_eq!(
        bench.last_report(),
        "report 2 preparing problem: cannot share the network of container `front`: it does not exist"
    );
    bench.task("web", 1, json!({"container_name": "front"}));
    bench.up();
    assert!(bench.has_seen("do start 2"));
}
