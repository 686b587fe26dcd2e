//! The command of `orc volume move` dies, and the scheduler ends its move.

use cluster::limits::MOVE_LEASE_MS;
use cluster::view::VolumePlan;
use cluster::{
    ChangeKind, ClusterVersion, DataAction, MoveStep, NodeId, ResourceAction, Timestamp,
    VolumeName, anonymous_name,
};
use serde_json::json;

use crate::testing::{Bench, found_cluster, key, one, places};

/// Returns a cluster in which the anonymous volume of `web` has been copied from `a` to `b`, which has not reported yet.
fn after_the_copy() -> Bench {
    let mut bench = Bench::with_nodes(2);
    bench.now = Timestamp(86_400_000);
    found_cluster(&mut bench);
    bench.state.cluster_version = ClusterVersion::DATA;
    let volumes = json!([{"type": "volume", "target": "/data"}]);
    bench
        .up(one(json!({"image": "x", "volumes": volumes})))
        .unwrap();
    bench.converge();
    let name = VolumeName(anonymous_name(&key("web"), 1, 0, "/data"));
    bench.report("web", 1, |status| status.volumes = [name.clone()].into());
    let VolumePlan { volumes, moving } =
        crate::plan_volume_move(&bench.state, &name, NodeId(1), None).unwrap();
    let take = |bench: &mut Bench, step| {
        let action = ResourceAction::Data(DataAction::Move(volumes.clone(), moving, step));
        bench.apply(ChangeKind::SetResource(action)).unwrap();
    };
    take(&mut bench, MoveStep::Stop);
    bench.converge();
    let copied = bench.state.index;
    take(&mut bench, MoveStep::Switch(copied));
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
    let mut bench = after_the_copy();
    bench.now = bench.now.plus_ms(MOVE_LEASE_MS);
    bench.converge();
    assert_eq!(places(&bench), ["web-1 on a"]);
    assert!(bench.task("web", 1).is_running());
}

#[test]
fn an_abandoned_move_ends_although_the_clock_is_set_back() {
    for (back_ms, is_moving) in [(1_000, true), (3_600_000, false)] {
        let mut bench = after_the_copy();
        bench.now = Timestamp(bench.now.0 - back_ms);
        bench.converge();
        assert_eq!(bench.waits().contains("is moving"), is_moving, "{back_ms}");
    }
}
