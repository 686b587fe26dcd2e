//! Updates of a service whose replicas have their own data.

use cluster::{
    ApplyStack, ChangeKind, DataAction, MembershipAction, NodeId, Place, ResourceAction,
};
use serde_json::{Value, json};

use super::advance_clock;
use crate::testing::{Bench, found_cluster, lose, places, stack};

const PER_REPLICA: &str = "data-{{.Task.Slot}}";

fn web(image: &str, volume: &str, mut deploy: Value) -> ApplyStack {
    deploy["replicas"] = json!(3);
    let mount = json!({"type": "volume", "source": "data", "target": "/files"});
    let web = json!({"image": image, "volumes": [mount], "deploy": deploy});
    stack(json!({"name": "hello", "services": {"web": web}, "volumes": {"data": {"name": volume}}}))
}

fn running(nodes: u64, volume: &str) -> Bench {
    let mut bench = Bench::with_nodes(nodes);

    bench.up(web("old", volume, json!({}))).unwrap();
    bench.converge();
    bench
}

fn prepared(bench: &mut Bench) -> usize {
    bench.decide().0.matches("prepare web-").count()
}

#[test]
fn one_replica_at_a_time_is_the_default_only_with_data_per_replica() {
    for (volume, expected) in [(PER_REPLICA, 1), ("data", 3)] {
        let mut bench = running(3, volume);
        bench.up(web("new", volume, json!({}))).unwrap();
        assert_eq!(prepared(&mut bench), expected, "{volume}");
        for _ in 0..4 {
            bench.converge();
            advance_clock(&mut bench, 10_000);
        }
        let is_new = |task: &cluster::Task| task.spec.compose.image.as_deref() == Some("new");
        assert!(bench.state.tasks.values().all(is_new));
    }
}

#[test]
fn a_replica_on_a_lost_node_counts_against_parallelism() {
    for (deploy, expected) in [
        (json!({}), 0),
        (json!({"update_config": {"parallelism": 2}}), 1),
    ] {
        let mut bench = running(3, PER_REPLICA);
        lose(&mut bench, 3);
        bench.converge();
        bench.up(web("new", PER_REPLICA, deploy)).unwrap();
        bench.decide();
        super::perform_work(&mut bench);
        let stopped = bench.decide().0;
        let count =
            ["remove web-1", "remove web-2"].map(|line| usize::from(stopped.contains(line)));
        assert_eq!(count.iter().sum::<usize>(), expected, "{stopped}");
        assert!(bench.waits().contains("waiting for another replica"));
    }
}

#[test]
fn a_replica_that_is_not_ready_is_replaced_while_the_others_wait() {
    let mut bench = running(3, PER_REPLICA);
    bench.up(web("new", PER_REPLICA, json!({}))).unwrap();
    assert_eq!(prepared(&mut bench), 1);
    super::crash(&mut bench, 3, "old");
    let decision = bench.decide().0;
    assert!(
        decision.contains("web-3") && !decision.contains("web-1"),
        "{decision}"
    );
}

#[test]
fn broken_replicas_do_not_wait_for_each_other() {
    let mut bench = running(3, PER_REPLICA);
    (1..=3).for_each(|slot| super::crash(&mut bench, slot, "old"));
    bench.up(web("new", PER_REPLICA, json!({}))).unwrap();
    assert_eq!(prepared(&mut bench), 3);
}

#[test]
fn the_forecast_counts_the_replicas_that_remain() {
    for (nodes, expected) in [
        (3, "`hello/web` keeps 2 of 3 replicas"),
        (
            2,
            "`hello/web` keeps only 1 of 3 replicas, because 2 have their data on that node",
        ),
        (1, "`hello/web` waits for its volume"),
    ] {
        let bench = running(nodes, PER_REPLICA);
        assert_eq!(
            crate::outlook(&bench.state, bench.now).losses["a"][0],
            expected
        );
    }
}

#[test]
fn a_replica_starts_elsewhere_as_soon_as_its_lost_volume_is_forgotten() {
    let mut bench = running(3, PER_REPLICA);
    found_cluster(&mut bench);
    let removal = MembershipAction::RemoveNode {
        node: NodeId(3),
        lose_volumes: false,
        force: false,
        leaving: true,
    };
    bench.apply(ChangeKind::Membership(removal)).unwrap();
    bench.converge();
    assert!(bench.waits().contains("left the cluster"));
    let forget = DataAction::Forget(Place::parse("data-3"));
    bench
        .apply(ChangeKind::SetResource(ResourceAction::Data(forget)))
        .unwrap();
    bench.converge();
    assert_eq!((places(&bench).len(), bench.waits()), (3, String::new()));
}
