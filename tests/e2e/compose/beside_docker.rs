//! `orc docker link`, and a host that still has Docker.

use super::STACK;
use crate::support::{Dockerd, Machine};

/// Returns a function that runs a script with Docker's settings and the linked commands in the work directory.
fn with_links(machine: &Machine) -> impl Fn(&str) -> crate::support::Outcome {
    let orc = machine.orc_path();
    move |script| {
        machine.shell(&format!(
            "export DOCKER_CONFIG=$PWD/docker PATH=$PWD/commands:$PATH; orc() {{ {orc} \"$@\"; }}; {script}"
        ))
    }
}

#[test]
fn link_replaces_docker_compose_and_unlink_restores_it() {
    let machine = Machine::new("link");
    let shell = with_links(&machine);
    shell("mkdir -m 777 docker commands && echo former >commands/docker-compose").ok();
    for _ in 0..2 {
        shell("orc docker link --bin-dir $PWD/commands")
            .exits(0)
            .never_says("warning");
    }
    shell("docker-compose").exits(0).says("Usage");
    shell("docker-compose -v")
        .exits(0)
        .says("Docker Compose version v");
    let metadata = shell("docker/cli-plugins/docker-compose docker-cli-plugin-metadata");
    assert_eq!(metadata.json()[0]["SchemaVersion"], "0.1.0");
    shell("orc docker unlink --bin-dir $PWD/commands").ok();
    assert_eq!(
        shell("cat commands/*; ls docker/cli-plugins").ok(),
        "former"
    );
}

#[test]
#[ignore = "downloads Docker's client"]
fn docker_runs_orc_as_its_compose_plugin() {
    let machine = Machine::new("plugin");
    machine.compose(STACK);
    let shell = with_links(&machine);
    let docker = crate::support::tools().join("docker");
    let docker = |line: &str| shell(&line.replace("docker ", &format!("'{}' ", docker.display())));
    shell("mkdir -m 777 docker commands && orc docker link --bin-dir $PWD/commands").ok();
    docker("docker compose version").exits(0).says("+orc-");
    docker("docker --log-level error compose up -d").ok();
    machine.run("ps").exits(0).says("web-1");
    docker("DOCKER_HOST=tcp://127.0.0.1:1 docker compose down -v")
        .exits(1)
        .says("does not connect to Docker");
    docker("docker compose ps").exits(0).says("shop-web-1");
    docker("docker compose down -v").ok();
    assert_eq!(machine.run("ls -q").ok(), "");
}

#[test]
#[ignore = "downloads Docker"]
fn no_command_succeeds_silently_on_a_half_switched_host() {
    let machine = Machine::new("half-switched");
    let _docker = Dockerd::start(&machine);
    machine.with_box().compose(
        "name: shop
services: {web: {image: app, command: sleep 600, init: true}}",
    );
    let shell =
        |script: &str| machine.with_tools(&format!("export DOCKER_CONFIG=$PWD/docker\n{script}"));
    let build = |release: &str| {
        let label = format!("echo 'RUN echo {release} >/release' >>box/Dockerfile");
        shell(&format!(
            "{label}; DOCKER_BUILDKIT=0 docker build -qt app box"
        ))
        .ok();
    };
    let settings = r#"{"psFormat": "", "auths": {"registry.invalid": {"auth": "YTpi"}}}"#;
    machine.file("docker/config.json", settings);
    build("one");
    shell("docker-compose up -d").ok();

    let linked = shell("orc docker link --bin-dir commands");
    linked.exits(0).says("shop in /").says("still use Docker");
    for command in ["stop", "up -d", "ps -q", "exec web true"] {
        let refused = shell(&format!("docker compose {command}"));
        refused.exits(1).says("`orc import docker`");
    }
    machine
        .run("stop")
        .exits(0)
        .says("Docker runs project `shop`");
    shell("docker compose -p other ps").ok();
    machine.run("import docker").ok();

    let deploy = || shell("docker compose up -d; docker compose exec web cat /release");
    assert_eq!(deploy().says("Running").ok(), "one");
    build("two");
    assert_eq!(deploy().ok(), "two");
    deploy().says("Running").never_says("Image");

    assert_eq!(shell("docker ps -q").ok(), "");
    shell("orc docker link --bin-dir commands --yes").ok();
    let name = shell("docker inspect -f {{.Name}} $(docker compose ps -q)");
    assert_eq!(name.ok(), "/shop-web-1");
    shell("docker --context orc compose stop").ok();
    shell("orc docker unlink --bin-dir commands")
        .exits(0)
        .says("orc still has `shop`");
    assert_eq!(shell("docker context ls -q").ok(), "default");
    let restored = shell("tr -d '\\n' <docker/config.json").json().remove(0);
    assert_eq!(
        restored,
        settings.parse::<serde_json::Value>().expect("JSON")
    );
}
