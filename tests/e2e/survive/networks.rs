//! Networks that other programs damage, and floods of DNS queries.

use std::net::{Ipv4Addr, UdpSocket};
use std::time::{Duration, Instant};

use crate::support::{Machine, eventually};

const STACK: &str = "
services:
  web:
    image: orc/demo
    command: [demo, serve]
    ports: ['8080:80']
    healthcheck: {test: [CMD, demo, get, 'http://127.0.0.1/healthz'], interval: 1s, start_period: 20s, start_interval: 50ms}
  client: {image: orc/demo, command: [demo, sleep]}
";

/// An administrator flushes nftables, sets the bridge of a stack down, and deletes it: the engine
/// repairs everything, and the port and the names work again.
#[test]
#[ignore = "slow"]
fn f30_damaged_networks_are_repaired() {
    let machine = Machine::new("network-repair");
    machine.compose(STACK);
    machine.orc(&["up", "-d", "--wait", "web", "client"]).ok();
    let works = |what: &str| {
        machine.answers("127.0.0.1:8080");
        eventually(what, || {
            machine
                .orc(&["exec", "-T", "client", "demo", "get", "http://web/"])
                .code
                == 0
        });
    };
    works("at first");
    let serving = machine.pids_of("demo serve");
    machine.flush_packet_filter();
    works("after the packet filter was flushed");
    machine.lower_bridges();
    works("after the bridge was taken down");
    machine.delete_bridges();
    works("after the bridge was deleted");
    assert_eq!(
        machine.pids_of("demo serve"),
        serving,
        "no container restarts"
    );
    machine.leaves_nothing();
}

/// The host gets a route to the next free subnet, for example from a VPN: a new network uses
/// another subnet, and containers reach the addresses behind the route.
#[test]
fn f30_a_network_avoids_the_routes_of_the_host() {
    let machine = Machine::new("routes-kept");
    machine.compose(STACK);
    machine.orc(&["up", "-d", "--wait", "web", "client"]).ok();
    let hosts = machine.orc(&["exec", "-T", "client", "demo", "cat", "/etc/hosts"]);
    let address = hosts.ok().lines().find_map(|line| {
        line.split_whitespace()
            .next()?
            .parse()
            .ok()
            .filter(is_private)
    });
    let [a, b, c, _] = address.expect("the container's address").octets();
    machine.orc(&["down", "-t", "1"]).ok();
    let outside = machine.outside_at([a, b, c, 7].into(), [a, b, c, 8].into());
    let server = format!("{a}.{b}.{c}.8:7000");
    outside.serve(&server);
    machine.orc(&["up", "-d", "--wait", "web", "client"]).ok();
    machine
        .orc(&["exec", "-T", "client", "demo", "cat", "/etc/hosts"])
        .exits(0)
        .never_says(&format!("{a}.{b}.{c}."));
    let get = |url: &str| machine.orc(&["exec", "-T", "client", "demo", "get", url]);
    get(&format!("http://{server}/"))
        .exits(0)
        .says("from outside");
    get("http://web/").exits(0);
    machine.leaves_nothing();
}

/// Returns whether networks can have this address.
fn is_private(address: &Ipv4Addr) -> bool {
    address.is_private()
}

/// A container sends DNS queries without end, most of them for unknown names: other containers get
/// answers, and the memory of the engine stays small.
#[test]
fn f34_a_flood_of_dns_queries_does_not_delay_others() {
    let machine = Machine::new("dns-flood");
    machine.compose(STACK);
    machine.orc(&["up", "-d", "--wait", "web", "client"]).ok();
    let web = machine.pids_of("demo serve")[0];
    let end = Instant::now() + Duration::from_secs(3);
    let asked = machine.inside(web, || {
        let socket = UdpSocket::bind("127.0.0.1:0").expect("a socket in the container's namespace");
        socket.set_nonblocking(true).expect("a socket");
        let mut asked = 0_u32;
        let mut answer = [0; 512];
        while Instant::now() < end {
            asked += 1;
            // The kernel may drop datagrams.
            let _ = socket.send_to(&query(asked), "127.0.0.11:53");
            while socket.recv(&mut answer).is_ok() {}
            if asked.is_multiple_of(1_000) {
                let found = machine.orc(&["exec", "-T", "client", "demo", "resolve", "web"]);
                assert_eq!(found.code, 0, "{found}");
            }
        }
        asked
    });
    assert!(asked > 1_000, "{asked} queries are not a flood");
    machine
        .orc(&["exec", "-T", "web", "demo", "resolve", "client"])
        .ok();
    let engine = machine.engine().expect("an engine");
    let rss = machine.shell(&format!("grep VmRSS /proc/{engine}/status | tr -dc 0-9"));
    let kib: u64 = rss.ok().parse().expect("a number of KiB");
    assert!(kib < 300_000, "queries are not kept in memory: {kib} KiB");
    machine.leaves_nothing();
}

/// Returns an `A` query for a unique name.
fn query(number: u32) -> Vec<u8> {
    let mut bytes = vec![0, 1, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in [format!("n{number}"), "no-such-name".to_owned()] {
        bytes.push(u8::try_from(label.len()).expect("a short label"));
        bytes.extend(label.bytes());
    }
    bytes.extend([0, 0, 1, 0, 1]);
    bytes
}
