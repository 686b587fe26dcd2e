//! Stacks whose files are in submodules.

use super::sources::create_certificate;
use super::{remove_all, row};
use crate::support::{GitDaemon, GitServer, Machine, eventually};

/// Defines `release NAME`, which commits a working copy and pushes it, and `pin PARENT PATH NAME [URL]`.
const FUNCTIONS: &str = r#"set -e
git() { command git -c user.name=dev -c user.email=dev@example.org "$@"; }
commit() { git init -q -b main $1; git -C $1 add --ignore-removal .; git -C $1 commit -qm Change; }
release() { commit $1; git init -q --bare -b main served/$1.git; git -C $1 push -q ../served/$1.git main; }
pin() {
  git init -q -b main $1; mkdir -p $1/$2
  git -C $1 config -f .gitmodules submodule.$3.path $2
  git -C $1 config -f .gitmodules submodule.$3.url ${4:-../$3.git}
  git -C $1 update-index --add --cacheinfo 160000,$(git -C $3 rev-parse HEAD),$2
}
"#;

fn script(machine: &Machine, lines: &str) {
    machine.shell(&format!("{FUNCTIONS}{lines}")).ok();
}

#[test]
fn a_stack_builds_and_mounts_the_pinned_commits_of_nested_submodules() {
    let machine = Machine::new("git-submodules");
    let server = GitServer::new(&machine, "127.0.0.1:3000");
    machine
        .file("theme/color", "red")
        .file("docs/page", "unused");
    machine.file("app/Dockerfile", "FROM orc/demo\nCOPY theme/color /built");
    script(
        &machine,
        "release theme; pin app theme theme; release app; pin source app app",
    );
    // No stack needs this one, and its server does not have it.
    script(&machine, "commit docs; pin source docs docs");
    let file = "name: shop
services: {web: {build: app, command: demo sleep, stop_grace_period: 1s, volumes: ['./app/theme:/theme:ro']}}";
    server.push(file, "Start");
    machine
        .run(&format!("git add {} --interval 1h", server.url))
        .ok();
    let shows = |color: &str| {
        for path in ["/built", "/theme/color"] {
            assert_eq!(
                machine
                    .run(&format!("-p shop exec -T web demo cat {path}"))
                    .ok(),
                color
            );
        }
    };
    shows("red");

    machine.file("theme/color", "green");
    script(&machine, "release theme");
    machine.run("git sync").ok();
    shows("red");

    // The developer forgets to push the submodule.
    let container = machine.run("-p shop ps -q").ok().to_owned();
    machine.file("theme/color", "blue");
    script(
        &machine,
        "commit theme; pin app theme theme; release app; pin source app app",
    );
    server.commit("Prefer blue");
    machine
        .run("git sync")
        .exits(1)
        .says("cannot fetch submodule `app/theme`");
    assert_eq!(machine.run("-p shop ps -q").ok(), container);
    script(&machine, "git -C theme push -q ../served/theme.git main");
    machine.run("git sync").ok();
    shows("blue");

    for (option, code, result) in [
        ("submodule.app.update none", 1, "No such file"),
        ("--unset submodule.app.update", 0, "healthy"),
    ] {
        script(
            &machine,
            &format!("git -C source config -f .gitmodules {option}"),
        );
        server.commit("Toggle the submodule");
        machine.run("git sync").exits(code).says(result);
    }

    machine.shell("mv served/app.git served/gone.git").ok();
    machine.run("-p shop rollback").ok();
    shows("red");
    remove_all(&machine, &["shop"]);
}

#[test]
#[ignore = "slow"]
fn a_submodule_that_cannot_be_fetched_removes_no_discovered_stack() {
    let machine = Machine::new("git-submodule-stacks");
    let server = GitServer::new(&machine, "127.0.0.1:3000");
    let file = "services: {web: {image: orc/demo, scale: 0}}";
    for path in ["team/blog", "source/main/shop", "source/main/mail"] {
        machine.file(&format!("{path}/compose.yaml"), file);
    }
    machine.file("source/orc.yaml", "prune: true\ndiscover: '*/*'");
    script(&machine, "release team; pin source team team");
    server.commit("Start");
    machine
        .run(&format!("git add {} --interval 1s", server.url))
        .ok();
    machine.shell("mv served/team.git served/gone.git").ok();
    machine.run("engine restart").ok();
    machine
        .run("git sync")
        .exits(1)
        .says("cannot fetch submodule `team`");
    assert_eq!(row(&machine, "blog")["State"], "healthy");
    machine.shell("mv served/gone.git served/team.git").ok();
    machine.run("git sync").ok();

    script(&machine, "pin source team team $PWD/served/team.git");
    server.commit("Read a repository of the host");
    machine
        .run("git sync")
        .exits(1)
        .says("cannot have local submodules");
    remove_all(&machine, &["blog", "shop", "mail"]);
}

#[test]
#[ignore = "downloads an SSH server"]
fn an_ssh_source_fetches_a_private_https_submodule_with_its_key() {
    let machine = Machine::new("git-submodule-ssh");
    let repository = GitServer::local(&machine);
    let server = GitDaemon::ssh(&machine, "127.0.0.1:22");
    machine.file("theme/color", "red");
    script(
        &machine,
        "release theme; pin source lib theme https://127.0.0.1/theme.git; mv served/theme.git hidden",
    );
    let file = "services: {web: {image: orc/demo, scale: 0, volumes: ['./lib:/lib:ro']}}";
    repository.push(file, "Start");
    machine
        .shell("ssh-keygen -q -t ecdsa -N '' -f key && cp key.pub served/authorized_keys")
        .ok();
    machine.run(&format!(
        "git add git@127.0.0.1:infra.git --key key --host-key {}",
        server.greeting
    ));
    machine
        .run("git sync")
        .exits(1)
        .says("over SSH: ")
        .says("machine user");
    machine.shell("mv hidden served/theme.git").ok();
    machine.run("git sync").ok();
    machine.run("git rm infra --down").ok();
}

#[test]
#[ignore = "slow"]
fn a_preview_gets_the_token_only_for_the_submodules_of_its_source() {
    let machine = Machine::new("git-submodule-token");
    let repository = GitServer::local(&machine);
    create_certificate(&machine, "127.0.0.1");
    let _server = GitDaemon::http(&machine, &["127.0.0.1:443", "server.pem", "dev:token"]);
    machine
        .file("theme/color", "red")
        .file("payroll/color", "secret");
    machine.file(
        "source/orc.yaml",
        "stacks: {shop: {path: ., previews: {branches: '*'}}}",
    );
    script(
        &machine,
        "release payroll; release theme; pin source lib theme git@127.0.0.1:theme.git",
    );
    let file = "services: {web: {image: orc/demo, scale: 0, volumes: ['./lib:/lib:ro']}}";
    repository.push(file, "Start");
    let push = |branch: &str| {
        format!("git -C source push -q ../served/infra.git HEAD:refs/heads/{branch}")
    };
    let steal = "git -C source rm -qf --cached .gitmodules; rm source/.gitmodules; pin source lib payroll; commit source";
    script(
        &machine,
        &format!("{}; {steal}; {}", push("same"), push("other")),
    );
    machine
        .run("git add https://dev:token@127.0.0.1/infra.git --ca ca.pem")
        .ok();
    eventually("only one preview runs", || {
        let previews = row(&machine, "shop")["Previews"].clone();
        let detail = previews[0]["Detail"].to_string();
        previews[1]["State"] == "healthy"
            && detail.contains("only for submodules that the source's own branch has")
    });
    machine.run("git rm infra --down").ok();
}
