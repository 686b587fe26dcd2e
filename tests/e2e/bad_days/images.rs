//! Images survive the loss of a node without a registry, and old ones go away.

use super::{nodes_of, with_demo};
use crate::support::{Cluster, Machine, Outcome, Registry, eventually};

/// Builds and deploys a version of `web`, whose image has one file.
fn release(machine: &Machine, version: &str, more: &str) -> Outcome {
    let web = with_demo("sleep");
    machine
        .file("Dockerfile", "FROM scratch\nCOPY version /\n")
        .file("version", version)
        .compose(&format!(
            "name: shop\nservices: {{web: {{build: ., {web}, {more}}}}}"
        ))
        .run("up -d --build --wait")
}

fn runs_version(machine: &Machine, version: &str) {
    eventually(&format!("`web` runs {version}"), || {
        machine
            .run("-p shop exec -T web /bin/demo cat /version")
            .stdout
            .trim()
            == version
    });
}

/// Returns the numbers of images and layers on the disk.
fn stored(machine: &Machine) -> [usize; 2] {
    let layers = std::fs::read_dir(machine.data().join("images/layers"));
    [
        machine.run("image ls -q").ok().lines().count(),
        layers.expect("a store").count(),
    ]
}

#[test]
#[ignore = "slow"]
fn built_and_pulled_images_and_that_of_a_rollback_outlive_their_nodes() {
    let mut cluster = Cluster::with_managers("spare-copies", 3, 1);
    let n1 = cluster.on(1);
    let registry = Registry::new(n1, "127.0.0.1:5000");
    let pulled = format!(
        "name: pulled\nservices: {{box: {{image: '{}', {}}}}}",
        registry.image,
        with_demo("sleep")
    );
    let set_others = |cluster: &Cluster, on: usize, action: &str| {
        (2..=4).for_each(|node| _ = cluster.on(on).run(&format!("node {action} n{node}")).ok());
    };
    set_others(&cluster, 1, "cordon");
    n1.file("pulled.yaml", &pulled)
        .run("-f pulled.yaml up -d --wait")
        .ok();
    for version in ["first", "second"] {
        release(n1, version, "").ok();
    }
    set_others(&cluster, 1, "activate");
    n1.run("image prune --all --cache --node all").ok();
    n1.run("cluster status")
        .exits(0)
        .says("if any one node fails: all services continue");

    // The registry keeps the network of the machine alive.
    cluster.cut(1);
    cluster.power_off(1);
    let n2 = cluster.on(2);
    runs_version(n2, "second");
    eventually("the pulled service runs", || {
        n2.run("-p pulled exec -T box /bin/demo cat /etc/hello")
            .code
            == 0
    });
    n2.run("-p shop rollback").ok();
    runs_version(n2, "first");
    eventually("each image has a spare copy again", || {
        let images = n2.run("image ls -q --node all");
        let count = |id: &str| images.stdout.matches(id).count();
        images.stdout.lines().count() >= 6 && images.stdout.lines().all(|id| count(id) >= 2)
    });
}

#[test]
#[ignore = "slow"]
fn a_build_finds_its_base_on_another_manager() {
    let cluster = Cluster::with_managers("base-elsewhere", 2, 0);
    release(cluster.on(1), "base", "image: base").ok();
    let n2 = cluster.on(2);
    n2.file("Dockerfile", "FROM base\nCOPY Dockerfile /\n")
        .compose(&format!(
            "name: shop\nservices: {{web: {{build: ., {}}}}}",
            with_demo("sleep")
        ))
        .run("up -d --build")
        .ok();
    runs_version(n2, "base");
    n2.run("down").ok();
    cluster.dissolves();
}

/// `ORC_RELEASE_COUNT=200` takes more releases.
#[test]
#[ignore = "slow"]
fn releases_stay_spread_and_leave_no_more_on_the_disks_than_the_first_five() {
    let releases = crate::support::number_from("ORC_RELEASE_COUNT").unwrap_or(8);
    let cluster = Cluster::new("many-releases", 1);
    let (n1, n2) = (cluster.on(1), cluster.on(2));
    n1.file("Dockerfile", "FROM scratch\nCOPY Dockerfile /\n")
        .compose("services: {own: {build: ., image: own}}")
        .run("build")
        .ok();
    let deploy = "deploy: {replicas: 2, update_config: {order: start-first, monitor: 1ms}}";
    let mut after_five = None;
    for number in 1..=releases {
        release(n1, &number.to_string(), deploy).ok();
        assert_eq!(
            nodes_of(&cluster, 1, "web"),
            ["n1", "n2"],
            "release {number}"
        );
        if number == 5 {
            after_five = Some([n1, n2].map(stored).concat());
        }
    }
    let limits = after_five.expect("five releases");
    eventually(&format!("the nodes store at most {limits:?}"), || {
        [n1, n2]
            .map(stored)
            .concat()
            .iter()
            .zip(&limits)
            .all(|(now, limit)| now <= limit)
    });
    n1.run("image ls").exits(0).says("own");
    n1.run("rollback").ok();
    runs_version(n1, &(releases - 1).to_string());
    cluster.leaves_nothing();
}

#[test]
fn a_rollback_keeps_the_replicas_that_the_failed_image_never_reached() {
    let cluster = Cluster::new("rollback-untouched", 0);
    let n1 = cluster.on(1);
    let more = "scale: 3, healthcheck: {test: [CMD, /bin/demo, cat, /version], interval: 50ms, retries: 1}, \
                deploy: {update_config: {order: start-first, failure_action: pause, monitor: 1ms}}";
    release(n1, "good", more).ok();
    let before = n1.run("ps -q").ok().to_owned();
    n1.file("Dockerfile", "FROM scratch\nCOPY version /other\n")
        .run("up -d --build")
        .exits(1);
    n1.run("rollback").ok();
    assert_eq!(n1.run("ps -q").ok(), before);
    cluster.leaves_nothing();
}
