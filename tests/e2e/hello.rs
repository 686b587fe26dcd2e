//! The data of the first example. `manual` has the scenario for its commands.

use crate::support::{Machine, eventually};

/// The example file, as it is in the repository.
pub(crate) const HELLO: &str = include_str!("../../examples/stacks/hello/compose.yaml");

#[test]
fn volumes_survive_down_and_are_removed_by_down_v() {
    let machine = Machine::new("data");
    machine.compose(HELLO);
    machine.orc(&["up", "-d"]).ok();
    machine
        .orc(&["exec", "web", "demo", "put", "http://store/kv/kept", "yes"])
        .ok();
    machine.orc(&["down", "-t", "1"]).ok();
    machine.orc(&["up", "-d"]).ok();
    machine
        .orc(&["exec", "web", "demo", "get", "http://store/kv/kept"])
        .exits(0)
        .says("yes");
    machine.orc(&["down", "-v", "-t", "1"]).ok();
    machine.orc(&["up", "-d"]).ok();
    machine
        .orc(&["exec", "web", "demo", "get", "http://store/kv/kept"])
        .exits(1);
    machine.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn the_seed_job_tries_again_after_the_store_was_too_slow() {
    let machine = Machine::new("slow-store");
    machine.compose(HELLO).run("up -d --wait store").ok();
    let store = machine.pids_of("demo store")[0];
    machine.kill(store, "STOP");
    std::thread::scope(|scope| {
        let up = scope.spawn(|| machine.run("up -d --wait"));
        eventually("the first attempt times out", || {
            machine.run("logs seed").stdout.contains("no answer within")
        });
        machine.kill(store, "CONT");
        up.join().expect("no panic").ok();
    });
    let greeting = machine
        .get("127.0.0.1:8080", "/kv/greeting")
        .expect("an answer");
    assert_eq!(greeting.body.trim(), "good to see you");
    machine.leaves_nothing();
}
