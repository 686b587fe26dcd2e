//! Private networks that come and go, routers that translate addresses, and handshakes that a node takes for replays.

use super::has_no_problem;
use crate::support::{Cluster, eventually};

const SHOP: &str = "name: shop
services:
  web: {image: orc/demo, command: demo serve, ports: ['8080:80'], deploy: {placement: {constraints: [node.hostname == n2]}}}";

#[test]
#[ignore = "slow"]
fn a_node_waits_for_its_private_network() {
    skip::unless_installed(&["ip"]);
    let cluster = Cluster::machines("private-network", 2);
    cluster.add_links(1500);
    let (n1, n2) = (cluster.on(1), cluster.on(2));
    n2.shell("ip route replace default via 10.0.0.11").ok();
    cluster.create(&["--advertise", "10.0.1.11"]);
    n2.run(&format!(
        "join 10.0.1.11 --token {} --name n2",
        cluster.token()
    ))
    .ok();
    n1.compose(SHOP).run("up -d").ok();
    for is_boot in [false, true] {
        if is_boot {
            n2.kill_engine();
        }
        n2.shell(": > \"$ORC_DATA_DIR/engine.log\" && ip address flush dev eth1")
            .ok();
        eventually("the node says what it waits for", || {
            n2.run("ls");
            n2.run("engine logs")
                .stdout
                .contains("it is waiting for the address 10.0.1.12 to return on eth1")
        });
        n2.shell("ip address add 10.0.1.12/24 dev eth1").ok();
        n1.answers("10.0.1.11:8080");
        has_no_problem(&cluster);
        n1.run("node ls").says("10.0.1.12").never_says("10.0.0.12");
    }
    cluster.leaves_nothing();
}

#[test]
fn servers_behind_a_translating_router_form_an_encrypted_cluster() {
    skip::unless_installed(&["ip", "nft"]);
    let cluster = Cluster::machines("translated", 3);
    let (n1, n2, router) = (cluster.on(1), cluster.on(2), cluster.on(3));
    router
        .shell(
            "echo 1 >/proc/sys/net/ipv4/ip_forward && nft 'add table cloud
             add chain cloud in { type nat hook prerouting priority dstnat; }
             add chain cloud out { type nat hook postrouting priority srcnat; }'",
        )
        .ok();
    for (machine, n) in [(n1, 1), (n2, 2)] {
        let (own, public) = (format!("10.0.2{n}.2"), format!("203.0.113.{n}"));
        let rules = format!(
            "add rule cloud in ip daddr {public} dnat {own}; add rule cloud out ip saddr {own} snat {public}"
        );
        router
            .shell(&format!(
                "ip address add 10.0.2{n}.1/24 dev eth0 && nft '{rules}'"
            ))
            .ok();
        let readdress = format!(
            "ip address flush dev eth0 && ip address add {own}/24 dev eth0 && ip route add default via 10.0.2{n}.1"
        );
        machine.shell(&readdress).ok();
    }
    n1.run("cluster init --advertise 10.0.21.3")
        .exits(1)
        .says("does not have the address 10.0.21.3");
    cluster.create(&["--advertise", "203.0.113.1"]);
    n2.run(&format!(
        "join 203.0.113.1 --token {} --name n2 --advertise 203.0.113.2",
        cluster.token()
    ))
    .exits(0)
    .says("a router must forward it");
    n1.compose(SHOP).run("up -d").ok();
    router.answers("10.0.21.2:8080");
    n2.run("engine restart").ok();
    has_no_problem(&cluster);
    router.answers("10.0.21.2:8080");
    n1.run("down").ok();
    n2.run("leave").ok();
    router.shell("nft delete table cloud").ok();
    cluster.dissolves();
}

/// After the clock of a node was set back, the others ignore its handshakes. A filter does the same here.
#[test]
#[ignore = "slow"]
fn encrypted_traffic_returns_although_one_side_cannot_begin_a_handshake() {
    skip::unless_installed(&["nft"]);
    let mut cluster = Cluster::machines("replayed-handshakes", 2);
    cluster.create(&[]);
    cluster.join(2, &[]).ok();
    let n1 = cluster.on(1);
    n1.compose(&SHOP.replace("n2", "n1")).run("up -d").ok();
    cluster.on(2).answers("10.0.0.12:8080");
    n1.drop_packets("input", "udp dport 4791 @th,64,8 1");
    cluster.power_off(2);
    cluster.plug_in(2);
    cluster.on(2).run("ls");
    cluster.on(2).answers("10.0.0.12:8080");
    cluster.on(1).accept_packets();
    cluster.leaves_nothing();
}
