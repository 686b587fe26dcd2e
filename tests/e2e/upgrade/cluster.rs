//! Upgrades a running cluster of the previous release, one node at a time, under traffic and writes.

use std::collections::BTreeSet;
use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};

use super::{CURRENT, VERSION_0_4, VERSION_0_5, program_of};
use crate::support::{Cluster, GitServer, Load, Machine, eventually, eventually_some};

const DATABASE: &str = "
name: books
services:
  db:
    image: postgres:17
    environment: {POSTGRES_PASSWORD: word}
    volumes: ['data:/var/lib/postgresql/data']
    deploy: {labels: {orc.exclusive: 'true'}}
    healthcheck: {test: [CMD, pg_isready, -h, 127.0.0.1], interval: 1s, start_period: 1m}
  job: {image: orc/demo, command: [demo, count], environment: {STEP: 'NUMBER'}, volumes: [/scratch]}
volumes: {data: {}}
";

#[test]
#[ignore = "run by tests/upgrade/run.sh, which builds the releases"]
fn a_cluster_is_upgraded_with_its_leader_first() {
    upgrade_cluster([1, 2, 3, 4]);
}

#[test]
#[ignore = "run by tests/upgrade/run.sh, which builds the releases"]
fn a_cluster_is_upgraded_with_its_leader_last() {
    upgrade_cluster([4, 3, 2, 1]);
}

/// Upgrades three managers and a worker. The first manager leads at the start.
fn upgrade_cluster(order: [usize; 4]) {
    let cluster = old_cluster(&format!("upgrade-from-n{}", order[0]), 5);
    cluster.start_shop(4);
    let outside = cluster.on(5);
    let server = GitServer::new(outside, "10.0.0.15:3000");
    server.push(DATABASE, "Start");
    let follow = format!("git add --insecure {} --interval 1s", server.url);
    cluster.on(1).run(&follow).ok();
    sql(&cluster, "create table steps (node int)");
    let processes = || {
        (
            cluster.pids(1..=4),
            sql(&cluster, "select pg_postmaster_start_time()"),
        )
    };
    let before = processes();
    assert_eq!(cluster.leader(1), 1);

    let mut secrets = BTreeSet::new();
    for node in order {
        assert_eq!(cluster.status(leader(&cluster))["Version"], "0.5");
        search_logs(cluster.on(leader(&cluster)));
        // Each request looks up a name, and most cross the network between nodes.
        let load = Load::of_path(outside, &format!("10.0.0.1{node}:8080"), "/kv/colour");
        secrets.extend(create_secrets_during(&cluster, node, || {
            restart(cluster.on(node), None);
            await_release(&cluster, node, CURRENT);
        }));
        server.push(&DATABASE.replace("NUMBER", &node.to_string()), "Step");
        eventually("the commit runs", || {
            let step = cluster
                .on(leader(&cluster))
                .run("-p books exec -T job demo env STEP");
            step.stdout.trim() == node.to_string()
        });
        let failures = load.failures();
        assert!(failures.is_empty(), "{failures:?}");
        sql(&cluster, &format!("insert into steps values ({node})"));
    }

    assert!(secrets.len() >= order.len(), "{secrets:?}");
    eventually("the version rises", || {
        cluster.status(1)["Version"] == CURRENT
    });
    cluster.becomes_healthy(1, 3);
    cluster.on(1).run("cluster ca rotate").ok();
    assert_eq!(
        (processes(), sql(&cluster, "select count(*) from steps")),
        (before, "4".to_owned())
    );
    for manager in (1..=3).map(|node| cluster.on(node)) {
        let stored = manager.run("secret ls -q");
        let stored = BTreeSet::from_iter(stored.ok().lines().map(str::to_owned));
        assert_eq!(
            secrets.difference(&stored).next(),
            None,
            "an acknowledged secret is lost"
        );
        let log = fs::read_to_string(manager.data().join("engine.log")).expect("a log");
        assert!(
            !log.contains("another state") && !log.contains("panicked"),
            "{log}"
        );
    }
}

#[test]
#[ignore = "run by tests/upgrade/run.sh, which builds the releases"]
fn a_manager_can_go_back_until_most_are_upgraded() {
    let cluster = old_cluster("upgrade-and-back", 4);
    let [n1, n2, n3] = [1, 2, 3].map(|node| cluster.on(node));
    restart(n3, None);
    await_release(&cluster, 3, CURRENT);
    eventually("the upgraded manager explains its wait", || {
        n3.run("cluster status")
            .stdout
            .contains("after the upgrade of one more voter")
    });
    n3.run("volume create early")
        .exits(1)
        .says("waits for the end of an upgrade");
    n3.run("cluster recover -y")
        .exits(1)
        .says("finish the upgrade");
    n1.run("cluster status").says("n3 runs a later release");
    n1.run("volume create kept").ok();

    restart(n3, Some(VERSION_0_5));
    cluster.becomes_healthy(1, 3);
    n3.run("volume ls").exits(0).says("kept");

    for node in [2, 3] {
        restart(cluster.on(node), None);
        await_release(&cluster, node, CURRENT);
    }
    n2.run("volume ls").exits(0).says("kept");
    n2.run("cluster status")
        .says("the others (n1) rejoin after their upgrade");
    n2.run("engine stop").ok();
    n2.program(&program_of(VERSION_0_5), &["ls"])
        .exits(1)
        .says(&format!("it needs orc {CURRENT} or later"));
    n2.run("volume ls").exits(0).says("kept");
}

#[test]
#[ignore = "run by tests/upgrade/run.sh, which builds the releases"]
fn a_waiting_manager_knows_neither_who_has_joined_nor_who_has_access() {
    let cluster = old_cluster("upgrade-and-join", 5);
    let [n1, n3, n5] = [1, 3, 5].map(|node| cluster.on(node));
    n1.run("access grant alice read shop").ok();
    restart(n3, None);
    await_release(&cluster, 3, CURRENT);
    n1.run("access revoke alice").ok();
    n3.run_as("alice", "-p shop ps")
        .exits(1)
        .says("waits for the end of an upgrade");

    cluster.join(5, &[]).ok();
    n1.run("node promote n5").ok();
    let pinned = "image: orc/demo, command: [demo, sleep], deploy: {placement: {constraints: [node.hostname == n5]}}";
    n1.compose(&format!("name: late\nservices: {{app: {{{pinned}}}}}"));
    n1.run("up -d").ok();
    let before = n5.pids_of("sleep");
    eventually("the new manager explains its wait", || {
        n5.run("node ls").stderr.contains("has not received")
    });

    // Only the waiting manager and the new one answer meanwhile.
    for node in [1, 2] {
        cluster.on(node).run("engine stop").ok();
    }
    eventually("the new manager has no leader", || {
        n5.run("volume create probe").code == 1
    });
    for node in [1, 2] {
        cluster.on(node).install(None);
        cluster.on(node).run("ls");
    }
    cluster.becomes_healthy(1, 3);
    assert_eq!(n5.pids_of("sleep"), before);
    let log = fs::read_to_string(n5.data().join("engine.log")).expect("a log");
    assert!(!log.contains("no longer belongs"), "{log}");
}

#[test]
#[ignore = "run by tests/upgrade/run.sh, which builds the releases"]
fn nodes_before_the_previous_release_are_refused() {
    let cluster = Cluster::machines("upgrade-too-old", 3);
    let [n1, n2, n3] = [1, 2, 3].map(|node| cluster.on(node));
    (1..=3).for_each(|node| cluster.on(node).install(Some(&program_of(VERSION_0_4))));
    cluster.create_with_managers(1, 2);
    let log = |node: &Machine| fs::read_to_string(node.data().join("engine.log")).expect("a log");
    // `orc engine restart` would refuse to skip a release.
    let replace = |node: &Machine| {
        node.run("engine stop").ok();
        node.install(None);
        node.run("ls");
    };

    replace(n2);
    eventually("the upgraded worker says what it needs", || {
        log(n2).contains("install orc 0.5 on all nodes first")
    });
    replace(n1);
    eventually("the old worker says what it needs", || {
        log(n3).contains("it needs orc 0.5 or later")
    });
    replace(n3);
    eventually("the version rises", || {
        cluster.status(1)["Version"] == CURRENT
    });
    cluster.becomes_healthy(1, 1);
}

/// Creates three managers and a worker of the previous release on the first four machines.
fn old_cluster(name: &str, machines: usize) -> Cluster {
    let cluster = Cluster::machines(name, machines);
    cluster.serve_images();
    (1..=4).for_each(|node| cluster.on(node).install(Some(&program_of(VERSION_0_5))));
    cluster.create_with_managers(3, 1);
    cluster
}

/// Restarts an engine with an earlier release, or with `None` the program under test.
fn restart(node: &Machine, release: Option<&str>) {
    let Some(release) = release else {
        node.install(None);
        node.run("engine restart").ok();
        return;
    };
    node.run("engine stop").ok();
    node.install(Some(&program_of(release)));
    node.run("ls").exits(0);
}

/// Waits for a leader, whichever release it runs, and returns the number of its machine.
fn leader(cluster: &Cluster) -> usize {
    eventually_some("a manager leads", || {
        (1..=3).find(|node| {
            let status = cluster.status(*node);
            status["Leader"] == format!("n{node}") && status["Quorum"] == true
        })
    })
}

/// Waits until the leader has all nodes ready, and this one with the release.
fn await_release(cluster: &Cluster, node: usize, release: &str) {
    eventually(&format!("n{node} is ready with orc {release}"), || {
        let status = cluster.status(leader(cluster));
        let mut nodes = status["Nodes"].as_array().into_iter().flatten();
        nodes.all(|one| {
            let is_upgraded = one["EngineVersion"]
                .as_str()
                .is_some_and(|version| version.starts_with(release));
            one["Status"] == "Ready" && (is_upgraded || one["Hostname"] != format!("n{node}"))
        })
    });
}

/// Creates secrets on the other managers while a node is upgraded. Returns the acknowledged ones.
fn create_secrets_during(
    cluster: &Cluster,
    node: usize,
    upgrade: impl FnOnce() + Send,
) -> Vec<String> {
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let managers = (1..=3).filter(|other| *other != node).cycle().enumerate();
            let attempts = managers.take_while(|_| !is_done.load(Ordering::SeqCst));
            Vec::from_iter(attempts.filter_map(|(number, manager)| {
                let name = format!("during-{node}-{number}");
                let manager = cluster.on(manager);
                let created = manager
                    .file("secret", &name)
                    .run(&format!("secret create {name} secret"));
                (created.code == 0).then_some(name)
            }))
        });
        let upgraded = scope.spawn(upgrade).join();
        is_done.store(true, Ordering::SeqCst);
        upgraded.expect("the upgrade succeeds");
        writer.join().expect("no panic")
    })
}

fn sql(cluster: &Cluster, text: &str) -> String {
    let words = [
        "-p", "books", "exec", "-T", "db", "psql", "-U", "postgres", "-tAc", text,
    ];
    cluster.on(leader(cluster)).orc(&words).ok().to_owned()
}

/// Checks that the new client can search the logs on nodes of both releases.
fn search_logs(node: &Machine) {
    let words = ["-p", "books", "logs", "--all", "--grep", "ready to accept"];
    node.program(crate::support::program().as_ref(), &words)
        .exits(0)
        .says("accept connections")
        .never_says("listening");
}
