//! Images that exist on one node run on all nodes.

use crate::support::{Cluster, Registry, eventually};

/// Writes an archive with the image `acme/box:1`, which contains only the file `/etc/hello`.
pub(super) const CREATE_IMAGE: &str = r#"
    mkdir etc && echo hello > etc/hello && tar -cf layer.tar etc
    sum=$(sha256sum layer.tar | cut -d' ' -f1)
    echo '{"os": "linux", "config": {}, "rootfs": {"type": "layers", "diff_ids": ["sha256:'$sum'"]}}' > config.json
    echo '[{"Config": "config.json", "RepoTags": ["acme/box:1"], "Layers": ["layer.tar"]}]' > manifest.json
    tar -cf image.tar manifest.json config.json layer.tar
"#;

/// Returns a stack whose service brings the program, because the image has none. No registry can be reached.
pub(super) fn stack(image: &str, command: &str, deploy: &str) -> String {
    format!(
        "services:
  box:
    image: {image}
    command: [/bin/demo, {command}]
    volumes: ['{}:/bin/demo:ro']
    deploy: {{{deploy}}}\n",
        crate::support::program()
    )
}

#[test]
#[ignore = "slow"]
fn an_image_that_was_loaded_on_one_node_runs_on_all() {
    let cluster = Cluster::new("loaded-image", 2);
    let n1 = cluster.on(1);
    n1.shell(CREATE_IMAGE).ok();
    n1.orc(&["image", "load", "-i", "image.tar"]).ok();
    n1.compose(&stack("acme/box:1", "cat, /etc/hello", "mode: global"));
    n1.orc(&["up", "-d"]).ok();
    eventually("all replicas print the file", || {
        let logs = n1.orc(&["logs"]);
        logs.ok().matches("| hello").count() == 3
    });
    let images = n1.orc(&["image", "ls", "-q", "--node", "all"]);
    let ids: Vec<&str> = images.ok().lines().collect();
    assert_eq!(ids, [ids[0]; 3]);
    cluster.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn an_image_that_was_committed_on_one_node_runs_on_another() {
    let cluster = Cluster::new("committed-image", 2);
    let n1 = cluster.on(1);
    n1.shell(CREATE_IMAGE).ok();
    n1.orc(&["image", "load", "-i", "image.tar"]).ok();
    let on = |node: &str| format!("placement: {{constraints: [node.hostname == {node}]}}");
    n1.compose(&stack("acme/box:1", "sleep", &on("n2")));
    n1.orc(&["up", "-d"]).ok();
    let write = ["exec", "box", "/bin/demo", "write", "/new", "committed"];
    n1.orc(&write).ok();
    n1.orc(&["export", "-o", "box.tar", "box"]).ok();
    n1.shell("tar -tf box.tar").says("new");
    n1.orc(&["commit", "box", "acme/new:1"]).ok();
    n1.compose(&stack("acme/new:1", "cat, /new", &on("n3")));
    n1.orc(&["up", "-d"]).ok();
    eventually("the replica prints the file", || {
        n1.orc(&["logs"]).ok().contains("committed")
    });
    cluster.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn a_tag_is_resolved_once_for_all_nodes() {
    let cluster = Cluster::new("resolved-tag", 1);
    let (n1, n2) = (cluster.on(1), cluster.on(2));
    let registry = Registry::new(n1, "127.0.0.1:5000");
    // The worker has another image of that name.
    let other = CREATE_IMAGE.replace("echo hello", "echo stale");
    n2.shell(&other.replace("acme/box:1", &registry.image)).ok();
    n2.orc(&["image", "load", "-i", "image.tar"]).ok();
    n1.compose(&stack(&registry.image, "cat, /etc/hello", "mode: global"));
    n1.orc(&["up", "-d"]).ok();
    eventually("all replicas print the file", || {
        n1.orc(&["logs"]).ok().matches("| hello").count() == 2
    });
    assert_eq!(registry.asked(), 1);
    cluster.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn an_image_is_built_once_and_runs_on_all_nodes() {
    let cluster = Cluster::new("built-image", 2);
    let n1 = cluster.on(1);
    n1.compose(&stack("x", "cat, /page", "mode: global").replace("image: x", "build: ."));
    n1.file("Dockerfile", "FROM scratch\nCOPY page /\n");
    for text in ["first", "second"] {
        n1.file("page", &format!("{text}\n"));
        n1.orc(&["up", "-d", "--build"]).ok();
        eventually("all replicas print the file", || {
            n1.orc(&["logs"]).ok().matches(text).count() == 3
        });
    }
    assert!(!cluster.on(2).data().join("build/logs").exists());
    cluster.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn an_image_that_builds_on_the_built_in_one_reaches_other_nodes() {
    let cluster = Cluster::new("built-on-demo", 1);
    let n1 = cluster.on(1);
    n1.compose("services: {box: {build: ., command: [demo, sleep], deploy: {mode: global}}}");
    n1.file("Dockerfile", "FROM orc/demo\nCOPY Dockerfile /\n");
    n1.orc(&["up", "-d"]).ok();
    assert_eq!(cluster.on(2).pids_of("demo sleep").len(), 1);
    cluster.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn every_manager_deploys_the_newest_build() {
    let mut cluster = Cluster::with_managers("newest-build", 3, 0);
    let file = "name: shop
services:
  web:
    build: .
    command: demo sleep
    stop_grace_period: 0s
    deploy: {placement: {constraints: [node.hostname == n1]}}";
    for (node, text) in [(1, "old"), (3, "new")] {
        let node = cluster.on(node);
        node.compose(file).file("release", text);
        node.file("Dockerfile", "FROM orc/demo\nCOPY release /");
        node.run("up -d --build --wait").ok();
    }
    let deploy = |n1: &crate::support::Machine, line: &str| {
        n1.run(line).ok();
        n1.run("exec -T web demo cat /release").ok().to_owned()
    };
    assert_eq!(deploy(cluster.on(1), "up -d"), "new");
    let n2 = cluster.on(2);
    n2.compose(file).file("release", "unfinished");
    n2.file("Dockerfile", "FROM orc/demo\nCOPY release /");
    assert_eq!(deploy(n2, "up -d"), "new", "this manager has never built");
    cluster.power_off(3);
    assert_eq!(deploy(cluster.on(1), "up -d"), "new");
    assert_eq!(deploy(cluster.on(1), "up -d --build"), "old");
}

#[test]
#[ignore = "slow"]
fn hooks_and_mounts_on_another_node_get_the_newest_build() {
    let cluster = Cluster::new("newest-mount", 1);
    let n1 = cluster.on(1);
    let deploy = |dockerfile: &str, user: &str| {
        n1.file("Dockerfile", dockerfile).compose(&format!(
            "name: shop
services:
  assets: {{build: ., image: assets, scale: 0}}
  web:
    image: orc/demo
    command: demo sleep
    stop_grace_period: 0s
    deploy: {{placement: {{constraints: [node.hostname == n2]}}}}
    {user}"
        ));
        n1.run("up -d --build --wait --wait-timeout 30").ok();
    };
    for release in ["one", "two"] {
        n1.file("release", release);
        let mount = "volumes: [{type: image, source: assets, target: /m}]";
        deploy("FROM orc/demo\nCOPY release /", mount);
        assert_eq!(n1.run("exec -T web demo cat /m/release").ok(), release);
    }
    // This hook fails in the earlier images.
    let hook = "pre_start: [{image: assets, command: [demo, cat, /three]}]";
    deploy("FROM orc/demo\nCOPY release /three", hook);
}

#[test]
#[ignore = "slow"]
fn a_rollback_only_warns_if_a_node_that_is_down_may_have_its_image() {
    let mut cluster = Cluster::new("rollback-node-down", 1);
    let n1 = cluster.on(1);
    n1.file("Dockerfile", "FROM orc/demo\nCOPY release /")
        .compose(
            "name: shop
services:
  web:
    build: .
    command: demo sleep
    stop_grace_period: 0s
    deploy: {placement: {constraints: [node.hostname == n1]}}",
        );
    n1.file("release", "one").run("up -d --build --wait").ok();
    let first = n1.run("image ls -q shop-web").ok().to_owned();
    n1.file("release", "two").run("up -d --build --wait").ok();
    n1.run(&format!("image rm -f {first}")).ok();
    let refused = n1.run("rollback r1 --detach");
    refused.exits(1).says("no node has its image");
    cluster.power_off(2);
    let warned = cluster.on(1).run("rollback r1 --detach");
    warned.exits(0).says("no reachable node has the image");
}
