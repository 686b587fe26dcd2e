//! The risks to data that `orc status` lists although nothing has failed.

use super::{add_directory, has, problem_kinds, put, store};
use crate::support::{Cluster, GitServer, Machine, eventually};

#[test]
#[ignore = "slow"]
fn commits_that_wait_or_end_the_backups_are_listed() {
    let machine = Machine::new("commit-risks");
    add_directory(&machine, "vault");
    let (server, file) = (GitServer::local(&machine), store(""));
    server.push(&file, "Start");
    machine
        .run(&format!("git add {} --name infra", server.url))
        .ok();
    machine.run("git suspend infra").ok();
    assert_eq!(problem_kinds(&machine), "");
    server.push(&file.replace("x-backup", "x-unused"), "End the backups");
    eventually("the commit waits", || {
        problem_kinds(&machine) == "sync_suspended"
    });
    machine.run("git resume infra").ok();
    eventually("the commit is deployed", || {
        problem_kinds(&machine) == "commit_warning"
    });
    machine.run("status").exits(0).says("no further backups");
    server.push(&file, "Resume the backups");
    eventually("the warning ends", || problem_kinds(&machine).is_empty());
}

#[test]
#[ignore = "slow"]
fn the_copy_that_a_restore_leaves_on_another_node_is_listed() {
    let cluster = Cluster::new("diverged", 1);
    let manager = cluster.on(1);
    cluster.on(2).install_restic();
    add_directory(manager, "vault");
    let file = store("")
        .replace("{data: }", "{data: , more: }")
        .replace("'data:/data'", "'data:/data', 'more:/more'");
    manager.compose(&file).run("up -d --wait").ok();
    put(manager, "saved");
    manager.run("backup run").ok();
    assert_eq!(problem_kinds(manager), "");
    let (old, new) = match manager.container("store")["Node"] == "n1" {
        true => ("n1", "n2"),
        false => ("n2", "n1"),
    };
    manager
        .run(&format!("backup restore store --node {new}"))
        .ok();
    eventually("the old copy is listed", || {
        problem_kinds(manager) == "volume_diverged"
    });
    manager.run("status").says("shop_data").says("shop_more");
    manager
        .run(&format!("volume export shop_data --node {old} -o old.tar"))
        .ok();
    manager
        .run(&format!("volume rm shop_data shop_more --node {old}"))
        .ok();
    assert_eq!(problem_kinds(manager), "");
    has(manager, "saved");
}
