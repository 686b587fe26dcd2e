//! Jobs and backups on three managers.

use super::{add_directory, has, job, put, store};
use crate::support::{Cluster, GitServer, eventually};

#[test]
#[ignore = "slow"]
fn the_data_of_a_restricted_source_returns_on_another_node_after_its_leader_is_lost() {
    let mut cluster = Cluster::with_managers("backup-cluster", 3, 0);
    let lost = cluster.leader(1);
    let (left, name) = (lost % 3 + 1, format!("n{lost}"));
    (1..=3)
        .filter(|node| *node != left)
        .for_each(|node| cluster.on(node).install_restic());
    let own = cluster.on(left);
    add_directory(own, "vault");
    let server = GitServer::new(own, &format!("10.0.0.1{left}:9418"));
    let file = store("").replace("    restart", "    deploy: {placement: {constraints: [node.labels.disk==yes]}}\n    x-jobs: {wait: {command: [demo, serve]}}\n    restart");
    own.run(&format!("node set {name} --label disk=yes")).ok();
    server.push(&file, "Start");
    let add = format!(
        "git add {} --name infra --restricted --insecure",
        server.url
    );
    own.run(&add).exits(1).says("target:vault");
    own.run("git grant infra target:vault").ok();
    own.run("git sync infra").ok();
    put(own, "safe");
    own.run("-p shop backup run").ok();
    own.shell("test -d vault/sources/infra/shop/store").ok();
    own.run("cluster status")
        .says("loses the writes since its backup");
    own.run("-p shop job run -d wait").ok();
    eventually("the run has its container", || {
        own.run("-p shop job history wait --format {{.Node}}").ok() == name
    });
    drop(server);

    cluster.cut(lost);
    cluster.power_off(lost);
    let own = cluster.on(left);
    eventually("the loss is known", || {
        own.run("-p shop why")
            .stdout
            .contains("backup restore store")
    });
    eventually("the run ends", || {
        job(own, "store/wait")["LastResult"] == "unknown"
    });
    let line = format!("-p shop backup restore store --node n{left}");
    own.run(&line)
        .exits(1)
        .says(&format!("Is n{lost} powered off?"));
    let restore = || own.run(&format!("{line} --yes"));
    restore().exits(1).says("cannot run on");
    own.run(&format!("node set n{left} --label disk=yes")).ok();
    restore()
        .exits(0)
        .says(&format!("make sure that n{lost} is powered off"));
    has(own, "safe");
    put(own, "undone");
    own.run("-p shop rollback --with-data --yes r1").ok();
    has(own, "safe");
    assert_eq!(
        own.run("-p shop job history wait --format {{.Run}}").ok(),
        "1"
    );
}
