//! Scaling, balancing, metrics, notifications and the dashboard on several nodes.

use super::load::BALANCED;
use super::{running, set_page, share_of_first};
use crate::support::{
    Browser, Cluster, Dashboard, Load, Receiver, alone, eventually, eventually_some,
};

#[test]
#[ignore = "slow: runs alone, because it limits a time"]
fn the_example_follows_its_load_although_the_leader_is_killed() {
    let cluster = Cluster::with_managers("autoscale", 3, 0);
    let leader = cluster.leader(1);
    let other = cluster.on(leader % 3 + 1);
    // A replica without an engine reports no load, so that the number could look right too early.
    other.run(&format!("node cordon n{leader}")).ok();
    other
        .compose(include_str!(
            "../../../examples/stacks/autoscale/compose.yaml"
        ))
        .run("up -d --wait")
        .ok();
    assert_eq!(running(other), 2);
    // The service would shrink between the two loads, while the second one waits for its turn.
    let _alone = alone();
    let load = Load::start(other, &format!("10.0.0.1{leader}:8080"));
    eventually("it grows", || running(other) > 2);
    cluster.on(leader).kill_engine();
    eventually_some("the new leader finds that the number fits the load", || {
        let text = other.run("why").stdout;
        let (replicas, rest) = text
            .split_once("web has ")?
            .1
            .split_once(" replicas: cpu is ")?;
        let cpu: u32 = rest.split_once(" %, the target 12 %")?.0.parse().ok()?;
        // 200 requests of 2 ms in each second need 40 % of a processor. A tenth above the target adds no replica.
        (replicas.parse::<usize>().ok()? >= 4 && cpu <= 13).then_some(())
    });
    cluster.on(leader).run("ls").ok();
    assert_eq!(load.failures().len(), 0);
    // Requests continue while replicas are removed, but cost little.
    let load = Load::of_path(other, &format!("10.0.0.1{leader}:8080"), "/metrics");
    // The first step can still count a part of the old load, and each step takes 15 s.
    let most = running(other);
    eventually("it shrinks", || running(other) < most.max(3));
    eventually("it reaches the minimum", || running(other) == 2);
    assert_eq!(load.failures().len(), 0);
    assert_eq!(other.run("history -q").ok(), "r1");
}

#[test]
#[ignore = "slow"]
fn weights_hold_on_all_nodes_until_they_are_stale() {
    let cluster = Cluster::new("balance-nodes", 3);
    let manager = cluster.on(1);
    let client = "  client: {image: orc/demo, command: demo sleep, deploy: {mode: global}}";
    manager
        .compose(&format!("{BALANCED}{client}"))
        .run("up -d")
        .ok();
    for (replica, page) in [(1, "queue 50"), (2, "queue 1"), (3, "queue 1")] {
        set_page(manager, replica, page);
    }
    let vip = manager
        .run("exec -T client demo resolve web")
        .ok()
        .split_whitespace()
        .last()
        .unwrap()
        .to_owned();
    for node in 1..=4 {
        let machine = cluster.on(node);
        let published = || {
            manager
                .get(&format!("10.0.0.1{node}:8080"), "/")
                .unwrap()
                .body
        };
        eventually("the port prefers the others", || {
            (1..5).contains(&share_of_first(manager, published))
        });
        let inside = || {
            machine.inside(machine.pids_of("demo sleep")[0], || {
                crate::support::get(format!("{vip}:80").parse().unwrap(), "/")
                    .unwrap()
                    .body
            })
        };
        eventually("so does the virtual address", || {
            (1..5).contains(&share_of_first(manager, inside))
        });
    }
    let name = manager
        .run("exec -T --index 1 web demo cat /etc/hostname")
        .ok()
        .to_owned();
    manager.kill_engine();
    let is_first = |_: &usize| {
        manager
            .get("10.0.0.12:8080", "/")
            .unwrap()
            .body
            .contains(&name)
    };
    // The choice is random. With its weight the first would get 5, and as one of two replicas 150.
    eventually("the shares are equal without a leader", || {
        (90..=110).contains(&(0..300).filter(is_first).count())
    });
}

#[test]
#[ignore = "slow"]
fn a_lost_leader_shows_in_metrics_and_causes_one_message() {
    let cluster = Cluster::with_managers("notify-node", 3, 1);
    let leader = cluster.leader(1);
    let (other, worker) = (cluster.on(leader % 3 + 1), cluster.on(4));
    let receiver = Receiver::new(worker.listen("10.0.0.14:7000"), 0);
    other.run("notify add http://10.0.0.14:7000/").ok();
    for machine in [other, worker] {
        machine
            .run("engine metrics 10.9.9.9:1")
            .exits(1)
            .says("cannot listen on 10.9.9.9:1");
        assert_eq!(
            machine.run("engine metrics 127.0.0.1:9323").ok(),
            "http://127.0.0.1:9323/metrics"
        );
    }
    other
        .compose("services: {web: {image: orc/demo, command: demo sleep, deploy: {mode: global}}}")
        .run("up -d")
        .ok();
    let has = |machine: &crate::support::Machine, line: &str| {
        eventually(line, || {
            machine
                .get("127.0.0.1:9323", "/metrics")
                .is_ok_and(|page| page.body.contains(line))
        });
    };
    has(worker, "orc_container_ready{stack=\"work\",service=\"web\"");
    has(worker, "orc_certificate_expiry_timestamp_seconds ");
    has(
        other,
        "orc_service_replicas_ready{stack=\"work\",service=\"web\"} 4",
    );
    // Otherwise its `quorum_lost` arrives if the link returns during an attempt to deliver that.
    let block = "ip rule add to 10.0.0.14 ipproto tcp dport 7000 prohibit";
    cluster.on(leader).shell(block).ok();
    cluster.cut(leader);
    receiver.gets(&[&format!("node_lost n{leader}")]);
    has(
        other,
        &format!("orc_node_ready{{node=\"n{leader}\",role=\"manager\"}} 0"),
    );
    has(other, "orc_raft_has_leader 1");
    cluster.heal(leader);
    receiver.gets(&[&format!("node_back n{leader}")]);
}

#[test]
#[ignore = "slow"]
fn the_dashboard_shows_nodes_and_drains_one() {
    let cluster = Cluster::new("dashboard-nodes", 2);
    let manager = cluster.on(1);
    manager
        .compose("services: {web: {image: orc/demo, command: demo sleep, deploy: {replicas: 3}}}")
        .run("up -d")
        .ok();
    cluster
        .on(2)
        .run("ui")
        .exits(1)
        .says("this node is a worker");
    let (dashboard, browser) = (Dashboard::start(manager, &["ui"]), Browser::start(manager));
    browser.open(&dashboard.link);
    browser.shows("#nodes", "n1 ready leader 1");
    eventually("all nodes have plots", || {
        browser.eval("document.querySelectorAll('#nodes polyline').length") == 6
    });
    browser.click(".tabs a[href$=nodes]");
    browser.shows("[data-node=n1] .loss", "no quorum");
    browser.shows("[data-node=n3] .disk", "free of");
    browser.click(".tabs a");
    browser.perform("Drain n2", "n2 is drained");
    browser.shows("#nodes", "n2 ready, drained worker 0");
    browser.perform("Activate n2", "n2 accepts new tasks again");
    cluster.cut(3);
    browser.shows("#problems", "n3 has not responded");
    browser.has_no_errors();
}
