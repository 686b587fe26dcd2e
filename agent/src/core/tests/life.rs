//! The life of a task, from its assignment to its removal.

use cluster::{DesiredState, Gate, TaskId};
use serde_json::json;

use super::bench::{Bench, plain, publishing, stop};
use crate::core::{FailureKind, Outcome};

#[test]
fn a_task_is_prepared_and_started() {
    let mut bench = Bench::new();
    bench.task("web", 1, plain());
    bench.up();
    bench.check(
        "do pull demo (Missing)
         do ensure network shop_default
         zone shop_default web=
         do balance nothing
         report 1 preparing
         do create netns 1
         do attach 1 eth0=10.0.0.2
         do serve dns 1
         do create 1
         do start 1
         report 1 prepared created generation 1
         do watch 1
         zone shop_default web=10.0.0.2
         report 1 started running generation 1",
    );
}

#[test]
fn a_running_task_is_reported_after_its_ports_are_open() {
    let mut bench = Bench::new();
    bench.task(
        "web",
        1,
        json!({"healthcheck": {"test": ["CMD", "ok"], "interval": "10s"}}),
    );
    bench.task(
        "web",
        2,
        json!({"healthcheck": {"test": ["CMD", "ok"], "interval": "10s"}}),
    );
    bench.publish("web");
    bench.complete();
    bench.work_until("balance 8080/tcp -> 80 of [10.0.0.2]");
    bench.clear();
    bench.finish("balance", Ok(Outcome::Balanced(Vec::new())));
    bench.check("report 1 started running generation 1 starting");
    bench.work();
    bench.pass(10_000);
    bench.clear();
    bench.probe(2, 0);
    bench.check("zone shop_default web=10.0.0.3\ndo balance 8080/tcp -> 80 of [10.0.0.3]");
    bench.work();
    bench.check("report 2 started running generation 1 healthy");
}

#[test]
fn a_slow_start_is_reported_and_can_still_succeed() {
    let mut bench = Bench::new();
    bench.task("web", 1, plain());
    bench.complete();
    bench.work_until("start 1");
    bench.slow("start 1");
    assert!(
        bench
            .last_report()
            .contains("starting the container has taken"),
        "{}",
        bench.last_report()
    );
    bench.work();
    assert_eq!(bench.last_report(), "report 1 started running generation 1");
}

#[test]
fn an_exit_is_reported_while_the_load_balancer_changes() {
    let mut bench = Bench::new();
    bench.task("web", 1, plain());
    bench.publish("web");
    bench.complete();
    bench.work_until("balance 8080/tcp -> 80 of [10.0.0.2]");
    bench.clear();
    bench.exit(1, 3);
    bench.check("report 1 started exited generation 1 exit 3");
}

#[test]
fn a_port_that_the_kernel_rejects_is_reported() {
    let mut bench = Bench::new();
    bench.task("web", 1, publishing("8080"));
    bench.publish("web");
    bench.complete();
    bench.work_until("balance 8080/tcp -> 80 of [10.0.0.2]");
    bench.fail("balance", "no", FailureKind::Transient);
    let report = bench.last_report();
    assert!(
        report.starts_with("report 1 started running generation 1"),
        "{report}"
    );
    assert!(
        report.contains("cannot publish port 8080/tcp: no"),
        "{report}"
    );
}

/// After an update, the load balancer has the ports of the former version for a moment.
#[test]
fn a_task_reports_only_problems_of_its_own_ports() {
    for (host_port, expect) in [("8079-8081", true), ("0", true), ("8081", false)] {
        let mut bench = Bench::new();
        bench.task("web", 1, publishing(host_port));
        bench.publish("web");
        bench.complete();
        bench.work_until("balance 8080/tcp -> 80 of [10.0.0.2]");
        bench.fail("balance", "no", FailureKind::Transient);
        let report = bench.last_report();
        assert!(report.starts_with("report 1 started"), "{report}");
        assert_eq!(report.contains("cannot publish"), expect, "{report}");
    }
}

#[test]
fn a_held_task_starts_when_its_gate_opens() {
    let mut bench = Bench::new();
    bench.task("web", 1, plain()).gate = Gate::Held;
    bench.up();
    bench.clear();
    bench.change(1, |task| task.gate = Gate::Open);
    bench.check("do start 1");
}

#[test]
fn a_task_that_is_stopped_early_is_only_created() {
    let mut bench = Bench::new();
    bench.task("web", 1, plain()).desired = DesiredState::Stop(stop());
    bench.up();
    bench.clear();
    bench.change(1, |task| {
        task.desired = DesiredState::Run;
        task.generation = 2;
    });
    bench.work();
    bench.check(
        "do save record 1 generation 2 restarts 0 streak 0
         do start 1
         do watch 1
         zone shop_default web=10.0.0.2
         report 1 started running generation 2",
    );
}

#[test]
fn failures_are_reported_and_retried() {
    let mut bench = Bench::new();
    bench.task("web", 1, plain());
    bench.complete();
    bench.clear();
    bench.fail(
        "pull",
        "cannot pull `demo`: no such host",
        FailureKind::Transient,
    );
    bench.check("report 1 preparing problem: cannot pull `demo`: no such host, again at 1000");
    assert_eq!(bench.alarm(), Some(1_000));
    bench.pass(999);
    bench.clear();
    bench.pass(1);
    assert!(bench.alarm().is_none(), "nothing is left to wait for");
}

#[test]
fn the_retry_delay_doubles() {
    let mut bench = Bench::new();
    bench.task("web", 1, plain());
    bench.complete();
    let mut alarms = Vec::new();
    for _ in 0..8 {
        bench.fail("pull", "no", FailureKind::Transient);
        let at = bench.alarm().expect("an alarm");
        alarms.push(at);
        // `pass` would let the pull succeed.
        bench.jump_to_alarm();
    }
    let pauses: Vec<u64> = alarms
        .iter()
        .scan(0, |last, at| Some(at - std::mem::replace(last, *at)))
        .collect();
    assert_eq!(
        pauses,
        [1_000, 2_000, 4_000, 8_000, 16_000, 32_000, 60_000, 60_000]
    );
}

#[test]
fn invalid_values_wait_for_a_new_spec() {
    let mut bench = Bench::new();
    bench.task("web", 1, json!({"security_opt": ["label:special"]}));
    bench.up();
    bench.clear();
    assert_eq!(bench.alarm(), None);
    bench.change(1, |task| task.desired = DesiredState::Remove(stop()));
    bench.work();
    bench.check("do remove netns 1\nreport 1 preparing\nreport 1 removed");
}

#[test]
fn the_last_task_is_removed_with_its_network() {
    let mut bench = Bench::new();
    bench.task("web", 1, plain());
    bench.task("web", 2, plain());
    bench.up();
    for network in bench.assigned.networks.values_mut() {
        network.removing = true;
    }
    for number in [1, 2] {
        bench.change(number, |task| task.desired = DesiredState::Remove(stop()));
    }
    bench.work();
    bench.exit(1, 0);
    bench.work();
    bench.clear();
    bench.exit(2, 0);
    bench.work();
    bench.check(
        "do remove 2
         report 2 started exited generation 1 exit 0
         do remove netns 2
         do remove network shop_default
         report 2 removed exited generation 1 exit 0
         report shop_default ended",
    );
    bench.assigned = Default::default();
    bench.complete();
    assert!(bench.is_idle());
}

#[test]
fn removing_a_task_does_not_wait_for_its_image() {
    let mut bench = Bench::new();
    bench.task("web", 1, plain());
    bench.complete();
    bench.clear();
    bench.change(1, |task| task.desired = DesiredState::Remove(stop()));
    bench.check("report 1 removed");
}

#[test]
fn a_volume_is_created_for_its_first_user_and_deleted_on_request() {
    let mut bench = Bench::new();
    let mount = json!({"volumes": [{"type": "volume", "source": "data", "target": "/data"}]});
    bench.task("web", 1, mount);
    let name = cluster::VolumeName("shop_data".into());
    let spec = cluster::VolumeSpec {
        name: name.clone(),
        compose: Default::default(),
    };
    let volume = cluster::Volume {
        spec,
        stack: cluster::StackName("shop".into()),
        node: None,
        further_nodes: Default::default(),
        tracking: Default::default(),
        removing: false,
        created_at: cluster::Timestamp(0),
        version: cluster::Version(1),
    };
    bench.assigned.volumes.insert(name.clone(), volume.into());
    bench.complete();
    bench.clear();
    bench.work();
    bench.change(1, |task| task.desired = DesiredState::Remove(stop()));
    bench.work();
    bench.exit(1, 0);
    bench.work();
    bench.clear();
    bench
        .assigned
        .volumes
        .get_mut(&name)
        .unwrap()
        .volume
        .removing = true;
    bench.complete();
    bench.work();
    bench.check("do remove volume shop_data\nreport shop_data ended");
}

#[test]
fn a_delta_that_does_not_match_causes_a_resync() {
    let mut bench = Bench::new();
    bench.up();
    bench.clear();
    bench.delta(7, 9);
    bench.check("resync");
}

#[test]
fn anonymous_volumes_outlive_all_tasks_of_their_slot() {
    let mut bench = Bench::new();
    bench.image.volumes = vec!["/data".to_owned()];
    bench.task("web", 1, plain());
    bench.up();
    bench.task("web", 2, plain()).slot = 1;
    bench.slot_of(2, 1);
    bench.change(1, |task| task.desired = DesiredState::Remove(stop()));
    bench.work();
    bench.exit(1, 0);
    bench.clear();
    bench.work();
    assert!(
        !bench.has_seen("remove volume"),
        "the next task of the slot has it"
    );
    bench.change(2, |task| task.desired = DesiredState::Remove(stop()));
    bench.work();
    bench.exit(2, 0);
    bench.clear();
    bench.work();
    assert!(bench.has_seen("remove netns") && !bench.has_seen("remove volume"));
}

#[test]
fn a_network_that_changes_during_its_creation_is_updated() {
    let mut bench = Bench::new();
    bench.task("web", 1, plain());
    bench.complete();
    for network in bench.assigned.networks.values_mut() {
        network.subnet4 = "10.9.0.0/24".parse().ok();
        network.gateway4 = "10.9.0.1".parse().ok();
    }
    bench.complete();
    bench.clear();
    bench.finish("ensure network", Ok(Outcome::Done));
    assert!(
        bench.has_seen("do ensure network shop_default"),
        "the first spec is outdated"
    );
}

#[test]
fn a_successor_is_prepared_without_addresses() {
    let mut bench = Bench::new();
    bench.task("web", 1, plain());
    bench.up();
    bench.clear();
    let old = TaskId(1);
    let new = bench.task("web", 2, plain());
    (new.slot, new.gate, new.replaces) = (1, Gate::Held, Some(old));
    bench.complete();
    bench.work_until("check 2");
    assert_eq!(
        bench.last_report(),
        "report 2 preparing created generation 1"
    );
    assert!(!bench.has_seen("do attach 2"));
    bench.fail("check 2", "no such device", FailureKind::Transient);
    assert!(
        bench
            .last_report()
            .contains("preparing created generation 1 problem: no such device")
    );
    bench.pass(1_000);
    bench.work();
    assert_eq!(
        bench.last_report(),
        "report 2 prepared created generation 1"
    );
    bench.clear();
    bench.change(2, |task| task.gate = Gate::Open);
    bench.work();
    assert!(bench.has_seen("do attach 2") && bench.has_seen("do start 2"));
}
