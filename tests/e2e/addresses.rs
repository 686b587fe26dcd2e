//! Fixed addresses and routes.

use crate::support::Machine;

#[test]
fn fixed_addresses_stay_free_and_internal_networks_give_no_default_route() {
    let machine = Machine::new("kept-addresses");
    let service = |rest: &str| format!("{{image: orc/demo, command: [demo, sleep], {rest}}}");
    let at = |last: u8| format!("networks: {{back: {{ipv4_address: 10.77.0.{last}}}}}");
    machine.compose(&format!(
        "services: {{free: {}, later: {}, tool: {}}}
networks: {{back: {{internal: true, ipam: {{config: [{{subnet: 10.77.0.0/24}}]}}}}}}",
        service("networks: [back]"),
        service(&at(2)),
        service(&format!("profiles: [tools], {}", at(3))),
    ));
    machine.run("up -d free").ok();
    machine
        .run("exec -T free demo resolve free")
        .says("10.77.0.4");
    machine
        .run("exec -T free demo cat /proc/net/route")
        .never_says("eth0\t00000000");
    machine.run("--profile tools up -d").ok();
    machine
        .run("exec -T free demo resolve tool")
        .says("10.77.0.3");
    machine.leaves_nothing();
}
