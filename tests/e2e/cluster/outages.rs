//! A node is out of reach for a short time.

use crate::support::{Cluster, eventually};

/// The replica is healthy only on `n2`, so its replacement never becomes ready.
const STACK: &str = "services:
  web:
    image: orc/demo
    command: demo serve
    ports: ['8080:80']
    volumes: ['/run/state:/state:ro']
    stop_grace_period: 0s
    healthcheck: {test: [CMD, demo, cat, /state/ready], start_period: 1h, start_interval: 100ms}
";

#[test]
#[ignore = "slow"]
fn a_node_that_returns_keeps_its_replica_and_is_reported_if_it_flaps() {
    let cluster = Cluster::new("short-outages", 1);
    let (n1, n2) = (cluster.on(1), cluster.on(2));
    assert_eq!(cluster.status(1)["NodeTimeoutSeconds"], 10);
    for refused in ["1s", "4m"] {
        n1.orc(&["cluster", "set", "--node-timeout", refused])
            .exits(1)
            .says("between 2s and 180s");
    }
    n1.run("cluster set --node-timeout 2s").ok();
    assert_eq!(cluster.status(1)["NodeTimeoutSeconds"], 2);

    n1.shell("mkdir /run/state").ok();
    n2.shell("mkdir /run/state && touch /run/state/ready").ok();
    n1.run("node cordon n1").ok();
    n1.compose(STACK).run("up -d --wait").ok();
    n1.run("node activate n1").ok();
    let original = n2.pids_of("demo serve");
    for _ in 0..3 {
        cluster.cut(2);
        eventually("the replacement runs", || {
            !n1.pids_of("demo serve").is_empty()
        });
        cluster.heal(2);
        eventually("the replacement is given up", || {
            n1.ps().len() == 1 && n1.pids_of("demo serve").is_empty()
        });
        n1.answers("127.0.0.1:8080");
        assert_eq!(n2.pids_of("demo serve"), original);
    }

    let status = n1.run("status");
    let (_, hint) = status.ok().split_once("with `orc ").expect("a hint");
    n1.run(hint.split('`').next().expect("a command")).ok();
    n1.run("status").never_says("was down");
    cluster.leaves_nothing();
}
