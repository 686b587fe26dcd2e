//! `include` of a Git URL.

use crate::support::{GitServer, Machine};

const UPSTREAM: &str = "services:
  db: {image: orc/demo, command: demo sleep, init: true, environment: {RELEASE: one}}";

#[test]
fn an_included_repository_needs_consent_only_for_its_own_access() {
    let machine = Machine::new("include-git");
    let server = GitServer::new(&machine, "127.0.0.1:9418");
    server.push(UPSTREAM, "first");
    let own = format!(
        "name: shop
include: ['{}#main']
services:
  db: {{environment: {{OWNER: shop}}}}
  web: {{image: orc/demo, command: demo sleep, init: true, volumes: ['./data:/data'], env_file: web.env}}",
        server.url
    );
    machine.compose(&own).file("web.env", "PASSWORD=secret");
    machine.run("up -d").exits(0).never_says("asks for access");
    let variables = || machine.run("exec db demo env");
    variables().says("RELEASE=one").says("OWNER=shop");

    let private = machine.work().join("web.env").display().to_string();
    let second = UPSTREAM.replace("one}", &format!("two}}, env_file: {private}"));
    server.push(&second, "second");
    let refused = machine.run("up -d");
    refused
        .exits(1)
        .says(&format!("it reads {private}"))
        .never_says("`web`");
    variables().says("RELEASE=one");
    machine.run("up -d --yes").ok();
    variables().says("RELEASE=two");
    machine
        .run("run --rm db demo env")
        .exits(0)
        .says("RELEASE=two");
    machine
        .run("bundle -o shop.tar")
        .exits(1)
        .says("cannot include a URL");

    drop(server);
    machine.run("down -v").exits(0).never_says("cannot fetch");
    machine
        .run("config")
        .exits(1)
        .says("cannot fetch")
        .says("compose.yaml:2");
}

#[test]
fn two_addresses_with_the_same_service_do_not_hide_its_access() {
    let machine = Machine::new("include-twice");
    let server = GitServer::new(&machine, "127.0.0.1:9418");
    let privileged = UPSTREAM.replace("init: true", "privileged: true");
    machine.file("source/copy.yaml", &privileged);
    server.push(&privileged, "first");
    let url = &server.url;
    machine.compose(&format!("include: ['{url}#main', '{url}#main:copy.yaml']"));
    machine.run("up -d").exits(1).says("`db` has `privileged");
}

#[test]
fn a_git_managed_stack_refuses_a_url() {
    let machine = Machine::new("include-managed");
    let server = GitServer::local(&machine);
    server.push("name: shop\ninclude: ['oci://127.0.0.1:1/db']", "first");
    let added = machine.run(&format!("git add --dry-run {}", server.url));
    added
        .exits(1)
        .says("cannot include a URL")
        .says("submodule");
}
