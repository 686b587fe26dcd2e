//! Anonymous volumes move to another node, and their tasks report them late.

use cluster::limits::MOVE_LEASE_MS;
use cluster::{
    ChangeKind, DataAction, MoveStep, NodeId, ResourceAction, Timestamp, VolumeMove, VolumeName,
    anonymous_name,
};
use serde_json::json;

use crate::testing::{Bench, found_cluster, key, one, places};

fn volume(target: &str) -> VolumeName {
    VolumeName(anonymous_name(&key("web"), 1, 0, target))
}

fn report_volumes(bench: &mut Bench) {
    let volumes = ["/data", "/cache"].map(volume);
    bench.report("web", 1, |status| status.volumes = volumes.clone().into());
}

/// Returns a cluster in which `web` runs on `a`, with its data and a cache that each node has for itself.
fn running() -> Bench {
    let mut bench = Bench::with_nodes(2);
    bench.now = Timestamp(86_400_000);
    found_cluster(&mut bench);
    let volumes = ["/data", "/cache"].map(|target| json!({"type": "volume", "target": target}));
    let deploy = json!({"labels": {"orc.per-node": "/cache"}});
    let web = json!({"image": "x", "volumes": volumes, "deploy": deploy});
    bench.up(one(web)).unwrap();
    bench.converge();
    report_volumes(&mut bench);
    bench
}

/// Takes a step in moving the volumes at these paths from `a` to `b`.
fn take(bench: &mut Bench, targets: &[&str], step: MoveStep) {
    let moving = VolumeMove {
        id: 1,
        from: NodeId(1),
        to: NodeId(2),
        until: bench.now,
    };
    let volumes = targets.iter().copied().map(volume).collect();
    let action = ResourceAction::Data(DataAction::Move(volumes, moving, step));
    bench.apply(ChangeKind::SetResource(action)).unwrap();
}

/// Returns that cluster after these volumes were copied. The new task on `b` has not reported yet.
fn after_copying(targets: &[&str]) -> Bench {
    let mut bench = running();
    take(&mut bench, targets, MoveStep::Stop);
    bench.converge();
    let copied = bench.state.index;
    take(&mut bench, targets, MoveStep::Switch(copied));
    bench.decide();
    for report in crate::simulated_reports(&bench.state, bench.now) {
        bench.apply(report).unwrap();
    }
    bench.decide();
    assert_eq!(places(&bench), ["web-1 on b"]);
    bench
}

#[test]
fn a_task_returns_with_its_anonymous_volume_although_it_has_not_reported_it() {
    let mut bench = after_copying(&["/data", "/cache"]);
    bench.now = bench.now.plus_ms(MOVE_LEASE_MS);
    bench.converge();
    assert_eq!(places(&bench), ["web-1 on a"]);
    assert!(bench.task("web", 1).is_running());
}

#[test]
fn an_abandoned_move_ends_although_the_clock_is_set_back() {
    for (back_ms, is_moving) in [(1_000, true), (3_600_000, false)] {
        let mut bench = after_copying(&["/data", "/cache"]);
        bench.now = Timestamp(bench.now.0 - back_ms);
        bench.converge();
        assert_eq!(bench.waits().contains("is moving"), is_moving, "{back_ms}");
    }
}

#[test]
fn a_task_stays_with_its_data_although_its_cache_is_on_another_node() {
    let mut bench = after_copying(&["/data"]);
    take(&mut bench, &["/data"], MoveStep::Finish);
    report_volumes(&mut bench);
    let id = bench.task("web", 1).id;
    bench.converge();
    assert_eq!(Vec::from_iter(bench.state.tasks.keys()), [&id]);
}

#[test]
fn a_new_task_counts_as_a_user_of_its_slots_volumes_before_it_reports_them() {
    let mut bench = running();
    for replicas in [0, 1] {
        bench.converge();
        let replicas = [(key("web"), replicas)].into();
        bench.apply(ChangeKind::Scale { replicas }).unwrap();
    }
    bench.decide();
    let task = bench.task("web", 1);
    assert_eq!(task.volumes().count(), 0);
    for (slot, generation, expect) in [(1, 1, true), (2, 1, false), (1, 0, false)] {
        let name = VolumeName(anonymous_name(&key("web"), slot, generation, "/data"));
        assert_eq!(task.may_mount(&name), expect, "{name}");
    }
}
