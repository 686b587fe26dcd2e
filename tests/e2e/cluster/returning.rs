//! Machines that return with another disk or address, and clusters whose machines are all replaced.

use crate::support::{Cluster, eventually};

fn reboot_with(cluster: &mut Cluster, node: usize, script: &str) {
    cluster.cut(node);
    cluster.power_off(node);
    cluster.on(node).shell(script).ok();
    cluster.plug_in(node);
    cluster.on(node).run("ls");
}

const TAKE_SNAPSHOT: &str = "cp -a \"$ORC_DATA_DIR/manager\" snapshot";
const RESTORE_SNAPSHOT: &str =
    "rm -r \"$ORC_DATA_DIR/manager\" && mv snapshot \"$ORC_DATA_DIR/manager\"";

/// A manager is restored from an old disk snapshot: it does not vote with its old log, and fetches the state again.
#[test]
#[ignore = "slow"]
fn a_manager_from_an_old_snapshot_catches_up() {
    let mut cluster = Cluster::with_managers("old-follower", 3, 0);
    cluster.on(1).run("cluster set --election 5s").ok();
    let mut day = 0;
    // Only the leader to which the manager has confirmed the entries can tell. After an election, the manager catches up
    // like any other, and the scenario tries again.
    eventually("the manager notices its loss", || {
        day += 1;
        let follower = cluster.leader(1) % 3 + 1;
        reboot_with(&mut cluster, follower, TAKE_SNAPSHOT);
        cluster.becomes_healthy(follower, 3);
        let change = format!("node set n1 --label day={day}");
        cluster.on(follower).run(&change).ok();
        cluster.on(follower).run("node ls").ok();
        reboot_with(&mut cluster, follower, RESTORE_SNAPSHOT);
        eventually("it has the change again", || {
            let nodes = cluster.on(follower).run("node ls");
            nodes.stdout.contains(&format!("day={day}"))
        });
        cluster.becomes_healthy(follower, 3);
        let log = cluster.on(follower).run("engine logs");
        log.never_says("panic");
        log.stdout.contains("has lost part of its log")
    });
}

#[test]
#[ignore = "slow"]
fn the_only_voter_stops_if_its_standby_has_a_newer_state() {
    let mut cluster = Cluster::with_managers("old-voter", 2, 0);
    reboot_with(&mut cluster, 1, TAKE_SNAPSHOT);
    cluster.becomes_healthy(1, 1);
    let web = "image: orc/demo, command: [demo, sleep], deploy: {placement: {constraints: [node.hostname == n2]}}";
    cluster
        .on(2)
        .compose(&format!("name: shop\nservices:\n  web: {{{web}}}\n"));
    cluster.on(2).run("up -d --wait").ok();
    let before = cluster.pids([2]);
    reboot_with(&mut cluster, 1, RESTORE_SNAPSHOT);
    for node in [1, 2] {
        eventually("the status names the old manager", || {
            let problems = cluster.status(node)["Problems"].to_string();
            problems.contains("n1 has an older state than its standby")
        });
    }
    cluster
        .on(1)
        .run("node set n1 --label a=b")
        .exits(1)
        .says("this manager has an older state");
    cluster.on(2).run("cluster recover --force").ok();
    eventually("the old manager joins", || {
        cluster.on(1).run("join 10.0.0.12").code == 0
    });
    cluster.becomes_healthy(2, 1);
    cluster.on(2).run("ps --format {{.State}}").says("running");
    assert_eq!(cluster.pids([2]), before);
    cluster.on(2).run("down").ok();
}

#[test]
#[ignore = "slow"]
fn workers_keep_their_containers_if_the_only_manager_is_reset() {
    let mut cluster = Cluster::machines("old-manager", 3);
    cluster.create(&[]);
    cluster.join(2, &[]).ok();
    reboot_with(&mut cluster, 1, TAKE_SNAPSHOT);
    // The snapshot does not even know this node.
    cluster.join(3, &[]).ok();
    let web = "image: orc/demo, command: [demo, sleep], deploy: {mode: global, placement: {constraints: [node.role == worker]}}";
    cluster
        .on(1)
        .compose(&format!("name: shop\nservices:\n  web: {{{web}}}\n"));
    cluster.on(1).run("up -d --wait").ok();
    let running = |cluster: &Cluster| [2, 3].map(|node| cluster.on(node).pids_of("demo sleep"));
    let before = running(&cluster);
    assert!(before.iter().all(|pids| pids.len() == 1));
    cluster.on(2).run("engine restart").ok();

    reboot_with(&mut cluster, 1, RESTORE_SNAPSHOT);
    eventually("the worker counts as down because of the reset", || {
        assert_eq!(running(&cluster), before);
        let status = cluster.on(1).run("cluster status").stdout;
        let problems = cluster.status(1)["Problems"].to_string();
        status
            .lines()
            .any(|line| line.starts_with("n2 ") && line.contains(" down"))
            && problems.contains("n2 has seen changes that the managers lack")
    });
    cluster
        .on(1)
        .run("cluster recover --force")
        .exits(0)
        .says("with a state that lacks changes that other nodes have seen");
    eventually("the workers follow the old state", || {
        running(&cluster).iter().all(Vec::is_empty)
    });
    cluster.becomes_healthy(1, 1);
}

#[test]
#[ignore = "slow"]
fn a_manager_keeps_its_state_if_the_leader_is_reset_to_before_its_promotion() {
    let mut cluster = Cluster::new("forgotten-manager", 1);
    reboot_with(&mut cluster, 1, TAKE_SNAPSHOT);
    cluster.becomes_healthy(1, 1);
    cluster.on(1).run("node promote n2").ok();
    cluster.on(2).run("node set n1 --label state=newer").ok();

    reboot_with(&mut cluster, 1, RESTORE_SNAPSHOT);
    let mut election_ms = 2_000;
    // Each change sends a roster, which a node ignores until its version has overtaken the known one.
    eventually("n2 is refused the certificate of a worker", || {
        election_ms += 1;
        let change = format!("cluster set --election {election_ms}ms");
        cluster.on(1).run(&change);
        assert!(cluster.on(2).data().join("manager").exists());
        let log = cluster.on(2).run("engine logs").stdout;
        log.contains("role of this node: the managers have an older state")
    });
    cluster
        .on(2)
        .run("cluster recover --force")
        .exits(0)
        .says("with the state of");
    eventually("the old manager joins", || {
        cluster.on(1).run("join 10.0.0.12").code == 0
    });
    cluster.becomes_healthy(2, 1);
    cluster.on(2).run("node ls").says("state=newer");
}

#[test]
#[ignore = "slow"]
fn two_nodes_swap_their_addresses() {
    let mut cluster = Cluster::new("swapped-addresses", 2);
    for node in [2, 3] {
        cluster.cut(node);
        cluster.power_off(node);
    }
    for (node, address) in [(2, "10.0.0.13"), (3, "10.0.0.12")] {
        cluster.set_address(node, address);
        cluster.on(1).shell("ip neigh flush all").ok();
        cluster.on(node).run("ls");
        eventually("the node is ready at its new address", || {
            let status = cluster.on(1).run("cluster status").stdout;
            let mut lines = status
                .lines()
                .filter(|line| line.starts_with(&format!("n{node} ")));
            lines.any(|line| line.contains(address) && line.contains(" ready"))
        });
    }
}

#[test]
#[ignore = "slow"]
fn the_names_of_loaded_images_outlive_their_manager() {
    let cluster = Cluster::with_managers("image-names", 3, 0);
    let (n1, n2) = (cluster.on(1), cluster.on(2));
    n1.shell(super::images::CREATE_IMAGE).ok();
    n1.run("image load -i image.tar").ok();
    n1.compose(&super::images::stack("acme/box:1", "sleep", "mode: global"));
    n1.run("-p shop up -d --wait").ok();
    n2.run("image ls").says("acme/box");
    let builds_on = |base: &str| {
        n2.file("app/Dockerfile", &format!("FROM {base}\nLABEL a=b\n"));
        n2.file("app/compose.yaml", "services: {app: {build: .}}");
        n2.run("-f app/compose.yaml build")
    };

    // The name of an image that a service runs is in the state.
    cluster.cut(1);
    eventually("another manager leads", || cluster.leader(2) != 1);
    eventually("a build finds the image", || {
        builds_on("acme/box:1").code == 0
    });
    cluster.heal(1);
    cluster.becomes_healthy(1, 3);

    // Other names are handed over.
    n1.run("image tag acme/box:1 localhost/base:1").ok();
    n2.run("node demote n1").ok();
    builds_on("localhost/base:1").ok();
    n2.run("-p shop down").ok();
}

#[test]
#[ignore = "slow"]
fn a_machine_with_an_address_in_a_network_of_the_cluster_cannot_join() {
    let cluster = Cluster::machines("address-in-subnet", 2);
    cluster.create(&[]);
    cluster
        .on(1)
        .run("network create lan --subnet 10.77.0.0/24")
        .ok();
    cluster
        .on(2)
        .shell("ip address add 10.77.0.9/32 dev eth0")
        .ok();
    cluster
        .join(2, &["--advertise", "10.77.0.9"])
        .exits(1)
        .says("is in subnet 10.77.0.0/24 of network `lan`");
    cluster.join(2, &[]).ok();
}
