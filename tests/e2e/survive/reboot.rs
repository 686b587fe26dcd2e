//! Reboots: all processes, interfaces and mounts are gone, and only the disk remains.

use crate::support::Machine;

const STACK: &str = "
services:
  db:
    image: orc/demo
    command: [demo, store]
    restart: always
    volumes: ['data:/data']
    healthcheck: {test: [CMD, demo, get, 'http://127.0.0.1/healthz'], interval: 1s, start_period: 20s, start_interval: 50ms}
  web:
    image: orc/demo
    command: [demo, serve]
    restart: unless-stopped
    ports: ['8080:80']
    depends_on: {db: {condition: service_healthy}}
    healthcheck: {test: [CMD, demo, get, 'http://127.0.0.1/healthz'], interval: 1s, start_period: 20s, start_interval: 50ms}
  idle: {image: orc/demo, command: [demo, sleep, '1000'], restart: unless-stopped}
  once: {image: orc/demo, command: [demo, sleep, '2000']}
volumes: {data: {}}
";

/// Returns the start time of a service's container.
fn start_time(machine: &Machine, service: &str) -> String {
    let id = machine.orc(&["ps", "-q", service]).ok().to_owned();
    let path = format!("\"$ORC_DATA_DIR\"/containers/{id}/started.json");
    machine
        .shell(&format!(
            "grep -o '\"started_at_ms\":[0-9]*' {path} | cut -d: -f2"
        ))
        .ok()
        .to_owned()
}

/// A single machine reboots: containers with a restart policy start in the order of `depends_on`, with
/// their data and ports. Containers without a policy, or stopped by the user, stay stopped.
#[test]
fn f29_a_stack_returns_in_order_after_a_reboot() {
    let mut machine = Machine::new("reboot");
    machine.compose(STACK);
    machine
        .orc(&["up", "-d", "--wait", "db", "web", "idle", "once"])
        .ok();
    machine
        .orc(&[
            "exec",
            "-T",
            "db",
            "demo",
            "put",
            "http://127.0.0.1/kv/kept",
            "yes",
        ])
        .ok();
    machine.orc(&["stop", "-t", "0", "idle"]).ok();
    machine.reboot();
    // The first command starts the engine. After `orc engine install` its service starts it at
    // boot.
    machine.orc(&["ps"]).ok();
    machine.answers("127.0.0.1:8080");
    assert!(
        start_time(&machine, "db") < start_time(&machine, "web"),
        "in the order of `depends_on`"
    );
    machine
        .orc(&[
            "exec",
            "-T",
            "db",
            "demo",
            "get",
            "http://127.0.0.1/kv/kept",
        ])
        .exits(0)
        .says("yes");
    assert!(
        machine.pids_of("demo sleep").is_empty(),
        "stopped containers and those without a policy stay stopped"
    );
    let states = machine.ps();
    let exited = |service: &str| {
        states
            .iter()
            .any(|container| container["Service"] == service && container["State"] == "exited")
    };
    assert!(exited("idle") && exited("once"), "{states:?}");
    machine.leaves_nothing();
}

/// Another program takes a published port during a reboot: the error names that program, other
/// services run, and the stack gets the port as soon as it is free.
#[test]
fn f29_a_port_taken_during_a_reboot_is_reported() {
    let mut machine = Machine::new("reboot-port");
    machine.compose(STACK);
    machine.orc(&["up", "-d", "--wait", "db", "web"]).ok();
    machine.reboot();
    let taken = machine.listen("0.0.0.0:8080");
    machine.orc(&["ps"]).ok();
    crate::support::eventually("the conflict is reported", || {
        machine
            .orc(&["ps", "-a"])
            .stdout
            .contains("cannot publish port 8080/tcp")
    });
    drop(taken);
    machine.answers("127.0.0.1:8080");
    machine.leaves_nothing();
}

#[test]
fn a_container_keeps_its_files_if_a_power_cut_empties_its_unsynced_records() {
    let mut machine = Machine::new("torn-records");
    machine.compose("services: {db: {image: orc/demo, command: demo sleep, restart: always}}");
    machine.run("up -d").ok();
    machine.run("exec -T db demo write /row kept").ok();
    machine.reboot();
    let in_data = |script: &str| machine.shell(&format!("cd \"$ORC_DATA_DIR\" && {script}"));
    in_data("truncate -s 0 containers/*/started.json snapshots/*/layers").ok();
    crate::support::eventually("the container runs again", || {
        machine.run("exec -T db demo cat /row").stdout.trim() == "kept"
    });
    in_data("test -s snapshots/*/layers && ! grep 'cannot adopt' engine.log").ok();
    machine.leaves_nothing();
}
