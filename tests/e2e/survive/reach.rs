//! Only published ports are reachable: from neighbours, from internal networks, and through this
//! host.

use crate::support::{Machine, eventually};

const WEB: &str = "
services:
  web: {image: orc/demo, command: [demo, serve], ports: ['8080:80', '127.0.0.1:8081:80', '127.0.0.9:8082:80']}
";

/// A neighbour in the LAN routes 127.0.0.0/8 to this host: ports published on a loopback address do
/// not answer.
#[test]
#[ignore = "slow"]
fn f51_loopback_ports_are_closed_to_neighbours() {
    let machine = Machine::new("loopback-ports");
    machine.compose(WEB);
    let outside = machine.outside();
    outside.route_loopback_to_its_gateway();
    machine.orc(&["up", "-d"]).ok();
    for address in ["127.0.0.1:8080", "127.0.0.1:8081", "127.0.0.9:8082"] {
        machine.answers(address);
        assert!(
            outside.get(address, "/").is_err(),
            "{address} answers a neighbour"
        );
    }
    assert!(
        outside.get("198.51.100.1:8080", "/").is_ok(),
        "the port that is published on all addresses"
    );
    machine.leaves_nothing();
}

/// A container with only an `internal` network connects to the addresses of the host: neither
/// servers of the host nor published ports answer, over IPv4 or IPv6. Members of its network do.
#[test]
fn f51_internal_networks_do_not_reach_the_host() {
    let machine = Machine::new("internal-host");
    machine.compose(
        "
services:
  web: {image: orc/demo, command: [demo, serve], ports: ['8080:80']}
  closed: {image: orc/demo, command: [demo, serve], networks: [inside]}
  peer: {image: orc/demo, command: [demo, serve], networks: [inside]}
networks:
  inside:
    internal: true
    enable_ipv6: true
    ipam: {config: [{subnet: 10.77.9.0/24}, {subnet: 'fd77:9::/64'}]}
",
    );
    let _outside = machine.outside();
    let _server = machine.listen("0.0.0.0:7000");
    machine.orc(&["up", "-d"]).ok();
    machine.answers("127.0.0.1:8080");
    let get = |url: &str| machine.orc(&["exec", "-T", "closed", "demo", "get", url]);
    eventually("a member of its network answers", || {
        get("http://peer/").code == 0
    });
    for address in ["198.51.100.1", "10.77.9.1", "[fd77:9::1]"] {
        let found = get(&format!("http://{address}:8080/"));
        assert_ne!(found.code, 0, "{address} answers: {found}");
        let connected = machine.orc(&[
            "exec",
            "-T",
            "closed",
            "demo",
            "get",
            &format!("http://{address}:7000/"),
        ]);
        assert_ne!(
            connected.code, 0,
            "{address} accepts connections: {connected}"
        );
    }
    machine.leaves_nothing();
}

/// The engine enables IP forwarding for containers: the host forwards nothing between its other
/// networks, even after the engine was killed or the stack was removed.
#[test]
#[ignore = "slow"]
fn f51_the_host_does_not_become_a_router() {
    let machine = Machine::new("no-router");
    machine.shell("echo 0 > /proc/sys/net/ipv4/ip_forward").ok();
    machine.compose(WEB);
    let lan = machine.outside();
    let vpn = machine.second_outside([203, 0, 113, 1].into(), [203, 0, 113, 9].into());
    vpn.serve("203.0.113.9:7000");
    let closed = |when: &str| {
        assert!(
            lan.get("203.0.113.9:7000", "/").is_err(),
            "the host forwards packets {when}"
        )
    };
    machine.orc(&["up", "-d"]).ok();
    machine.answers("127.0.0.1:8080");
    closed("while a stack runs");
    machine.kill_engine();
    closed("without an engine");
    machine.orc(&["restart", "-t", "1"]).ok();
    machine.answers("127.0.0.1:8080");
    closed("with the next engine");
    let found = machine.orc(&[
        "exec",
        "-T",
        "web",
        "demo",
        "get",
        "http://203.0.113.9:7000/",
    ]);
    found.exits(0).says("from outside");
    machine.orc(&["down", "-t", "1"]).ok();
    closed("after `down`");
    machine.leaves_nothing();
}

/// The firewall of the administrator drops packets by default, and drops one neighbour explicitly.
/// Another rule is in the table `orc-user`: all rules apply to published ports, and survive a new
/// engine and a flush of its tables.
#[test]
#[ignore = "slow"]
fn f51_firewall_rules_of_the_administrator_apply() {
    let machine = Machine::new("user-rules");
    machine.compose(WEB);
    let outside = machine.outside();
    let reached = || outside.get("198.51.100.1:8080", "/").is_ok();
    machine.shell("nft 'add table inet fw; add chain inet fw forward { type filter hook forward priority 0; policy drop; }'").ok();
    machine.orc(&["up", "-d"]).ok();
    machine.answers("127.0.0.1:8080");
    assert!(
        reached(),
        "published ports ignore the default policy of the firewall"
    );
    machine
        .shell("nft add rule inet fw forward ip saddr 198.51.100.2 drop")
        .ok();
    eventually("the explicit rule applies", || !reached());
    machine.shell("nft flush chain inet fw forward").ok();
    eventually("the port answers again", reached);
    machine
        .shell("nft add rule inet orc-user incoming ip saddr 198.51.100.2 tcp dport 8080 drop")
        .ok();
    assert!(!reached(), "the user's rule applies");
    machine.kill_engine();
    machine
        .shell("nft delete table inet orc-$(cat \"$ORC_DATA_DIR/engine.id\")")
        .ok();
    machine.orc(&["ps"]).ok();
    machine.answers("198.51.100.1:8080");
    assert!(
        !reached(),
        "the user's rule survives the engine and its table"
    );
    machine
        .shell("nft 'flush chain inet orc-user incoming; delete table inet fw'")
        .ok();
    machine.leaves_nothing();
}
