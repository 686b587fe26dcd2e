//! Stopping all containers before the host goes down.

use serde_json::{Value, json};

use super::bench::{Bench, plain};
use crate::core::Input;
use crate::limits::{KILL_WAIT_MS, STOP_GRACE_MS};

fn needs(service: &str) -> Value {
    json!({"depends_on": {service: {"condition": "service_started", "required": true}}})
}

#[test]
fn a_shutdown_stops_indirect_dependents_first_and_starts_nothing() {
    let mut bench = Bench::new();
    bench.task("db", 1, json!({"restart": "always"}));
    bench.task("job", 2, needs("db"));
    bench.task("web", 3, needs("job"));
    bench.up();
    bench.exit(2, 0);
    bench.clear();
    bench.give(Input::ShutDown);
    bench.work();
    assert!(bench.has_seen("do signal 3") && !bench.has_seen("do signal 1"));
    bench.exit(3, 0);
    bench.work();
    assert!(bench.has_seen("do signal 1") && !bench.has_shut_down());
    bench.exit(1, 0);
    bench.work();
    bench.pass(60_000);
    assert!(bench.has_shut_down() && !bench.has_seen("do start"));
    assert!(!bench.has_seen("report 3 started exited"));
}

#[test]
fn a_shutdown_ends_despite_a_cycle_and_processes_that_survive_sigkill() {
    let mut bench = Bench::new();
    bench.task("a", 1, needs("b"));
    bench.task("b", 2, needs("a"));
    bench.up();
    bench.give(Input::ShutDown);
    bench.work();
    bench.pass(STOP_GRACE_MS);
    assert!(bench.has_seen("do kill 1") && bench.has_seen("do kill 2") && !bench.has_shut_down());
    bench.pass(KILL_WAIT_MS);
    assert!(bench.has_shut_down());
}

#[test]
fn a_shutdown_stops_a_container_that_is_starting() {
    let mut bench = Bench::new();
    bench.task("web", 1, plain());
    bench.complete();
    bench.work_until("start 1");
    bench.give(Input::ShutDown);
    assert!(!bench.has_shut_down());
    bench.work();
    assert!(bench.has_seen("do signal 1"));
}

#[test]
fn an_interrupted_job_that_others_wait_for_runs_again_although_it_exits_cleanly() {
    let mut bench = Bench::new();
    let completed = json!({"condition": "service_completed_successfully", "required": true});
    bench.task("migrate", 1, plain());
    bench.task("web", 2, json!({"depends_on": {"migrate": completed}}));
    bench.up();
    bench.give(Input::ShutDown);
    for task in [2, 1] {
        bench.work();
        bench.exit(task, 0);
    }
    bench.work();
    assert!(bench.has_shut_down());
    for (task, is_final) in [(1, false), (2, true)] {
        let prefix = format!("do save record {task}");
        let record = bench.trace.iter().find(|line| line.starts_with(&prefix));
        assert_eq!(record.unwrap().contains("stopped by 15"), is_final);
    }
}
