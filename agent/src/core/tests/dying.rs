//! The time between the exit of a container's main process and the report of its exit code.

use serde_json::{Value, json};

use super::adoption::{found, running};
use super::bench::{Bench, plain};
use crate::core::{ActionId, Input};

/// Checks what happens when the first of two tasks of a service dies, before its exit code is
/// known.
#[track_caller]
fn check(compose: Value, healthy: &[u64], expected: &str) {
    let mut bench = Bench::new();
    for number in [1, 2] {
        bench.task("web", number, compose.clone());
    }
    bench.publish("web");
    bench.up();
    bench.pass(10_000);
    for number in healthy {
        bench.probe(*number, 0);
        bench.work();
    }
    bench.clear();
    bench.die(1);
    bench.work();
    bench.check(expected);
}

#[test]
fn dead_containers_get_no_connections() {
    let checked =
        || json!({"restart": "always", "healthcheck": {"test": ["CMD", "ok"], "interval": "10s"}});
    let other = "zone shop_default web=10.0.0.3\ndo balance 8080/tcp -> 80 of [10.0.0.3]";
    for (compose, healthy, expected) in [
        (plain(), &[][..], other),
        (json!({"restart": "always"}), &[], other),
        (checked(), &[], other),
        (checked(), &[1, 2], other),
        (checked(), &[1], other),
        // The port did not lead to it, but the names of single tasks change.
        (checked(), &[2], "zone shop_default web=10.0.0.3"),
    ] {
        check(compose, healthy, expected);
    }
}

#[test]
fn a_name_is_removed_with_the_only_container() {
    let mut bench = Bench::new();
    bench.task("web", 1, plain());
    bench.publish("web");
    bench.up();
    bench.clear();
    bench.die(1);
    bench.check("zone shop_default web=\ndo balance 8080/tcp -> 80 of []");
}

#[test]
fn the_restart_delay_begins_with_the_exit() {
    let mut bench = Bench::new();
    bench.task("web", 1, json!({"restart": "always"}));
    bench.up();
    bench.pass(500);
    bench.clear();
    bench.die(1);
    bench.pass(500);
    bench.check("zone shop_default web=");
    bench.exit(1, 137);
    bench.check("report 1 started restarting at 1100 generation 1 exit 137");
    bench.pass(100);
    bench.check(
        "do save record 1 generation 1 restarts 1 streak 1
         do start 1
         do watch 1
         zone shop_default web=10.0.0.2
         report 1 started running generation 1 restarts 1 exit 137",
    );
}

#[test]
fn dead_containers_are_not_checked() {
    let mut bench = Bench::new();
    bench.task(
        "web",
        1,
        json!({"healthcheck": {"test": ["CMD", "ok"], "interval": "10s"}}),
    );
    bench.up();
    bench.die(1);
    bench.clear();
    bench.pass(10_000);
    bench.check("");
}

#[test]
fn the_death_of_an_adopted_container_is_noticed() {
    let (mut bench, inventory) = found(plain(), running());
    bench.publish("web");
    bench.give(Input::Found(Box::new(inventory)));
    bench.up();
    bench.clear();
    bench.die(1);
    bench.check("zone shop_default web=\ndo balance 8080/tcp -> 80 of []");
}

#[test]
fn events_of_an_earlier_run_are_ignored() {
    let mut bench = Bench::new();
    bench.task("web", 1, json!({"restart": "always"}));
    bench.up();
    let earlier = bench.watch_of(1);
    bench.exit(1, 1);
    bench.pass(1_000);
    bench.clear();
    bench.give(Input::MainProcessExited(earlier));
    bench.give(Input::MainProcessExited(ActionId(1)));
    bench.check("");
}

#[test]
fn a_paused_container_gets_no_connections_if_another_is_ready() {
    let mut bench = Bench::new();
    for number in [1, 2] {
        bench.task("web", number, plain());
    }
    bench.publish("web");
    bench.up();
    bench.clear();
    let seen = |bench: &mut Bench, paused: bool, zone: &str, behind: &str, state: &str| {
        bench.give(Input::Paused(cluster::TaskId(1), paused));
        bench.work();
        for line in [
            format!("zone shop_default web={zone}"),
            format!("do balance 8080/tcp -> 80 of [{behind}]"),
            format!("report 1 started {state}"),
        ] {
            assert!(bench.has_seen(&line), "{line}");
        }
        bench.clear();
    };
    seen(&mut bench, true, "10.0.0.3", "10.0.0.3", "paused");
    seen(
        &mut bench,
        false,
        "10.0.0.2,10.0.0.3",
        "10.0.0.2 10.0.0.3",
        "running",
    );
}
