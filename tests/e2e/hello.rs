//! The data of the first example. `readme` has the scenario for its commands.

use crate::support::Machine;

/// The example file, as it is in the repository.
const HELLO: &str = include_str!("../../examples/stacks/hello/compose.yaml");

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
