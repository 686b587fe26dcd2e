//! The order and pace of an update, and what follows a failure.

use cluster::{ChangeKind, Health, NodeId, UpdateState};
use serde_json::json;

use super::{
    advance_clock, crash, perform_work, set_running, state, switch_over, task, updated, web,
};
use crate::testing::{Bench, check, key, stack};

#[test]
fn parallelism_and_delay_limit_the_rollout() {
    let mut bench = updated(
        3,
        &json!({"update_config": {"parallelism": 2, "delay": "10s", "monitor": "500ms"}}),
    );
    check(&bench.decide().0, "prepare web-1 on a\nprepare web-2 on a");
    check(
        &bench.waits(),
        "web-1: running until its replacement is prepared\nweb-2: running until its replacement is prepared\nweb-3: queued for replacement",
    );
    switch_over(&mut bench);
    perform_work(&mut bench);
    let (text, decision) = bench.decide();
    check(&text, "");
    let ready_at = task(&bench, 1, "new").ready_at.unwrap();
    assert_eq!(
        decision.wake_at,
        Some(ready_at.plus_ms(500)),
        "the end of the watch"
    );
    advance_clock(&mut bench, 9_000);
    assert_eq!(
        bench.decide().1.wake_at,
        Some(ready_at.plus_ms(10_000)),
        "the end of the pause"
    );
    advance_clock(&mut bench, 1_000);
    check(&bench.decide().0, "prepare web-3 on a");
    check(
        &bench.converge(),
        "remove web-3\nforget task web-3\nopen web-3",
    );
    assert_eq!(state(&bench), Some(UpdateState::Running));
    advance_clock(&mut bench, 1_000);
    check(&bench.decide().0, "finish update of web");
    assert_eq!(state(&bench), None);
}

#[test]
fn parallelism_defaults_to_one_with_an_update_config() {
    let all = "prepare web-1 on a\nprepare web-2 on a\nprepare web-3 on a";
    check(
        &updated(3, &json!({"update_config": {}})).decide().0,
        "prepare web-1 on a",
    );
    check(
        &updated(3, &json!({"update_config": {"parallelism": 0}}))
            .decide()
            .0,
        all,
    );
    check(&updated(3, &json!({})).decide().0, all);
}

#[test]
fn start_first_replaces_a_task_after_its_successor_is_ready() {
    let mut bench = updated(2, &json!({"update_config": {"order": "start-first"}}));
    check(
        &bench.decide().0,
        "web gets 1=10.201.0.4 in hello_default
         create web-1 on a, before the old one stops",
    );
    let (old, new) = (
        task(&bench, 1, "old").endpoints[0].v4,
        task(&bench, 1, "new").endpoints[0].v4,
    );
    assert_ne!(old, new, "both run at once");
    check(
        &bench.waits(),
        "web-1: running until its replacement is ready\nweb-2: queued for replacement",
    );
    set_running(&mut bench, 1, "new", Health::Starting);
    check(&bench.decide().0, "");
    set_running(&mut bench, 1, "new", Health::Healthy);
    check(
        &bench.decide().0,
        "remove web-1
         web gets 2=10.201.0.5 in hello_default
         create web-2 on a, before the old one stops",
    );
    check(&bench.converge(), "forget task web-1");
    advance_clock(&mut bench, 1_000);
    check(&bench.converge(), "remove web-2\nforget task web-2");
}

#[test]
fn a_successor_on_a_lost_node_is_created_again() {
    let deploy = json!({"update_config": {"order": "start-first"}});
    let mut bench = Bench::with_nodes(2);
    bench.up(web("old", 1, &deploy)).unwrap();
    bench.converge();
    bench.up(web("new", 1, &deploy)).unwrap();
    check(
        &bench.decide().0,
        "web gets 1=10.201.0.3 in hello_default\ncreate web-1 on b, before the old one stops",
    );
    let (node, version) = (
        task(&bench, 1, "new").node,
        bench.state.nodes[&NodeId(2)].version,
    );
    bench.apply(ChangeKind::NodeDown { node, version }).unwrap();
    check(
        &bench.decide().0,
        "remove web-1\nforget task web-1\nweb gets 1=10.201.0.4 in hello_default\ncreate web-1 on a, before the old one stops",
    );
    check(&bench.converge(), "");
    advance_clock(&mut bench, 1_000);
    check(&bench.converge(), "remove web-1\nforget task web-1");
    assert_eq!(task(&bench, 1, "new").node, NodeId(1));
}

#[test]
fn a_new_version_does_not_stop_the_replacement_of_a_lost_task() {
    let deploy = json!({"update_config": {"order": "start-first"}});
    let mut bench = Bench::with_nodes(2);
    bench.up(web("old", 1, &deploy)).unwrap();
    bench.converge();
    let node = task(&bench, 1, "old").node;
    let version = bench.state.nodes[&node].version;
    bench.apply(ChangeKind::NodeDown { node, version }).unwrap();
    let replacement = (0..5).find_map(|_| {
        advance_clock(&mut bench, 1);
        bench.decide();
        perform_work(&mut bench);
        let mut others = bench.state.tasks.values().filter(|task| task.node != node);
        others.find(|task| task.is_ready()).map(|task| task.id)
    });
    assert_eq!(bench.state.tasks.len(), 2);

    bench.up(web("new", 1, &deploy)).unwrap();
    bench.decide();
    assert!(bench.state.tasks[&replacement.unwrap()].is_ready());
}

#[test]
fn an_unready_task_of_an_earlier_update_delays_the_next_one() {
    let deploy = json!({"update_config": {"delay": "0s"}});
    let mut bench = updated(2, &deploy);
    check(&bench.decide().0, "prepare web-1 on a");
    switch_over(&mut bench);
    // The second `up` makes the new task of slot 1 current again, although an earlier update
    // created it.
    bench.up(web("old", 2, &deploy)).unwrap();
    bench.up(web("new", 2, &deploy)).unwrap();
    check(&bench.decide().0, "");
    set_running(&mut bench, 1, "new", Health::Healthy);
    check(&bench.decide().0, "prepare web-2 on a");
}

#[test]
fn the_plan_explains_why_start_first_is_impossible() {
    let service = |image: &str| {
        json!({"name": "hello", "services": {"web": {
            "image": image,
            "networks": {"default": {"ipv4_address": "10.201.0.9"}},
            "deploy": {"update_config": {"order": "start-first"}}
        }}, "networks": {"default": {}}})
    };
    let mut bench = Bench::with_nodes(1);
    bench.up(stack(service("old"))).unwrap();
    bench.converge();
    let change = ChangeKind::ApplyStack(Box::new(stack(service("new"))));
    let plan = crate::dry_run(
        &bench.state,
        cluster::Change {
            at: bench.now,
            kind: change,
        },
    )
    .unwrap();
    check(
        &plan.to_string(),
        "replace web-1  (image changed; the old container stops first because its address is fixed)",
    );
}

#[test]
fn the_plan_mentions_start_first() {
    let mut bench = Bench::with_nodes(1);
    let deploy = json!({"replicas": 2, "update_config": {"order": "start-first", "delay": "1h"}});
    let with_volume = |image: &str| {
        let mount = json!({"type": "volume", "source": "data", "target": "/files"});
        let web = json!({"image": image, "volumes": [mount], "deploy": deploy});
        stack(
            json!({"name": "hello", "services": {"web": web}, "volumes": {"data": {"name": "data"}}}),
        )
    };
    bench.up(with_volume("old")).unwrap();
    bench.converge();
    let change = ChangeKind::ApplyStack(Box::new(with_volume("new")));
    let plan = crate::dry_run(
        &bench.state,
        cluster::Change {
            at: bench.now,
            kind: change,
        },
    )
    .unwrap();
    check(
        &plan.to_string(),
        "replace web-1  (image changed; the new container starts first)
         replace web-2  (image changed; the new container starts first)",
    );
}

#[test]
fn too_many_failures_pause_the_update_until_the_next_up() {
    let deploy = json!({"update_config": {"monitor": "5s"}});
    let mut bench = updated(2, &deploy);
    bench.decide();
    switch_over(&mut bench);
    crash(&mut bench, 1, "new");
    check(
        &bench.decide().0,
        "update of web: web-1 exited with code 3\npause update of web",
    );
    assert_eq!(
        state(&bench),
        Some(UpdateState::Paused("web-1 exited with code 3".into()))
    );
    check(&bench.waits(), "web-2: the update is paused");
    bench.up(web("new", 2, &deploy)).unwrap();
    assert_eq!(state(&bench), Some(UpdateState::Running));
    check(&bench.decide().0, "open web-1\nprepare web-2 on a");
}

#[test]
fn failures_within_the_allowed_ratio_do_not_pause_the_update() {
    let mut bench = updated(2, &json!({"update_config": {"max_failure_ratio": 0.5}}));
    bench.decide();
    switch_over(&mut bench);
    crash(&mut bench, 1, "new");
    check(
        &bench.decide().0,
        "update of web: web-1 exited with code 3\nprepare web-2 on a",
    );
}

#[test]
fn a_failed_update_rolls_back() {
    let mut bench = updated(
        2,
        &json!({"update_config": {"order": "start-first", "failure_action": "rollback", "monitor": "5s"}}),
    );
    bench.decide();
    set_running(
        &mut bench,
        1,
        "new",
        Health::Unhealthy {
            failing_streak: 3,
            output: "no\n".into(),
        },
    );
    check(
        &bench.decide().0,
        "update of web: web-1 is unhealthy: no\nroll web back\nremove web-1",
    );
    assert!(
        task(&bench, 1, "old").is_ready(),
        "the old one was there all the time"
    );
    check(&bench.converge(), "finish update of web\nforget task web-1");
    assert_eq!(
        state(&bench),
        Some(UpdateState::RolledBack("web-1 is unhealthy: no".into()))
    );
    assert_eq!(bench.state.tasks.len(), 2);
    let service = bench.state.service(&key("web")).unwrap();
    assert_eq!(service.spec.compose.image.as_deref(), Some("old"));
}

#[test]
fn a_rollback_replaces_slots_that_were_updated_already() {
    let mut bench = updated(2, &json!({"update_config": {"failure_action": "rollback"}}));
    bench.decide();
    switch_over(&mut bench);
    perform_work(&mut bench);
    advance_clock(&mut bench, 1_000);
    check(&bench.decide().0, "prepare web-2 on a");
    switch_over(&mut bench);
    crash(&mut bench, 2, "new");
    check(
        &bench.decide().0,
        "update of web: web-2 exited with code 3\nroll web back\nprepare web-2 on a",
    );
    check(
        &bench.converge(),
        "remove web-2\nforget task web-2\nopen web-2",
    );
    advance_clock(&mut bench, 1_000);
    check(
        &bench.converge(),
        "prepare web-1 on a
         remove web-1
         forget task web-1
         open web-1",
    );
    advance_clock(&mut bench, 5_000);
    check(&bench.decide().0, "finish update of web");
    assert!(matches!(state(&bench), Some(UpdateState::RolledBack(_))));
}

#[test]
fn an_exit_after_the_monitoring_period_pauses_the_update_without_failing_it() {
    let mut bench = updated(
        2,
        &json!({"update_config": {"monitor": "1s", "failure_action": "rollback"}}),
    );
    bench.decide();
    switch_over(&mut bench);
    perform_work(&mut bench);
    advance_clock(&mut bench, 2_000);
    crash(&mut bench, 1, "new");
    check(&bench.decide().0, "pause update of web");
}
