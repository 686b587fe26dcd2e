//! Options of updates and rollbacks: parallelism, delay, monitor time and failure action.

use std::process::Stdio;

use crate::support::{Machine, eventually};

/// Returns a file with one service and this `deploy` attribute.
fn service(version: u32, command: &str, deploy: &str) -> String {
    format!(
        "
services:
  web:
    image: orc/demo
    command: {command}
    environment: {{REVISION: '{version}'}}
    deploy: {{{deploy}}}
"
    )
}

const SLEEP: &str = "[demo, sleep]";
const FAIL: &str = "[demo, exit, '3']";

/// Returns the start times of the containers in milliseconds, the earliest first.
fn start_times(machine: &Machine) -> Vec<u64> {
    let ids = machine.orc(&["ps", "-q", "web"]).ok().to_owned();
    let start = |id: &str| {
        let path = format!("\"$ORC_DATA_DIR\"/containers/{id}/started.json");
        let at = machine.shell(&format!(
            "grep -o '\"started_at_ms\":[0-9]*' {path} | cut -d: -f2"
        ));
        at.ok().parse().expect("a time")
    };
    let mut start_times: Vec<u64> = ids.lines().map(start).collect();
    start_times.sort_unstable();
    start_times
}

fn running_versions(machine: &Machine) -> Vec<String> {
    let replicas = machine.orc(&["ps", "-q", "web"]).ok().lines().count();
    let version = |index: usize| {
        let index = index.to_string();
        let env = [
            "exec", "-T", "--index", &index, "web", "demo", "env", "REVISION",
        ];
        machine.orc(&env).stdout.trim().to_owned()
    };
    (1..=replicas).map(version).collect()
}

#[test]
#[ignore = "slow"]
fn an_update_follows_its_parallelism_and_delay() {
    let machine = Machine::new("update-pace");
    let deploy = |config: &str| format!("replicas: 3, update_config: {{monitor: 100ms, {config}}}");
    let up = |version: u32, config: &str| {
        machine.compose(&service(version, SLEEP, &deploy(config)));
        machine.orc(&["up", "-d", "--wait", "-t", "1"]).ok();
        assert_eq!(running_versions(&machine), vec![version.to_string(); 3]);
    };
    up(1, "parallelism: 1");
    up(2, "parallelism: 1, delay: 2s");
    let paced = start_times(&machine);
    assert!(
        paced[1] >= paced[0] + 2_000 && paced[2] >= paced[1] + 2_000,
        "{paced:?}"
    );
    // The containers must start together. One by one would take an hour per container.
    up(3, "parallelism: 0, delay: 1h");
    machine.leaves_nothing();
}

#[test]
fn an_update_continues_up_to_its_failure_ratio() {
    let machine = Machine::new("update-failures");
    for continues in [
        "failure_action: continue",
        "failure_action: pause, max_failure_ratio: 1",
    ] {
        let deploy = format!("replicas: 2, update_config: {{{continues}}}");
        machine.compose(&service(1, SLEEP, &deploy));
        machine.orc(&["up", "-d", "--wait"]).ok();
        machine.compose(&service(2, FAIL, &deploy));
        machine.orc(&["up", "-d", "-t", "1"]);
        eventually(&format!("all were replaced: {continues}"), || {
            machine.pids_of("demo sleep").is_empty()
                && machine.ps().iter().all(|web| web["ExitCode"] == 3)
        });
        machine.orc(&["down", "-t", "1"]).ok();
    }
    machine.leaves_nothing();
}

/// Starts an update that fails in all replicas at once and rolls back with these options.
fn roll_back_failed_update(machine: &Machine, rollback: &str) {
    let deploy = |rollback: &str| {
        format!(
            "replicas: 3, update_config: {{parallelism: 0, monitor: 10s, failure_action: rollback}}, \
             rollback_config: {{{rollback}}}"
        )
    };
    machine.compose(&service(1, SLEEP, &deploy(rollback)));
    machine.orc(&["up", "-d", "--wait"]).ok();
    machine.compose(&service(2, FAIL, &deploy(rollback)));
    machine
        .orc(&["up", "-d", "--wait", "-t", "1"])
        .exits(1)
        .says("rolled back");
    assert_eq!(running_versions(machine), ["1", "1", "1"]);
}

#[test]
#[ignore = "slow"]
fn a_rollback_follows_its_own_parallelism() {
    let machine = Machine::new("rollback-pace");
    roll_back_failed_update(&machine, "parallelism: 1, delay: 2s, monitor: 100ms");
    // Slots without a container are filled at once. Failed containers are replaced one by one.
    let paced = start_times(&machine);
    assert!(paced[2] >= paced[0] + 2_000, "{paced:?}");
    machine.orc(&["down", "-t", "1"]).ok();
    roll_back_failed_update(&machine, "parallelism: 0, delay: 1h, monitor: 100ms");
    machine.leaves_nothing();
}

#[test]
fn a_rollback_returns_to_the_image_before_a_build() {
    let machine = Machine::new("rollback-build");
    let up = |command: &str, settings: &str, flags: &str| {
        let dockerfile = format!("FROM orc/demo\nCMD [\"demo\", {command}]\n");
        let deploy = "{replicas: 2, update_config: {monitor: '${MONITOR:-1m}', failure_action: rollback}, rollback_config: {monitor: 1ms}}";
        machine
            .file("app/Dockerfile", &dockerfile)
            .compose(&format!(
                "services: {{web: {{build: app, x-probe: {{tcp: 80}}, deploy: {deploy}, {settings}}}}}"
            ))
            .run(&format!("up -d --wait --build -t 1{flags}"))
    };
    up("\"tcp-echo\", \"80\"", "", "").ok();
    for (settings, flags) in [
        ("", " --force-recreate"),
        ("", ""),
        ("environment: [NEW=1]", ""),
    ] {
        let before = machine.pids_of("demo tcp-echo");
        up("\"exit\", \"3\"", settings, flags)
            .exits(1)
            .says("rolled back");
        let after = machine.pids_of("demo tcp-echo");
        let untouched = after.iter().filter(|pid| before.contains(pid)).count();
        assert_eq!((after.len(), untouched), (2, 1), "{settings}{flags}");
    }
    machine.file(".env", "MONITOR=1ms");
    up("\"serve\", \"80\"", "", "").ok();
    assert_eq!(machine.pids_of("demo serve").len(), 2);
    machine.leaves_nothing();
}

/// Returns a file with a service. Version 1 is healthy while a file exists, and adds `first` to its
/// check. Version 2 is never healthy.
fn service_with_check(version: u32, first: &str, rollback: &str) -> String {
    let test = if version == 1 {
        format!("[CMD, demo, stat, /state/ok], {first}")
    } else {
        "[CMD, demo, exit, '1']".to_owned()
    };
    let deploy = format!(
        "update_config: {{failure_action: rollback, order: stop-first}}, rollback_config: {{{rollback}}}"
    );
    let health =
        format!("    x-on-unhealthy: none\n    healthcheck: {{test: {test}, interval: 200ms}}\n");
    let more = format!("{health}    volumes: ['state:/state']\n    deploy:");
    let volumes = "volumes: {state: {external: true, name: tool_state}}\n";
    service(version, SLEEP, &deploy).replace("    deploy:", &more) + volumes
}

/// Creates a machine with a tool stack that shares the volume of `web`, in order to change its
/// health.
fn with_tool_stack(name: &str) -> Machine {
    let machine = Machine::new(name);
    machine.file(
        "tool.yaml",
        "
name: tool
services: {box: {image: orc/demo, command: [demo, stubborn], volumes: ['state:/state']}}
volumes: {state: }
",
    );
    machine.orc(&["-f", "tool.yaml", "up", "-d"]).ok();
    machine
}

fn run_tool(machine: &Machine, tool: &[&str]) {
    machine
        .orc(&[&["-f", "tool.yaml", "exec", "-T", "box", "demo"], tool].concat())
        .ok();
}

fn remove_tool_stack(machine: &Machine) {
    machine
        .orc(&["-f", "tool.yaml", "down", "-v", "-t", "0"])
        .ok();
}

#[test]
#[ignore = "slow"]
fn a_failed_rollback_follows_its_own_failure_action() {
    let machine = with_tool_stack("rollback-fails");
    for (rollback, end) in [
        ("failure_action: pause", "update paused"),
        ("failure_action: continue", "rolled back"),
        ("failure_action: pause, max_failure_ratio: 1", "rolled back"),
    ] {
        run_tool(&machine, &["write", "/state/ok", "yes"]);
        machine.compose(&service_with_check(1, "retries: 3", rollback));
        machine.orc(&["up", "-d", "--wait"]).ok();
        run_tool(&machine, &["rm", "/state/ok"]);
        machine.compose(&service_with_check(2, "", rollback));
        machine
            .orc(&["up", "-d", "--wait", "-t", "1"])
            .exits(1)
            .says(end);
        machine.orc(&["down", "-t", "1"]).ok();
    }
    remove_tool_stack(&machine);
    machine.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn a_rollback_follows_its_own_order_and_monitor_time() {
    let machine = with_tool_stack("rollback-order");
    let rollback = "order: start-first, monitor: 8s";
    let first = "start_period: 10m, start_interval: 200ms, retries: 3";
    run_tool(&machine, &["write", "/state/ok", "yes"]);
    machine.compose(&service_with_check(1, first, rollback));
    machine.orc(&["up", "-d", "--wait"]).ok();
    run_tool(&machine, &["rm", "/state/ok"]);
    machine.compose(&service_with_check(2, "", rollback));
    let mut up = machine
        .orc_command(&["up", "-d", "--wait", "-t", "1"])
        .stderr(Stdio::null())
        .spawn()
        .expect("orc starts");
    // The restored container is not healthy yet, so the failed one must stay.
    eventually("both run", || machine.pids_of("demo sleep").len() == 2);
    run_tool(&machine, &["write", "/state/ok", "yes"]);
    assert_eq!(up.wait().expect("it exits").code(), Some(1));
    let now = machine
        .shell("date +%s%3N")
        .ok()
        .parse::<u64>()
        .expect("milliseconds");
    assert_eq!(running_versions(&machine), ["1"]);
    assert!(
        now >= start_times(&machine)[0] + 8_000,
        "the rollback is monitored for longer than by default"
    );
    machine.orc(&["down", "-t", "1"]).ok();
    remove_tool_stack(&machine);
    machine.leaves_nothing();
}
