//! Routes on several nodes, while those change and fail.

use super::clients::{Grpcurl, WebSocket, Wrk};
use super::{ECHO, WEB, certify, curl, expect, needs_websockets, set_hosts};
use crate::support::{Cluster, Machine, alone, eventually};

const HOSTS: &str = "10.0.0.11 n1.shop.test
10.0.0.12 n2.shop.test chat.shop.test
10.0.0.13 n3.shop.test api.shop.test";

/// Returns a cluster with three managers, a machine outside of it, and a certificate for all names in `site.pem`.
pub(super) fn site(name: &str) -> (Cluster, Machine) {
    let mut cluster = Cluster::machines(name, 4);
    let outside = cluster.take_last();
    needs_websockets(&outside);
    set_hosts(&outside, HOSTS);
    certify(&outside, "site", "DNS:*.shop.test");
    cluster.create_with_managers(3, 0);
    let pem = outside.work().join("site.pem");
    cluster
        .on(1)
        .run(&format!("secret create site {}", pem.display()))
        .ok();
    (cluster, outside)
}

fn shop(version: u32, order: &str) -> String {
    format!("name: shop
x-rolling: &rolling {{replicas: 3, update_config: {{order: {order}, monitor: 1ms}}}}
services:
  web: {WEB}
    environment: {{VERSION: {version}}}
    deploy: *rolling
    x-routes: [{{host: '*.shop.test', certificate: site, headers: {{response: {{Version: {version}}}}}}}]
  api:
    image: orc/demo
    command: demo health 9000
    environment: {{VERSION: {version}}}
    deploy: *rolling
    x-routes: [{{host: api.shop.test, port: 9000, protocol: h2c, certificate: site}}]
  chat: {ECHO}
    networks: [secret]
    deploy: {{placement: {{constraints: [node.hostname==n1]}}}}
    x-routes: [{{host: chat.shop.test, certificate: site}}]
networks: {{secret: {{driver_opts: {{encrypted: ''}}}}}}
secrets: {{site: {{external: true}}}}")
}

#[test]
#[ignore = "downloads grpcurl"]
fn no_request_fails_during_updates_a_drain_restarts_and_a_change_of_leader() {
    let (cluster, outside) = site("routes-events");
    let n1 = cluster.on(1);
    n1.compose(&shop(1, "start-first"))
        .run("up -d --wait")
        .exits(0)
        .never_says("warning");
    expect(
        &outside,
        "--cacert site.crt https://chat.shop.test",
        &["x-forwarded-for: 10.0.0.14"],
    );
    let _alone = alone();
    let loads = [1, 2, 3].map(|node| Wrk::start(&outside, &format!("https://n{node}.shop.test/")));
    let calls = Grpcurl::start(&outside, "api.shop.test:443", "site.crt");
    let mut socket = WebSocket::open(&outside, "wss://chat.shop.test/", "site.crt");
    for (version, order) in [(2, "start-first"), (3, "stop-first")] {
        n1.compose(&shop(version, order)).run("up -d --wait").ok();
        expect(
            &outside,
            "--cacert site.crt https://n3.shop.test",
            &[&format!("version: {version}")],
        );
        socket.survives(order);
    }
    for line in [
        "scale web=5",
        "scale web=2 api=2",
        "node drain n3",
        "node activate n3",
    ] {
        n1.run(line).ok();
        socket.survives(line);
    }
    cluster.on(2).run("engine restart").ok();
    socket.survives("a restart of its engine");
    let leader = cluster.leader(1);
    let other = cluster.on(leader % 3 + 1);
    cluster.on(leader).kill_engine();
    eventually("another manager leads", || {
        other.run("-p shop scale web=3").code == 0
    });
    cluster.on(leader).run("ls");
    cluster.becomes_healthy(1, 3);
    socket.survives("a change of leader");
    drop(socket);

    // An upgrade replaces the proxies in the same way.
    let proxies = || [1, 2, 3].map(|node| cluster.on(node).pids_of("demo proxy"));
    let before = proxies();
    n1.run("route set --constraint node.platform.os==linux")
        .ok();
    eventually("each node has a new proxy", || {
        proxies()
            .iter()
            .zip(&before)
            .all(|(now, before)| now.len() == 1 && !before.contains(&now[0]))
    });
    loads.into_iter().for_each(Wrk::has_no_failures);
    calls.has_no_failures();
    cluster.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn a_worker_serves_after_a_reboot_without_a_manager_and_others_get_no_key() {
    let mut cluster = Cluster::new("routes-reboot", 2);
    let n1 = cluster.on(1);
    certify(n1, "site", "DNS:shop.test");
    n1.run("route set --constraint node.hostname!=n3").ok();
    n1.compose(&format!(
        "services:
  web: {WEB}
    deploy: {{placement: {{constraints: [node.hostname==n2]}}}}
    x-routes: [{{host: shop.test, certificate: site}}]
secrets: {{site: {{file: site.pem}}}}"
    ));
    n1.run("up -d --wait").exits(0).never_says("warning");
    let ask = |node: usize| format!("-k --resolve shop.test:443:10.0.0.1{node} https://shop.test");
    for node in 1..=3 {
        expect(n1, &ask(node), &["hello from"]);
        let keys = cluster
            .on(node)
            .shell("find \"$ORC_DATA_DIR/routes\" -perm 600 | xargs -r grep -l 'PRIVATE KEY'");
        assert_eq!(keys.stdout.lines().count(), usize::from(node != 3));
    }
    n1.run("cluster status")
        .never_says("all routes become unavailable");
    n1.run("route set --constraint node.hostname==n2").ok();
    eventually("the status names the only proxy", || {
        n1.run("cluster status")
            .stdout
            .contains("all routes become unavailable")
    });
    cluster.on(2).run("engine stop").ok();
    cluster.cut(1);
    cluster.power_off(2);
    cluster.plug_in(2);
    cluster.on(2).run("ls");
    eventually("the worker serves", || {
        curl(cluster.on(3), &ask(2)).contains("hello from")
    });
}

#[test]
fn a_machine_brings_its_routes_into_a_cluster_only_as_a_manager() {
    let cluster = Cluster::machines("routes-join", 2);
    cluster.create(&[]);
    let (n1, n2) = (cluster.on(1), cluster.on(2));
    n2.compose(&format!(
        "services:\n  web: {WEB}\n    x-routes: [shop.localhost]"
    ))
    .run("up -d --wait")
    .ok();
    cluster
        .join(2, &[])
        .exits(1)
        .says("only a manager can bring the route `shop.localhost`");
    let token = n1.run("cluster token manager -q");
    n2.run(&format!("join 10.0.0.11 --name n2 --token {}", token.ok()))
        .ok();
    for machine in [n1, n2] {
        eventually("each node serves it", || {
            curl(machine, "shop.localhost").contains("hello from")
        });
        eventually("each has one proxy", || {
            machine.pids_of("demo proxy").len() == 1
        });
    }
}
