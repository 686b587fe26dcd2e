//! Containers with `NET_ADMIN`, such as VPN clients and gateways.

use crate::support::{Machine, eventually, has_user_namespaces};

#[test]
fn a_vpn_container_creates_its_device_and_routes_for_a_neighbor() {
    skip::unless_installed(&["ip"]);
    let machine = Machine::new("routers");
    machine.compose(
        "
services:
  vpn: {image: orc/demo, command: [demo, store], cap_add: [NET_ADMIN], networks: {default: {ipv4_address: 10.77.9.50}}}
  app: {image: orc/demo, command: [demo, sleep]}
networks:
  default: {ipam: {config: [{subnet: 10.77.9.0/24}]}}
",
    );
    machine.run("up -d").ok();
    let ip = |service: &str, arguments: &str| {
        let pid = &machine.container(service)["Pid"];
        let script = format!("nsenter --net=/proc/{pid}/ns/net ip {arguments}");
        machine.shell(&script).ok().to_owned()
    };
    let direct_routes = ip("vpn", "route show scope link");
    assert!(
        direct_routes.starts_with("10.77.9.0/24 dev eth0"),
        "{direct_routes}"
    );
    ip("vpn", "address add 10.8.0.1/32 dev lo");
    ip("app", "route add 10.8.0.0/24 via 10.77.9.50");
    machine
        .run("exec -T app demo get http://10.8.0.1/healthz")
        .ok();

    // No process in a user namespace can create device nodes.
    if !has_user_namespaces() {
        machine.run("exec -T vpn demo try tun").says("allowed");
        machine.run("exec -T app demo try null").says("allowed");
    }
    machine.run("exec -T vpn demo try mknod").says("refused");
    machine.leaves_nothing();
}

#[test]
fn a_container_behind_a_vpn_is_offline_while_the_vpn_is_stopped() {
    skip::unless_installed(&["ip"]);
    let machine = Machine::new("vpn-stopped");
    machine.compose(
        "
services:
  vpn: {image: orc/demo, command: [demo, sleep], cap_add: [NET_ADMIN]}
  app: {image: orc/demo, command: [demo, sleep], network_mode: 'service:vpn'}
  site: {image: orc/demo, command: [demo, store], networks: {default: {ipv4_address: 10.77.8.50}}}
networks:
  default: {ipam: {config: [{subnet: 10.77.8.0/24}]}}
",
    );
    machine.run("up -d").ok();
    let ip = |service: &str, arguments: &str| {
        let pid = &machine.container(service)["Pid"];
        let script = format!("nsenter --net=/proc/{pid}/ns/net ip {arguments}");
        machine.shell(&script).ok().to_owned()
    };
    let reaches_site = || {
        let request = machine.run("exec -T app demo get http://10.77.8.50/healthz");
        request.code == 0
    };
    eventually("the site responds", reaches_site);
    ip("vpn", "route add 10.8.0.0/24 via 10.77.8.50");

    machine.run("kill vpn").ok();
    eventually("the interface is gone", || {
        !ip("app", "link").contains("eth0")
    });

    machine.run("start vpn").ok();
    assert!(!ip("vpn", "route").contains("10.8.0.0/24"));
    eventually("the site responds again", reaches_site);
    machine.leaves_nothing();
}
