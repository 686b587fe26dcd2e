//! Containers reach each other over different links between the nodes, and other machines cannot reach them.

use std::net::{Ipv4Addr, UdpSocket};

use crate::support::{Cluster, Machine, eventually};

const STACK: &str = "services:
  store:
    image: orc/demo
    command: [demo, store]
    deploy: {placement: {constraints: [node.hostname == n2]}}
  web:
    image: orc/demo
    command: [demo, serve]
    deploy: {placement: {constraints: [node.hostname == n1]}}
";

/// Sends a text that needs many full packets to a container on another node, and reads it.
fn exchanges(n1: &Machine) {
    let text = "x".repeat(100_000);
    let url = "http://store/kv/long";
    n1.orc(&["exec", "web", "demo", "put", url, &text]).ok();
    let read = n1.orc(&["exec", "web", "demo", "get", url]);
    assert_eq!(read.ok().len(), text.len());
}

#[test]
fn containers_use_the_second_address_and_small_packets() {
    let cluster = Cluster::machines("second-link", 2);
    cluster.add_links(1400);
    cluster.create(&["--advertise", "10.0.0.11", "--data-addr", "10.0.1.11"]);
    cluster.join(2, &["--data-addr", "10.0.1.12"]).ok();
    let n1 = cluster.on(1);
    n1.compose(STACK);
    n1.orc(&["up", "-d"]).ok();
    let before = received(n1, "eth1");
    exchanges(n1);
    let bytes = received(n1, "eth1") - before;
    assert!(bytes > 100_000, "{bytes} bytes came over the second link");
    cluster.leaves_nothing();
}

#[test]
fn all_nodes_use_the_ports_and_the_pool_of_the_cluster() {
    let cluster = Cluster::machines("other-ports", 2);
    let ports = ["--port", "5000", "--data-port", "5001"];
    cluster.create(&[&ports[..], &["--pool", "10.99.0.0/16"]].concat());
    let (n1, token) = (cluster.on(1), cluster.token());
    let join = ["join", "10.0.0.11:5000", "--token", &token, "--name", "n2"];
    cluster.on(2).orc(&join).exits(0).never_says("cannot reach");
    n1.compose(STACK);
    n1.orc(&["up", "-d"]).ok();
    exchanges(n1);
    n1.orc(&["network", "ls"]).exits(0).says("10.99.");
    cluster.leaves_nothing();
}

/// Returns the number of bytes that an interface of the machine has received.
fn received(machine: &Machine, interface: &str) -> u64 {
    let table = machine.shell("cat /proc/net/dev");
    let name = format!("{interface}:");
    let line = table
        .ok()
        .lines()
        .find(|line| line.trim().starts_with(&name));
    let bytes = line.and_then(|line| line.split_whitespace().nth(1)?.parse().ok());
    bytes.expect("the interface has counters")
}

/// Containers connect to the network of another stack, on their own node and on another: neither answers.
#[test]
fn f51_networks_are_separate_on_all_nodes() {
    let cluster = Cluster::new("separate-networks", 1);
    let n1 = cluster.on(1);
    n1.compose(STACK);
    n1.orc(&["up", "-d"]).ok();
    let store = n1.orc(&["exec", "web", "demo", "resolve", "store"]);
    let url = format!("http://{}/healthz", store.ok());
    n1.orc(&["exec", "web", "demo", "get", &url]).ok();
    n1.file(
        "spy.yaml",
        "name: other\nservices: {spy: {image: orc/demo, command: [demo, sleep], deploy: {mode: global}}}\n",
    );
    let spy = |args: &[&str]| n1.orc(&[&["-f", "spy.yaml"], args].concat());
    spy(&["up", "-d"]).ok();
    for index in ["1", "2"] {
        let get = ["exec", "--index", index, "spy", "demo", "get", &url];
        spy(&get).exits(1).says("cannot connect");
    }
    spy(&["down", "-t", "0"]).ok();
    cluster.leaves_nothing();
}

/// A container sends packets that look like those between nodes: they reach no other network.
#[test]
fn f51_containers_cannot_send_packets_into_the_overlay() {
    let cluster = Cluster::new("forged-packets", 1);
    let (n1, n2) = (cluster.on(1), cluster.on(2));
    n1.compose(STACK);
    n1.orc(&["up", "-d"]).ok();
    exchanges(n1);
    let device = n2
        .shell("grep -o 'o[0-9a-f]*x0' /proc/net/dev")
        .ok()
        .to_owned();
    let packet = [&[0x0c, 0, 0, 1, 0, 0, 0, 0][..], &ip_packet()].concat();
    let send = || {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).expect("a free port");
        // The firewall may report that it refused the packet.
        (0..5).for_each(|_| drop(socket.send_to(&packet, "10.0.0.12:4790")));
    };
    let before = received(n2, &device);
    // The node itself may send them, which shows that the packet is valid.
    n1.in_network(send);
    eventually("the packets arrive", || received(n2, &device) > before);
    // The nodes' own probes use the device too, and may fall into an attempt.
    eventually("the container's packets do not arrive", || {
        let before = received(n2, &device);
        n1.inside(n1.pids_of("demo serve")[0], send);
        // A request to the node comes later than the packets would.
        assert!(n1.get("10.0.0.12:9", "/").is_err(), "nothing listens there");
        received(n2, &device) == before
    });
    cluster.leaves_nothing();
}

/// Returns an empty IPv4 packet from 192.0.2.1 to 192.0.2.2.
fn ip_packet() -> [u8; 20] {
    let mut packet = [
        0x45, 0, 0, 20, 0, 0, 0, 0, 64, 17, 0, 0, 192, 0, 2, 1, 192, 0, 2, 2,
    ];
    let words = packet
        .chunks(2)
        .map(|word| u32::from(word[0]) << 8 | u32::from(word[1]));
    let sum: u32 = words.sum();
    let sum = !((sum & 0xffff) + (sum >> 16)) as u16;
    packet[10..12].copy_from_slice(&sum.to_be_bytes());
    packet
}

#[test]
#[ignore = "slow"]
fn a_blocked_udp_port_is_reported() {
    let cluster = Cluster::machines("blocked-port", 2);
    // Only the packets of containers use the second link.
    cluster.add_links(1500);
    cluster.cut_second(1);
    cluster.create(&["--advertise", "10.0.0.11", "--data-addr", "10.0.1.11"]);
    let join = cluster.join(2, &["--data-addr", "10.0.1.12"]);
    join.exits(0).says("n2 cannot reach n1 on UDP port 4791");
    cluster
        .on(1)
        .orc(&["cluster", "status"])
        .exits(0)
        .says("n1 cannot reach n2 on UDP port 4791");
    cluster.dissolves();
}
