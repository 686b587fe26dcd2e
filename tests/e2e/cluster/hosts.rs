//! Hosts differ: in their devices, paths and service managers.

use crate::support::{Cluster, eventually};

#[test]
#[ignore = "slow"]
fn tasks_run_where_their_devices_and_paths_are() {
    let cluster = Cluster::new("host-needs", 1);
    let (n1, n2) = (cluster.on(1), cluster.on(2));
    let gpu = r#"{"cdiVersion": "0.6.0", "kind": "nvidia.com/gpu", "devices": [{"name": "all"}]}"#;
    n2.shell(&format!(
        "cd /run && mkdir cdi site data && mknod card c 1 3 && echo '{gpu}' > cdi/gpu.json"
    ))
    .ok();
    let up = |attribute: &str| {
        n1.orc(&["-p", "work", "down", "-t", "0"]).ok();
        n1.compose(&format!(
            "services: {{web: {{image: orc/demo, command: [demo, sleep], scale: 2, {attribute}}}}}"
        ));
        n1.orc(&["up", "-d"])
    };
    for (attribute, node) in [
        ("devices: ['/run/card:/dev/card']", n2),
        ("gpus: all", n2),
        ("volumes: ['/run/site:/site:ro']", n2),
        ("volumes: ['/run/data:/data']", n2),
        ("volumes: ['/run/new:/data']", n1),
    ] {
        up(attribute).ok();
        assert_eq!(node.pids_of("demo sleep").len(), 2, "{attribute}");
    }
    for (attribute, reason) in [
        ("cpuset: '4000'", "CPUs `4000`"),
        ("runtime: youki", "runtime `youki`"),
        (
            "volumes: [{type: bind, source: /run/late, target: /late, bind: {create_host_path: false}}]",
            "path `/run/late`",
        ),
    ] {
        up(attribute)
            .exits(1)
            .says(&format!("no node fits: 2 without {reason}"));
    }
    n2.shell("mkdir /run/late").ok();
    eventually("the tasks start", || n2.pids_of("demo sleep").len() == 2);
    cluster.leaves_nothing();
}

#[test]
fn replicas_go_where_a_gpu_is_unused() {
    let cluster = Cluster::new("uneven-gpus", 1);
    for (node, cards) in [
        (1, "{name: '0'}"),
        (2, "{name: '0'}, {name: '1'}, {name: '2'}"),
    ] {
        let file = format!("{{cdiVersion: 0.6.0, kind: nvidia.com/gpu, devices: [{cards}]}}");
        let write = "mkdir /run/cdi && cp gpu.yaml /run/cdi";
        cluster.on(node).file("gpu.yaml", &file).shell(write).ok();
    }
    let service =
        "image: orc/demo, command: demo sleep, stop_grace_period: 0s, gpus: [{count: 1}], scale: 4";
    cluster
        .on(1)
        .compose(&format!("services: {{model: {{{service}}}}}"));
    for line in ["up -d --wait", "up -d --wait --force-recreate", "rebalance"] {
        cluster.on(1).run(line).ok();
        eventually("each card has one replica", || {
            [1, 2].map(|node| cluster.on(node).pids_of("demo sleep").len()) == [1, 3]
        });
    }
    cluster.leaves_nothing();
}

#[test]
fn init_and_join_install_the_engine_as_a_service() {
    let cluster = Cluster::machines("node-service", 3);
    for machine in (1..=3).map(|number| cluster.on(number)) {
        crate::engine::pretend_systemd(machine);
    }
    let installed = "installed the engine as a system service";
    cluster
        .on(1)
        .orc(&["cluster", "init"])
        .exits(0)
        .says("n1 is its manager")
        .says(installed);
    cluster.join(2, &[]).exits(0).says(installed);
    cluster
        .join(3, &["--no-install"])
        .exits(0)
        .never_says(installed);
    let services = [1, 2, 3].map(|number| cluster.on(number).pids_of("engine run --idle 0").len());
    assert_eq!(services, [1, 1, 0]);
    cluster.dissolves();
}

#[test]
fn tasks_of_a_node_return_after_its_shutdown() {
    let cluster = Cluster::new("node-shutdown", 1);
    cluster.on(1).compose(
        "services: {web: {image: orc/demo, command: [demo, sleep], restart: on-failure, deploy: {mode: global}}}",
    );
    cluster.on(1).orc(&["up", "-d"]).ok();
    for (number, has_engine) in [(2, true), (2, false), (1, true), (1, false)] {
        let node = cluster.on(number);
        if !has_engine {
            node.orc(&["engine", "stop"]).ok();
        }
        node.orc(&["engine", "shutdown"]).ok();
        assert_eq!((node.pids_of("demo sleep"), node.engine()), (vec![], None));
        node.orc(&["image", "ls"]).ok();
        eventually("the task is back", || node.pids_of("demo sleep").len() == 1);
    }
    cluster.leaves_nothing();
}
