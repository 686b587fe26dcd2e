//! The results of rollouts: deadlines, failures and rollbacks.

use cluster::{ApplyStack, Health, Phase, Rollout, RolloutPolicy, limits};
use serde_json::{Value, json};

use crate::testing::{Bench, key, one};

const TIMEOUT_MS: u64 = 60_000;

/// Starts the rollout of a second revision. The agents have done nothing for it yet.
fn update(service: Value, rolls_back: bool) -> Bench {
    let mut bench = Bench::with_nodes(1);
    bench.up(one(json!({"image": "old"}))).unwrap();
    bench.converge();
    let rollout = Some(RolloutPolicy {
        timeout_ms: TIMEOUT_MS,
        rolls_back,
    });
    bench
        .up(ApplyStack {
            rollout,
            ..one(service)
        })
        .unwrap();
    bench.decide();
    bench
}

fn start_containers(bench: &mut Bench) {
    while let Some(report) = crate::simulated_reports(&bench.state, bench.now).pop() {
        bench.apply(report).unwrap();
        bench.decide();
    }
}

/// Lets time pass, and returns the results of all revisions after the first.
fn results_after(bench: &mut Bench, ms: u64) -> Vec<Rollout> {
    for ms in [ms, limits::LAST_OUTPUT_MS] {
        bench.now = bench.now.plus_ms(ms);
        bench.decide();
    }
    let revisions = &bench.state.histories[&key("web").stack].revisions;
    revisions[1..]
        .iter()
        .map(|revision| revision.rollout.clone())
        .collect()
}

fn running() -> Rollout {
    Rollout::Running(String::new())
}

#[test]
fn an_exit_rolls_back_once() {
    let own_rollback = json!({"update_config": {"failure_action": "rollback"}});
    for deploy in [json!({}), json!({"update_config": {}}), own_rollback] {
        let mut bench = update(json!({"image": "new", "deploy": deploy}), true);
        start_containers(&mut bench);
        bench.exit("web", 3);
        let rolled_back = Rollout::RolledBack("`web` exited (3)".into());
        assert_eq!(
            results_after(&mut bench, 0),
            [rolled_back.clone(), running()]
        );
        start_containers(&mut bench);
        assert_eq!(
            bench.task("web", 1).spec.compose.image.as_deref(),
            Some("old")
        );
        bench.exit("web", 4);
        assert_eq!(
            results_after(&mut bench, 0),
            [rolled_back, Rollout::Failed("`web` exited (4)".into())]
        );
    }
}

#[test]
fn a_rollout_fails_at_its_deadline_and_can_keep_its_revision() {
    let mut bench = update(json!({"image": "new"}), false);
    start_containers(&mut bench);
    bench.report("web", 1, |status| {
        status.container.as_mut().unwrap().health = Health::Starting
    });
    let deadline = bench.state.guard_of(&key("web").stack).unwrap().deadline;
    assert_eq!(bench.decide().1.wake_at, Some(deadline));
    assert_eq!(results_after(&mut bench, TIMEOUT_MS / 2), [running()]);
    let failed = Rollout::Failed("not healthy within 1m0s: `web` is starting".into());
    assert_eq!(results_after(&mut bench, TIMEOUT_MS / 2), [failed]);
}

#[test]
fn pulling_does_not_count() {
    let mut bench = update(json!({"image": "new", "scale": 2}), true);
    bench.report("web", 2, |status| {
        (status.phase, status.is_pulling) = (Phase::Preparing, true)
    });
    assert_eq!(results_after(&mut bench, 10 * TIMEOUT_MS), [running()]);
    bench.report("web", 2, |status| status.is_pulling = false);
    assert_eq!(results_after(&mut bench, TIMEOUT_MS / 2), [running()]);
    assert!(matches!(
        results_after(&mut bench, TIMEOUT_MS / 2)[0],
        Rollout::RolledBack(_)
    ));
}

#[test]
fn a_service_that_fits_no_node_fails_early() {
    let mut bench = update(json!({"image": "new", "platform": "windows/amd64"}), true);
    let results = results_after(&mut bench, 0);
    assert!(
        matches!(&results[0], Rollout::RolledBack(reason) if reason.contains("node")),
        "{results:?}"
    );
}
