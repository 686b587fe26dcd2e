//! Closed firewalls and full disks show in the status, in `why`, in metrics and in notifications, until they end.

use super::{has_no_problem, has_problem, nodes_of};
use crate::support::{Cluster, Receiver, eventually};

const SHOP: &str = "name: shop
services: {web: {image: orc/demo, command: demo serve, ports: ['8080:80'], deploy: {replicas: 2}}}";

fn receiver(cluster: &Cluster) -> Receiver {
    let receiver = Receiver::new(cluster.on(1).listen("127.0.0.1:7000"), 0);
    cluster.on(1).run("notify add http://127.0.0.1:7000/").ok();
    receiver
}

#[test]
#[ignore = "slow"]
fn a_manager_behind_a_closed_firewall_is_a_problem() {
    skip::unless_installed(&["nft"]);
    let cluster = Cluster::with_managers("closed-manager", 3, 0);
    let leader = cluster.leader(1);
    let closed = leader % 3 + 1;
    cluster
        .on(closed)
        .drop_packets("input", "iif != lo tcp dport 4790");
    let on_leader = |line: &str| cluster.on(leader).run(line).stdout;
    eventually("the manager is suspect", || {
        on_leader("node ls").contains("suspect")
    });
    eventually("the status names the port", || {
        on_leader("status").contains("open TCP port 4790")
    });
    cluster.on(closed).accept_packets();
    has_no_problem(&cluster);
}

#[test]
#[ignore = "slow"]
fn a_node_behind_a_closed_firewall_is_named_and_gets_no_connections() {
    skip::unless_installed(&["nft"]);
    let cluster = Cluster::new("closed-firewall", 1);
    let (n1, n2) = (cluster.on(1), cluster.on(2));
    n1.compose(SHOP).run("up -d --wait").ok();
    n2.drop_packets("input", "udp dport 4791");
    let receiver = receiver(&cluster);
    let text = "n1 cannot reach n2 on UDP port 4791";
    n1.run("why").says(text).never_says("everything is running");
    assert!(receiver.gets(&["node_unreachable n1,n2"]).contains(text));
    eventually("all requests go to the other replica", || {
        (0..10).all(|_| n1.get("10.0.0.11:8080", "/").is_ok())
    });
    n2.drop_packets("input", "tcp dport 4790 tcp flags syn");
    n1.run("cluster status")
        .says("n2 sends heartbeats, but n1 cannot reach it; open TCP port 4790");

    n2.accept_packets();
    has_no_problem(&cluster);
    let mut answers = std::collections::BTreeSet::new();
    eventually("both replicas answer again", || {
        answers.extend(
            n1.get("10.0.0.11:8080", "/")
                .map(|answer| answer.body.lines().next().map(str::to_owned)),
        );
        answers.len() == 2
    });
    cluster.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn a_nearly_full_node_gets_no_new_tasks_until_it_has_room() {
    let cluster = Cluster::machines("full-worker", 2);
    let (n1, n2) = (cluster.on(1), cluster.on(2));
    crate::survive::disk::mount_disk(n2, 700, "");
    cluster.create_with_managers(1, 1);
    let receiver = receiver(&cluster);
    n1.run("engine metrics 127.0.0.1:9323").ok();
    let has_metric = |line: &str| {
        eventually(line, || {
            n1.get("127.0.0.1:9323", "/metrics")
                .is_ok_and(|page| page.body.contains(line))
        });
    };
    has_metric("orc_node_disk_free_bytes ");
    super::random::fill_disk(n2, 10);
    has_problem(&cluster, "n2 has a nearly full disk");
    receiver.gets(&["disk_low n2"]);
    has_metric("orc_node_disk_low{node=\"n2\"} 1");
    let disks = n1.run("df --format json").json();
    assert_eq!(
        Vec::from_iter(disks.iter().map(|disk| &disk["NearlyFull"])),
        [false, true]
    );
    n1.compose(SHOP).run("up -d --wait").ok();
    assert_eq!(nodes_of(&cluster, 1, "web"), ["n1", "n1"]);

    super::random::free_disk(n2);
    has_no_problem(&cluster);
    receiver.gets(&["disk_ok n2"]);
    n1.run("scale web=3").ok();
    assert_eq!(nodes_of(&cluster, 1, "web"), ["n1", "n1", "n2"]);
    n1.run("scale web=2").ok();
    eventually("the remaining replicas are spread", || {
        nodes_of(&cluster, 1, "web") == ["n1", "n2"]
    });
    let usage = n1.run("df --node n2 --format {{.ImageBytes}}");
    assert!(usage.ok().parse::<u64>().is_ok_and(|bytes| bytes > 0));
}

#[test]
#[ignore = "slow"]
fn a_rollback_gives_up_while_a_dependency_is_on_a_lost_node() {
    let mut cluster = Cluster::new("lost-dependency", 1);
    let db = "volumes: ['data:/data'], deploy: {placement: {constraints: [node.hostname == n2]}}";
    for version in 1..=2 {
        let web = format!("depends_on: [db], labels: [v={version}]");
        let file = crate::data::stack(&[("db", db), ("web", &web)]);
        cluster.on(1).compose(&file).run("up -d --wait").ok();
    }
    cluster.power_off(2);
    eventually("the node is down", || {
        cluster.on(1).run("node ls").stdout.contains("down")
    });
    let n1 = cluster.on(1);
    n1.run("cluster status").never_says("all services continue");
    n1.run("why db")
        .says("to start empty")
        .never_says("for recovery options");
    n1.run("rollback").exits(1).says("down");
}

#[test]
#[ignore = "slow"]
fn an_attached_up_ends_while_a_dependency_is_on_a_lost_node() {
    let mut cluster = Cluster::new("lost-attached", 1);
    let db = "volumes: ['data:/data'], deploy: {placement: {constraints: [node.hostname == n2]}}";
    let web = "depends_on: [db], deploy: {placement: {constraints: [node.hostname == n1]}}";
    let n1 = cluster.on(1);
    n1.compose(&crate::data::stack(&[("db", db), ("web", web)]));
    n1.run("up -d --wait").ok();
    let orc = n1.orc_path();
    n1.shell(&format!("exec >out 2>&1; {orc} up web &")).ok();
    eventually("`up` has attached", || {
        n1.shell("cat out").stdout.matches("unchanged").count() >= 2
    });
    cluster.power_off(2);
    let n1 = cluster.on(1);
    eventually("the node is down", || {
        n1.run("node ls").stdout.contains("down")
    });
    n1.run("stop web");
    eventually("`up` ends", || n1.pids_of("up web").is_empty());
}

#[test]
#[ignore = "slow"]
fn a_followed_stack_names_its_lost_node_also_during_an_election() {
    let cluster = Cluster::with_managers("lost-followed", 3, 0);
    let file = |version: u32| {
        let db =
            "volumes: ['data:/data'], deploy: {placement: {constraints: [node.hostname == n1]}}";
        let db =
            format!("db: {{image: orc/demo, command: demo sleep, labels: [v={version}], {db}}}");
        format!(
            "name: shop\nservices: {{{db}, job: {{image: orc/demo, command: demo sleep 4711}}}}\nvolumes: {{data: }}"
        )
    };
    let n2 = cluster.on(2);
    let server = crate::support::GitServer::new(n2, "10.0.0.12:3000");
    server.push(&file(1), "Start");
    n2.run(&format!("git add --insecure {} --interval 1h", server.url))
        .ok();
    for node in 1..=3 {
        cluster
            .on(node)
            .pids_of("demo sleep 4711")
            .into_iter()
            .for_each(|pid| cluster.on(node).kill(pid, "KILL"));
    }
    eventually("the job has failed", || {
        n2.run("-p shop why job")
            .stdout
            .contains("run `orc git sync infra` to retry")
    });
    server.push(&file(2), "Change the database");

    // n1 leads.
    cluster.cut(1);
    let waits = "`db` waits for its data on node n1, which is down";
    n2.run("git sync").exits(1).says(waits);
    n2.run("git ls infra").exits(0).says(waits);
    cluster
        .on(1)
        .run("git ls")
        .exits(0)
        .says("this information is at least");
    let why = n2.run("-p shop why db");
    assert_eq!(why.ok().matches(" placed ").count(), 1, "{why}");
}

#[test]
#[ignore = "slow"]
fn a_node_starts_although_another_program_has_taken_its_ports() {
    let mut cluster = Cluster::new("taken-ports", 1);
    // A slow reboot counts as a loss, and other replicas would then move away.
    let global = SHOP.replace("replicas: 2", "mode: global");
    cluster.on(1).compose(&global).run("up -d --wait").ok();
    cluster.power_off(2);
    cluster.plug_in(2);
    let (n1, n2) = (cluster.on(1), cluster.on(2));
    let taken = (
        n2.listen("0.0.0.0:4790"),
        [4790, 4791].map(|port| n2.datagrams(&format!("0.0.0.0:{port}"))),
    );
    n2.run("ls").ok();
    eventually("its replica runs", || !n2.pids_of("demo serve").is_empty());
    eventually("the status names the node", || {
        n1.run("cluster status")
            .to_string()
            .contains("n1 cannot reach")
    });
    n2.run("engine logs").says("0.0.0.0:4790").says("in use");

    drop(taken);
    has_no_problem(&cluster);
    let mut answers = std::collections::BTreeSet::new();
    eventually("both replicas answer again", || {
        let answer = n1.get("10.0.0.11:8080", "/");
        answers.extend(answer.map(|answer| answer.body.lines().next().map(str::to_owned)));
        answers.len() == 2
    });
    cluster.leaves_nothing();
}
