//! `orc run` uses the right release, although its container runs on a node that has an older one.

use crate::remote::Site;
use crate::rollbacks::run_after_a_rollback;
use crate::support::{Cluster, GitServer, Machine};

const ON_N2: &str = "{placement: {constraints: [node.hostname == n2]}}";
const THROUGH_N1: &str = "-H ssh://git@n1 ";

fn write_stack(machine: &Machine, directory: &str, release: &str) {
    let file = format!(
        "name: shop
services:
  web: {{build: ., command: demo sleep, stop_grace_period: 0s, deploy: {ON_N2}}}"
    );
    let dockerfile = "FROM orc/demo\nCOPY release /";
    machine.file(&format!("{directory}/compose.yaml"), &file);
    machine.file(&format!("{directory}/Dockerfile"), dockerfile);
    machine.file(&format!("{directory}/release"), release);
}

#[test]
#[ignore = "slow"]
fn run_on_another_node_gets_the_newest_build() {
    let cluster = Cluster::new("run-newest", 1);
    let n1 = cluster.on(1);
    let run = |flags: &str| n1.run(&format!("run --rm -T{flags} web demo cat /release"));
    for release in ["one", "two"] {
        write_stack(n1, ".", release);
        n1.run("up -d --build --wait").ok();
        assert_eq!(run("").ok(), release);
    }
    write_stack(n1, ".", "three");
    assert_eq!(run(" --pull always").ok(), "two");
    assert_eq!(run(" --build").ok(), "three");
    assert_eq!(n1.run("exec -T web demo cat /release").ok(), "two");
    cluster.leaves_nothing();
}

#[test]
#[ignore = "downloads an SSH server"]
fn run_over_ssh_uses_the_restored_release() {
    let site = Site::with_managers("run-restored-ssh");
    run_after_a_rollback(&site.laptop, THROUGH_N1, ON_N2);
    // Only the first manager knows the names of the builds.
    let laptop = site.laptop.file("code", "rejected");
    site.run_at("n1", "up -d --build --wait").ok();
    site.run_at("n1", "rollback").ok();
    laptop.file("code", "unfinished");
    for service in ["web", "tool"] {
        let run = site.run_at("n3", &format!("run --rm -T {service} demo cat /code"));
        assert_eq!(run.ok(), "good", "{service}");
    }
}

#[test]
#[ignore = "downloads an SSH server"]
fn a_user_who_may_deploy_runs_the_newest_build() {
    let site = Site::with_managers("run-deployer");
    site.add_key("ci");
    site.cluster.on(1).run("access grant ci deploy shop").ok();
    let run =
        |host, flags: &str| site.run_at(host, &format!("run --rm -T{flags} web demo cat /release"));
    for release in ["one", "two"] {
        write_stack(&site.laptop, ".", release);
        assert_eq!(run("ci-n1", " --build").ok(), release);
        assert_eq!(run("ci-n3", "").ok(), release);
    }
}

#[test]
#[ignore = "downloads an SSH server"]
fn run_over_ssh_uses_the_commit_unless_it_builds() {
    let site = Site::with_managers("run-git-ssh");
    let n1 = site.cluster.on(1);
    let server = GitServer::new(n1, "10.0.0.11:3000");
    n1.file("source/orc.yaml", "stacks: {shop: }");
    write_stack(n1, "source/shop", "commit");
    server.commit("Start");
    n1.orc(&["git", "add", "--insecure", &server.url]).ok();
    let run =
        |host, flags: &str| site.run_at(host, &format!("run --rm -T{flags} web demo cat /release"));
    for release in ["local", "edited"] {
        write_stack(&site.laptop, ".", release);
        assert_eq!(run("n1", " --build").ok(), release);
        assert_eq!(run("n3", "").says("as deployed from Git").ok(), "commit");
    }
}
