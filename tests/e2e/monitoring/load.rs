//! Scaling and balancing on one machine.

use std::net::TcpStream;

use super::{running, set_page, share_of_first};
use crate::support::{GitServer, Machine, eventually};

const BY_CONNECTIONS: &str = "name: work
services:
  web:
    image: orc/demo
    command: [demo, tcp-echo, '80']
    ports: ['8080:80']
    deploy:
      x-autoscale: {min: 1, max: '${MAX:-5}', metric: connections, target: 4, shrink_after: 5s}
";

/// Three replicas that are balanced by the page of [`set_page`].
pub(super) const BALANCED: &str = "
services:
  web:
    image: orc/demo
    command: [demo, work, '80', '0']
    ports: ['8080:80']
    deploy:
      replicas: 3
      endpoint_mode: vip
      x-balance: {metric: {port: 81, path: /kv/page, name: queue}}
";

fn connect(machine: &Machine, count: usize) -> Vec<TcpStream> {
    machine.in_network(|| {
        (0..count)
            .map(|_| TcpStream::connect("127.0.0.1:8080").expect("the port is open"))
            .collect()
    })
}

#[test]
#[ignore = "slow"]
fn a_service_scales_by_its_connections() {
    let machine = Machine::new("scale-connections");
    machine.compose(BY_CONNECTIONS).run("up -d").ok();
    eventually("it listens", || {
        machine
            .run("exec -T web demo cat /proc/net/tcp6")
            .stdout
            .contains(":0050")
    });
    let connections = connect(&machine, 12);
    eventually("it has the numbers", || {
        machine
            .run("why")
            .stdout
            .contains("web has 3 replicas: connections is 4, the target 4")
    });
    machine
        .run("why web-2")
        .says("scaled")
        .says("3 replicas: connections is 4");
    let first = machine.container("web")["ID"].clone();
    machine.file(".env", "MAX=6").run("up -d").ok();
    assert_eq!(
        (running(&machine), &machine.container("web")["ID"]),
        (3, &first)
    );
    machine
        .run("scale web=7")
        .exits(1)
        .says("scales itself from 1 to 6 replicas");
    drop(connections);
    eventually("it shrinks", || running(&machine) == 1);
    assert_eq!(machine.run("history -q").ok(), "r2\nr1");
    machine.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn a_metric_is_read_behind_a_redirect() {
    let machine = Machine::new("scale-redirect");
    // This server redirects the name of a directory to that with a slash.
    let file = "services:
  web:
    build: box
    stop_signal: SIGKILL
    command: sh -c 'mkdir metrics; echo queue 9 >metrics/index.html; exec httpd -f'
    deploy: {x-autoscale: {max: 2, target: 1, metric: {port: 80, path: /metrics, name: queue}}}";
    machine.with_box().compose(file).run("up -d").ok();
    eventually("it grows", || running(&machine) == 2);
    machine.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn a_followed_stack_scales_and_a_commit_keeps_its_number() {
    let machine = Machine::new("scale-followed");
    let server = GitServer::local(&machine);
    server.push(BY_CONNECTIONS, "Start");
    machine
        .compose(BY_CONNECTIONS)
        .orc(&["git", "add", &server.url])
        .ok();
    eventually("it listens", || {
        machine
            .run("exec -T web demo cat /proc/net/tcp6")
            .stdout
            .contains(":0050")
    });
    let _connections = connect(&machine, 8);
    eventually("it grows", || running(&machine) == 2);
    server.push(
        &BY_CONNECTIONS
            .replace("5s", "1h")
            .replace("    ports", "    environment: {A: b}\n    ports"),
        "Change",
    );
    machine.run("git sync infra").ok();
    assert_eq!(running(&machine), 2);
    machine.run("git ls infra").says("healthy");
}

#[test]
#[ignore = "slow"]
fn a_replica_with_a_higher_value_gets_fewer_connections() {
    let machine = Machine::new("balance");
    machine.compose(BALANCED).run("up -d").ok();
    for (replica, page) in [(1, "queue 50"), (2, "queue 1"), (3, "queue 1")] {
        set_page(&machine, replica, page);
    }
    let share = || {
        share_of_first(&machine, || {
            machine.get("127.0.0.1:8080", "/").unwrap().body
        })
    };
    eventually("the first gets few, but some", || (1..5).contains(&share()));
    machine
        .run("why web-1")
        .says("% of new connections: queue is 50");
    set_page(&machine, 1, "queue NaN");
    eventually("it gets an equal share", || (30..37).contains(&share()));
    machine
        .run("why web-1")
        .says("gets an equal share")
        .says("`queue` is negative, or not a number");
    machine.leaves_nothing();
}

#[test]
fn a_mistake_in_a_rule_is_shown_with_its_line() {
    let machine = Machine::new("scale-mistakes");
    for (from, to, expect) in [
        (
            "target: 4",
            "target: 4%",
            "`deploy.x-autoscale.target` must be a number above 0",
        ),
        (
            "metric: connections",
            "metric: {port: 80}",
            "`deploy.x-autoscale.metric.name` is missing",
        ),
        (
            "min: 1",
            "least: 1",
            "`deploy.x-autoscale.least` is unknown",
        ),
    ] {
        machine
            .compose(&BY_CONNECTIONS.replace(from, to))
            .run("up -d")
            .exits(1)
            .says(expect)
            .says("compose.yaml:8:");
    }
    let named = BY_CONNECTIONS.replace("    ports", "    container_name: one\n    ports");
    machine
        .compose(&named)
        .run("up -d")
        .exits(1)
        .says("asks for 5 replicas that would all be named `one`");
}
