//! The releases and images that the services of a restored machine run.

use super::{add_directory, job, put, store};
use crate::support::{GitServer, Machine, Outcome, Registry, eventually};

const GIT_SERVER: &str = "127.0.0.1:3000";

#[test]
#[ignore = "slow"]
fn a_restored_machine_runs_the_deployed_images_although_their_tags_have_moved() {
    const REGISTRY: &str = "127.0.0.1:5077";
    crate::support::skip_own_setup();
    let old = Machine::new("site-images-old");
    let key = add_directory(&old, "vault");
    let registry = Registry::new(&old, REGISTRY);
    let file = store("consistency: live").replace("image: orc/demo", "build: app");
    old.compose(&format!("{file}  box: {{{}}}", registry.service()))
        .file("app/Dockerfile", "FROM orc/demo\nCOPY release /")
        .file("app/release", "deployed");
    old.run("up -d --wait").ok();
    old.file("app/release", "only built").run("build").ok();
    old.run("backup run")
        .exits(0)
        .says("images without a registry: 1");
    registry.push(&old, "never-deployed");

    let new = Machine::new("site-images-new");
    new.install_restic();
    registry.serve_on(&new, REGISTRY);
    let vault = old.work().join("vault");
    new.run(&format!(
        "cluster restore --no-install --from {} --key {key}",
        vault.display()
    ))
    .exits(0)
    .never_says("its tag points to");
    let built = new.run("-p shop exec -T store demo cat /release");
    assert_eq!(built.ok(), "deployed");
    let pulled = || new.run("-p shop exec -T box /bin/demo cat /etc/hello");
    eventually("the image is pulled", || pulled().code == 0);
    assert_eq!(pulled().ok(), "hello");
}

/// Commits a release of `web`, which becomes healthy unless it is named `stuck`.
fn push_release(machine: &Machine, server: &GitServer<'_>, release: &str) {
    let ready = if release == "stuck" { "other" } else { "ready" };
    let dockerfile = format!("FROM orc/demo\nCOPY release /\nCOPY release /{ready}");
    machine
        .file("source/app/Dockerfile", &dockerfile)
        .file("source/app/release", release);
    let web = "  web:
    build: app
    command: demo sleep
    healthcheck: {test: [CMD, demo, cat, /ready], start_period: 1h, start_interval: 100ms}";
    let file = store("consistency: live, before_update: true") + web;
    server.push(&file, release);
}

#[track_caller]
fn await_release(machine: &Machine, release: &str) {
    eventually(&format!("`web` runs the release `{release}`"), || {
        machine.run("-p shop exec -T web demo cat /release").stdout == release
    });
}

/// Runs a command, and waits until the state has been saved because of it.
#[track_caller]
fn run_and_await_saved_state(machine: &Machine, command: &str) {
    let before = job(machine, "vault/state")["LastSuccessAt"].clone();
    machine.run(command).ok();
    eventually("the state is saved again", || {
        let state = job(machine, "vault/state");
        state["Running"] == false && state["LastSuccessAt"] != before
    });
}

/// Deploys the release `one` from Git, and backs it up. Returns the target's key too.
fn deploy_and_back_up(machine: &Machine) -> (GitServer<'_>, String) {
    let key = add_directory(machine, "vault");
    let server = GitServer::new(machine, GIT_SERVER);
    push_release(machine, &server, "one");
    machine.orc(&["git", "add", &server.url]).ok();
    machine.run("-p shop backup run").ok();
    (server, key)
}

/// Gives a new machine access to the commits of the old one.
fn serve_commits<'a>(new: &'a Machine, old: &Machine) -> GitServer<'a> {
    let served = old.work().join("served");
    new.shell(&format!("cp -r {} .", served.display())).ok();
    GitServer::new(new, GIT_SERVER)
}

fn restore(new: &Machine, old: &Machine, flags: &str) -> Outcome {
    new.install_restic();
    let vault = old.work().join("vault");
    new.run(&format!(
        "cluster restore --no-install --from {} {flags}",
        vault.display()
    ))
}

#[test]
#[ignore = "slow"]
fn a_restored_machine_runs_the_release_that_a_rollback_has_returned_to() {
    crate::support::skip_own_setup();
    for rollback in ["rollback", "rollback --with-data -y"] {
        let old = Machine::new("site-rollback-old");
        let (server, key) = deploy_and_back_up(&old);
        push_release(&old, &server, "two");
        run_and_await_saved_state(&old, "git sync");
        run_and_await_saved_state(&old, &format!("-p shop {rollback}"));

        let new = Machine::new("site-rollback-new");
        let _server = serve_commits(&new, &old);
        restore(&new, &old, &format!("--key {key}"))
            .exits(0)
            .never_says("suspended");
        new.run("git ls infra").says("rolled back");
        await_release(&new, "one");
    }
}

#[test]
#[ignore = "slow"]
fn a_machine_that_was_saved_during_a_rollout_can_still_roll_back() {
    crate::support::skip_own_setup();
    let old = Machine::new("site-rollout-old");
    let (server, key) = deploy_and_back_up(&old);
    push_release(&old, &server, "stuck");
    run_and_await_saved_state(&old, "git sync -d");

    let new = Machine::new("site-rollout-new");
    restore(&new, &old, &format!("--key {key}")).exits(0);
    await_release(&new, "stuck");
    new.run("-p shop rollback").ok();
    await_release(&new, "one");
}

#[test]
#[ignore = "slow"]
fn a_restore_to_an_earlier_time_deploys_newer_commits_only_on_request() {
    crate::support::skip_own_setup();
    let old = Machine::new("site-earlier-old");
    let (server, key) = deploy_and_back_up(&old);
    push_release(&old, &server, "two");

    let new = Machine::new("site-earlier-new");
    let _server = serve_commits(&new, &old);
    restore(
        &new,
        &old,
        &format!("--key {key} --at 2100-01-01T00:00:00Z"),
    )
    .exits(0)
    .says("`orc git resume infra`");
    new.run("git ls infra").says("suspended");
    await_release(&new, "one");
    new.run("git resume infra").ok();
    await_release(&new, "two");
}

#[test]
#[ignore = "slow"]
fn a_newer_commit_waits_until_the_data_of_its_stack_is_back() {
    crate::support::skip_own_setup();
    let old = Machine::new("site-commit-old");
    let (server, key) = deploy_and_back_up(&old);
    push_release(&old, &server, "two");
    old.run("engine stop").ok();

    let new = Machine::new("site-commit-new");
    let _server = serve_commits(&new, &old);
    // This holds up the restore between the state and the data.
    old.shell("mv vault/stacks hidden").ok();
    restore(&new, &old, &format!("--key {key}")).exits(1);
    new.run("git sync -d").ok();
    eventually("the commit waits", || {
        let detail = crate::git::row(&new, "shop")["Detail"].to_string();
        detail.contains("for the restore of `shop/store`")
    });
    await_release(&new, "one");
    old.shell("mv hidden vault/stacks").ok();
    restore(&new, &old, &format!("--key {key}")).ok();
    await_release(&new, "two");
}

#[test]
#[ignore = "slow"]
fn a_restored_machine_mounts_the_deployed_images_although_their_tags_have_moved() {
    const REGISTRY: &str = "127.0.0.1:5077";
    crate::support::skip_own_setup();
    let old = Machine::new("site-mounts-old");
    let key = add_directory(&old, "vault");
    let registry = Registry::new(&old, REGISTRY);
    old.file("tool/Dockerfile", "FROM orc/demo\nCOPY release /");
    let build = |release: &str| {
        old.file("tool/release", release);
        old.run("image build -t localhost/tool tool").ok();
    };
    build("deployed");
    let web = format!(
        "  web:
    image: orc/demo
    command: demo sleep
    pre_start: [{{image: localhost/tool, command: [demo, cat, /release]}}]
    volumes:
      - {{type: image, source: '{}', target: /pulled}}
      - {{type: image, source: localhost/tool, target: /built}}",
        registry.image
    );
    old.compose(&(store("consistency: live") + &web));
    old.run("up -d --wait").ok();
    build("only built");
    old.run("backup run").ok();
    registry.push(&old, "never-deployed");

    let new = Machine::new("site-mounts-new");
    registry.serve_on(&new, REGISTRY);
    restore(&new, &old, &format!("--key {key}")).ok();
    let read = |path: &str| new.run(&format!("-p shop exec -T web demo cat {path}"));
    eventually("`web` runs", || read("/built/release").code == 0);
    assert_eq!(read("/built/release").ok(), "deployed");
    assert_eq!(read("/pulled/etc/hello").ok(), "hello");
}

#[test]
#[ignore = "slow"]
fn a_target_that_two_machines_share_restores_only_the_chosen_one() {
    crate::support::skip_own_setup();
    let (production, staging) = (Machine::new("site-first"), Machine::new("site-second"));
    let key = add_directory(&production, "vault");
    let vault = production.work().join("vault");
    staging.install_restic();
    staging
        .run(&format!(
            "backup target add vault {} --key {key}",
            vault.display()
        ))
        .ok();
    for (machine, value) in [(&production, "real"), (&staging, "test")] {
        machine.compose(&store("")).run("up -d --wait").ok();
        put(machine, value);
        machine.run("backup run").ok();
    }

    let new = Machine::new("site-chosen");
    let refusal = restore(&new, &production, &format!("--key {key}"));
    refusal.exits(1).says("several clusters or machines");
    let parts = refusal.stderr.split('`');
    let earlier = parts.filter(|part| part.starts_with("--at")).min();
    let flags = format!("--key {key} {}", earlier.expect("a hint"));
    restore(&new, &production, &flags).ok();
    super::has(&new, "real");
}
