//! Machines that already run stacks join a cluster.

use std::process::Stdio;
use std::time::Duration;

use crate::support::{Cluster, Machine, eventually};

/// Returns a stack with a published port and a volume.
fn stack(name: &str, port: u16) -> String {
    format!(
        "name: {name}
services:
  web: {{image: orc/demo, command: [demo, serve], ports: ['{port}:80'], deploy: {{replicas: 2}}}}
  store: {{image: orc/demo, command: [demo, store], volumes: ['data:/data']}}
volumes: {{data: }}\n"
    )
}

/// Returns the PIDs of the containers, with the times at which they started.
fn processes(machine: &Machine) -> String {
    let pids = machine.pids_of("demo s");
    let pids = pids.iter().map(ToString::to_string);
    let pids = pids.collect::<Vec<_>>().join(" ");
    let times = machine.shell(&format!(
        "for pid in {pids}; do cut -d' ' -f1,22 /proc/$pid/stat; done"
    ));
    times.ok().to_owned()
}

#[test]
#[ignore = "slow"]
fn stacks_keep_running_while_their_machine_joins() {
    let cluster = Cluster::machines("join-stacks", 2);
    cluster.create(&[]);
    let (n1, n2) = (cluster.on(1), cluster.on(2));
    for (name, port) in [("one", 8081), ("two", 8082)] {
        let file = format!("{name}.yaml");
        n2.file(&file, &stack(name, port));
        n2.orc(&["-f", &file, "up", "-d"]).ok();
    }
    // A stack of the same name in the cluster is a conflict.
    n1.compose(&stack("two", 8082));
    n1.orc(&["up", "-d"]).ok();
    let before = processes(n2);
    cluster
        .join(2, &[])
        .exits(1)
        .says("stack `two` exists there, too")
        .says("port 8082 of service `two/web` is published by `two/web`");
    n1.orc(&["down", "-v", "-t", "1"]).ok();
    cluster
        .join(2, &[])
        .exits(0)
        .says("stack `one` now belongs to the cluster, with the same containers");
    assert_eq!(processes(n2), before);

    n1.answers("10.0.0.12:8081");
    n1.answers("10.0.0.12:8082");
    for name in ["one", "two"] {
        n1.file("compose.yaml", &stack(name, 8081));
        let tasks = n1.ps();
        assert!(
            tasks.len() == 3 && tasks.iter().all(|task| task["Node"] == "n2"),
            "{tasks:?}"
        );
        n1.orc(&["down", "-v", "-t", "1"]).ok();
    }
    cluster.dissolves();
}

/// The engine is killed at 20 moments while its machine joins. Then the machine is either unchanged or a node, and its
/// containers still run.
#[test]
#[ignore = "slow"]
fn a_machine_is_intact_after_its_engine_was_killed_while_joining() {
    let cluster = Cluster::machines("killed-join", 2);
    cluster.create(&[]);
    let (n1, n2) = (cluster.on(1), cluster.on(2));
    n1.compose(&stack("one", 8081));
    n2.compose(&stack("one", 8081));
    let token = n1.orc(&["cluster", "token", "worker", "-q", "--uses", "40"]);
    let mut joined = 0;
    for attempt in 0..20 {
        n2.orc(&["up", "-d"]).ok();
        let before = processes(n2);
        let mut join =
            n2.orc_command(&["join", "10.0.0.11", "--name", "n2", "--token", token.ok()]);
        let mut join = join
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("orc starts");
        // This is the moment of the fault, and not a wait for a condition.
        std::thread::sleep(Duration::from_millis(attempt * 15));
        n2.kill_engine();
        let _ = join.wait();

        let is_node = n2.data().join("node.json").exists();
        let tasks = n2.ps();
        assert_eq!(
            (processes(n2), tasks.len()),
            (before, 3),
            "attempt {attempt}"
        );
        n2.answers("127.0.0.1:8081");
        if is_node {
            joined += 1;
            eventually("the cluster has the stack", || n1.ps().len() == 3);
            n1.orc(&["down", "-v", "-t", "1"]).ok();
            n2.orc(&["leave"]).ok();
        }
    }
    assert!(
        (1..20).contains(&joined),
        "the machine joined {joined} times"
    );
    // If the last attempt ended after the admission, the cluster still lists the node.
    n2.orc(&["down", "-v", "-t", "1"]).ok();
    cluster.join(2, &[]).ok();
    cluster.dissolves();
}

#[test]
#[ignore = "slow"]
fn a_machine_stays_single_if_a_conflict_appears_after_its_admission() {
    let cluster = Cluster::machines("refused-import", 2);
    cluster.create(&[]);
    let (n1, n2) = (cluster.on(1), cluster.on(2));
    let file = "name: one
services: {web: {image: orc/demo, command: [demo, serve], secrets: [token]}}
secrets: {token: {file: token}}";
    for machine in [n1, n2] {
        machine.compose(file).file("token", "herring");
    }
    n2.run("up -d --wait").ok();
    let before = processes(n2);

    // Without the content of its secret, the engine stops between the admission and the import.
    n2.shell("mv $ORC_DATA_DIR/manager/blobs blobs").ok();
    let is_node = || n2.data().join("node.json").exists();
    let token = cluster.token();
    let join = n2.start(&format!("join 10.0.0.11 --name n2 --token {token}"));
    eventually("the machine is admitted", is_node);
    drop(join);
    eventually("the engine stops", || n2.engine().is_none());
    n1.run("up -d").ok();
    n2.shell("cp -a blobs $ORC_DATA_DIR/manager/").ok();

    assert_eq!(n2.ps().len(), 1);
    assert!(!is_node());
    assert_eq!(processes(n2), before);
    n2.run("engine logs").says("stack `one` exists there, too");
    n1.run("node ls").exits(0).never_says("n2");

    n1.run("down -t 1").ok();
    cluster.join(2, &[]).ok();
    assert_eq!(processes(n2), before);
    n1.run("down -t 1").ok();
    cluster.dissolves();
}

#[test]
fn a_machine_with_protections_joins_only_if_it_may_drop_them() {
    skip::unless_installed(&["openssl"]);
    let cluster = Cluster::machines("join-protections", 2);
    cluster.create(&[]);
    let n2 = cluster.on(2);
    n2.shell("openssl ecparam -name prime256v1 -genkey | openssl ec -pubout -out cosign.pub")
        .ok();
    n2.run("trust add registry.example/shop --key cosign.pub")
        .ok();
    cluster
        .join(2, &[])
        .exits(1)
        .says("would lose its signature requirements")
        .never_says("its users");
    n2.run("trust rm registry.example/shop").ok();
    n2.run("access grant alice read shop").ok();
    cluster
        .join(2, &[])
        .exits(1)
        .says("its users")
        .says("its audit log")
        .says("--drop-protections");
    n2.run("access ls").says("alice");
    cluster.on(1).run("node ls").never_says("n2");
    cluster.join(2, &["--drop-protections"]).ok();
    cluster.dissolves();
}
