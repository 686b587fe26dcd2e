//! How commands end when their work is cut short.

use std::os::unix::net::UnixListener;

use crate::support::{Machine, eventually};

#[test]
fn a_command_that_has_not_finished_is_not_a_success() {
    let machine = Machine::new("cut-short");
    let stack = |migration_code: u8| {
        format!(
            "
services:
  migrate: {{image: orc/demo, command: [demo, exit, '{migration_code}']}}
  test: {{image: orc/demo, command: [demo, exit, '0'], depends_on: {{migrate: {{condition: service_completed_successfully}}}}}}
"
        )
    };
    let line = "up --exit-code-from test --abort-on-container-failure";
    machine.compose(&stack(3));
    machine.run(line).exits(1).says("`test` has no exit code");
    machine.compose(&stack(0));
    machine.run(line).exits(0);

    let orc = machine.orc_path();
    let script = format!(
        "({orc} run --rm -T --no-deps test demo cat /bin/demo; echo $? >code) | true; cat code"
    );
    assert_eq!(machine.shell(&script).ok().trim(), "141");
    machine.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn up_and_start_wait_for_the_dependencies_of_a_service_that_keeps_running() {
    let machine = Machine::new("running-dependent");
    let set_up = |migration: &str, port: u16| {
        machine.compose(&format!(
            "
services:
  migrate: {{image: orc/demo, command: demo {migration}, init: true}}
  db:
    {{image: orc/demo, command: demo serve, init: true, x-probe: {{http: {port}/healthz}},
     healthcheck: {{interval: 200ms, retries: 15, start_period: 1ms}}}}
  web:
    image: orc/demo
    command: demo sleep
    init: true
    depends_on: {{migrate: {{condition: service_completed_successfully}}, db: {{condition: service_healthy}}}}
"
        ))
    };
    set_up("exit 0", 80).run("up -d").ok();
    let pid = machine.container("web")["Pid"].clone();
    machine.run("up -d").ok();
    machine.run("start").ok();

    set_up("exit 3", 80);
    for line in ["up -d", "compose up -d web", "start web"] {
        machine.run(line).exits(1).says("`migrate`");
    }
    set_up("sleep", 80)
        .run("up -d --wait-timeout 1")
        .exits(1)
        .says("timeout waiting for dependencies");
    machine.run("stop migrate").ok();
    set_up("exit 0", 81).run("up -d").exits(1).says("`db`");
    machine.run("up -d --no-deps web").ok();
    assert_eq!(machine.container("web")["Pid"], pid);
    machine.leaves_nothing();
}

#[test]
fn docker_can_stop_its_compose_plugin() {
    let machine = Machine::new("plugin-socket");
    machine.compose("services: {web: {image: orc/demo, command: [demo, sleep]}}");
    let docker = UnixListener::bind(machine.work().join("socket")).expect("a socket");
    let orc = machine.orc_path();
    let script = format!(
        "exec >out 2>&1; (DOCKER_CLI_PLUGIN_SOCKET=socket {orc} compose up; echo $? >code) &"
    );
    machine.shell(&script).ok();
    let state = || machine.run("ps -a --format {{.State}}").stdout;
    eventually("the service runs", || state() == "running\n");
    drop(docker.accept().expect("the plugin has connected"));
    eventually("the plugin exits", || {
        machine.shell("cat code").stdout == "130\n"
    });
    assert_eq!(state(), "exited\n");
    machine.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn up_stays_attached_while_another_command_replaces_or_restarts_its_container() {
    let machine = Machine::new("attached-replaced");
    let set_up = |version: u8| {
        machine.compose(&format!(
            "services: {{web: {{image: orc/demo, command: demo count, environment: [V={version}]}}}}"
        ));
    };
    set_up(1);
    let up = machine.start("compose up --no-color");
    let has_started = |times: usize| {
        eventually("the first line of the new run is shown", || {
            let text = up.text();
            text.lines().filter(|line| line.ends_with("| 1")).count() == times
        });
    };
    has_started(1);
    set_up(2);
    machine.run("compose up -d").ok();
    has_started(2);
    machine.run("compose restart").ok();
    has_started(3);
    machine.run("compose stop").ok();
    eventually("`up` ends", || machine.pids_of("up --no-color").is_empty());
    drop(up);
    machine.leaves_nothing();
}

#[test]
fn the_help_names_compose_because_tools_detect_it_by_that() {
    let machine = Machine::new("compose-help");
    for line in ["compose", "compose --help"] {
        machine.run(line).exits(0).says("Usage: docker compose");
    }
    machine.run("--help").exits(0).says("Usage: orc");
}
