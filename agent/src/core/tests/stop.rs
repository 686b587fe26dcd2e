//! Stopping a running container.

use cluster::compose_spec::signal_number;
use cluster::{DesiredState, StopOptions};
use serde_json::json;

use super::bench::{Bench, plain, stop};
use crate::core::FailureKind;

#[test]
fn a_container_leaves_the_load_balancer_before_it_stops() {
    let mut bench = Bench::new();
    bench.task(
        "web",
        1,
        json!({"stop_signal": "SIGINT", "stop_grace_period": "3s"}),
    );
    bench.publish("web");
    bench.up();
    bench.clear();
    bench.change(1, |task| task.desired = DesiredState::Stop(stop()));
    bench.check(
        "zone shop_default web=
         do balance 8080/tcp -> 80 of []",
    );
    bench.work();
    bench.check("do signal 1 2\nreport 1 started stopping generation 1");
    bench.pass(2_999);
    bench.check("");
    bench.pass(1);
    bench.check("do kill 1\nreport 1 started stopping generation 1");
    bench.exit(1, 137);
    bench.check("report 1 started exited generation 1 exit 137");
}

#[test]
fn connections_drain_if_another_replica_is_ready() {
    let mut bench = Bench::new();
    bench.task("web", 1, plain());
    bench.task("web", 2, plain());
    bench.publish("web");
    bench.up();
    bench.clear();
    bench.change(1, |task| task.desired = DesiredState::Remove(stop()));
    bench.work();
    bench.check(
        "zone shop_default web=10.0.0.3
         do balance 8080/tcp -> 80 of [10.0.0.3]",
    );
    bench.pass(99);
    bench.check("");
    bench.pass(1);
    bench.check("do signal 1 15\nreport 1 started stopping generation 1");
}

#[test]
fn a_task_removed_during_its_start_is_stopped() {
    let mut bench = Bench::new();
    bench.task("web", 1, plain());
    bench.publish("web");
    bench.complete();
    bench.work_until("start 1");
    bench.change(1, |task| task.desired = DesiredState::Remove(stop()));
    bench.work_until("start 1");
    bench.clear();
    bench.work();
    bench.check("do watch 1\ndo signal 1 15\nreport 1 started stopping generation 1");
}

#[test]
fn users_can_choose_signal_and_grace_period() {
    let mut bench = Bench::new();
    bench.task("web", 1, plain());
    bench.up();
    bench.clear();
    let how = StopOptions {
        signal: Some("SIGKILL".into()),
        grace_ms: Some(0),
    };
    bench.change(1, |task| task.desired = DesiredState::Stop(how));
    bench.work();
    bench.check(
        "zone shop_default web=
         do kill 1
         report 1 started stopping generation 1",
    );
}

#[test]
fn a_shorter_grace_period_applies_at_once() {
    let mut bench = Bench::new();
    bench.task("web", 1, plain());
    bench.up();
    bench.change(1, |task| task.desired = DesiredState::Stop(stop()));
    bench.work();
    bench.pass(2_000);
    bench.clear();
    bench.change(1, |task| {
        task.desired = DesiredState::Remove(StopOptions {
            signal: None,
            grace_ms: Some(1_000),
        })
    });
    bench.check("do kill 1\nreport 1 started stopping generation 1");
}

#[test]
fn a_stopped_container_can_start_whatever_its_policy() {
    let mut bench = Bench::new();
    bench.task("web", 1, plain());
    bench.up();
    bench.change(1, |task| task.desired = DesiredState::Stop(stop()));
    bench.work();
    bench.exit(1, 0);
    bench.work();
    bench.clear();
    bench.change(1, |task| task.desired = DesiredState::Run);
    bench.work();
    assert_eq!(
        bench.last_report(),
        "report 1 started running generation 1 exit 0"
    );
}

#[test]
fn a_crash_during_a_stop_causes_no_restart() {
    let mut bench = Bench::new();
    bench.task("web", 1, json!({"restart": "always"}));
    bench.up();
    bench.change(1, |task| task.desired = DesiredState::Stop(stop()));
    bench.work();
    bench.clear();
    bench.exit(1, 1);
    bench.check("report 1 started exited generation 1 exit 1");
    bench.pass(100_000);
    bench.check("");
}

#[test]
fn a_container_that_survives_sigkill_is_reported_and_killed_again() {
    let mut bench = Bench::new();
    bench.task("web", 1, plain());
    bench.up();
    bench.change(1, |task| {
        task.desired = DesiredState::Stop(StopOptions {
            signal: None,
            grace_ms: Some(0),
        })
    });
    bench.work();
    bench.pass(0);
    bench.clear();
    bench.pass(10_000);
    assert!(bench.has_seen("do kill 1"));
    assert!(bench.last_report().contains("problem: killed, but stuck"));
}

#[test]
fn a_kill_that_could_not_be_sent_is_repeated_before_the_container_counts_as_stuck() {
    let mut bench = Bench::new();
    bench.task("web", 1, plain());
    bench.up();
    bench.change(1, |task| {
        task.desired = DesiredState::Stop(StopOptions {
            signal: Some("KILL".to_owned()),
            grace_ms: None,
        })
    });
    bench.work_until("kill 1");
    bench.fail("kill 1", "too many open files", FailureKind::Transient);
    bench.clear();
    bench.pass(1_000);
    assert!(bench.has_seen("do kill 1"));
    assert!(!bench.last_report().contains("stuck"));
}

#[test]
fn signals_have_names_and_numbers() {
    for (text, number) in [
        ("SIGTERM", Some(15)),
        ("term", Some(15)),
        ("15", Some(15)),
        ("SIGKILL", Some(9)),
        ("SIGIOT", Some(6)),
        ("SIGRTMIN", Some(34)),
        ("SIGRTMIN+3", Some(37)),
        ("RTMAX-1", Some(63)),
        ("SIGRTMIN+99", None),
        ("SIGRTMIN-1", None),
        ("0", None),
        ("65", None),
        ("-9", None),
        ("", None),
        ("SIG", None),
        ("SIGNAL", None),
    ] {
        assert_eq!(signal_number(text), number, "{text}");
    }
}

#[test]
fn a_routed_replica_leaves_the_proxy_and_finishes_its_requests_before_its_signal() {
    let no_time = StopOptions {
        signal: None,
        grace_ms: Some(0),
    };
    for (replicas, options, expect) in [
        (
            2,
            stop(),
            "routes [10.0.0.3]\ndo drain within 30000 ms\ndo signal 1 15",
        ),
        (
            1,
            stop(),
            "routes []\ndo drain within 2000 ms\ndo signal 1 15",
        ),
        (2, no_time, "routes [10.0.0.3]\ndo signal 1 15\ndo kill 1"),
    ] {
        let mut bench = Bench::new();
        (1..=replicas).for_each(|number| _ = bench.task("web", number, plain()));
        bench
            .assigned
            .services
            .values_mut()
            .for_each(|own| own.routed = [80].into());
        let orders = json!({"routes": {"a": {"owner": "shop/web", "route": {}, "targets": [], "is_alias": false}}});
        bench.assigned.routes = serde_json::from_value(orders).unwrap();
        bench.up();
        bench.clear();
        bench.change(1, |task| {
            task.desired = DesiredState::Remove(options.clone())
        });
        bench.work();
        bench.pass(100);
        bench
            .trace
            .retain(|line| !line.starts_with("zone") && !line.starts_with("report"));
        bench.check(expect);
    }
}

#[test]
fn an_exclusive_task_that_was_replaced_is_killed_at_once() {
    for (is_exclusive, expect) in [(true, "do kill 1"), (false, "do signal 1 15")] {
        let mut bench = Bench::new();
        bench.task("db", 1, plain()).exclusive = is_exclusive;
        bench.up();
        bench.clear();
        bench.assigned.tasks.clear();
        bench.up();
        assert!(bench.has_seen(expect), "{is_exclusive}");
        assert_eq!(bench.has_seen("do signal"), !is_exclusive);
    }
}
