//! Restart policies: attempts, delays, and the effect of a stop.

use crate::support::{Machine, eventually};

#[test]
fn attempts_are_counted_and_limited() {
    let machine = Machine::new("attempts");
    machine.compose(
        "
services:
  deployed:
    image: orc/demo
    command: [demo, exit, '3']
    deploy: {restart_policy: {condition: on-failure, max_attempts: 2}}
  plain:
    image: orc/demo
    command: [demo, exit, '4']
    restart: on-failure:1
",
    );
    machine.orc(&["up", "-d"]);
    eventually("both stopped retrying", || {
        let ps = machine.orc(&["ps", "-a"]);
        let text = ps.ok();
        // Between two exits the container runs, with the same count.
        let ended = text.contains("exited (3)") && text.contains("exited (4)");
        ended && text.contains("restarted 2 times") && text.contains("restarted once")
    });
    let codes: Vec<_> = machine
        .ps()
        .iter()
        .map(|container| container["ExitCode"].clone())
        .collect();
    assert!(
        codes.contains(&3.into()) && codes.contains(&4.into()),
        "{codes:?}"
    );
    machine.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn up_stays_attached_while_a_service_with_a_volume_restarts() {
    let machine = Machine::new("restart-with-volume");
    machine.compose(
        "
services:
  job: {image: orc/demo, command: demo exit 3 1, restart: 'on-failure:2', volumes: ['data:/data']}
volumes: {data: }
",
    );
    machine.run("up --exit-code-from job").exits(3);
    machine.run("ps -a").says("restarted 2 times");
    machine.leaves_nothing();
}

#[test]
fn a_crash_loop_reports_its_next_attempt() {
    let machine = Machine::new("crash-loop");
    machine.compose(
        "
services:
  web:
    image: orc/demo
    command: [demo, exit, '3']
    restart: always
",
    );
    machine.orc(&["up", "-d"]);
    eventually("the delay is shown", || {
        machine.orc(&["ps"]).ok().contains("restarting in")
    });
    machine.leaves_nothing();
}

#[test]
fn a_stopped_service_stays_stopped_whatever_its_policy() {
    let machine = Machine::new("stopped");
    machine.compose(
        "
services:
  web: {image: orc/demo, command: [demo, serve], restart: always}
  one: {image: orc/demo, command: [demo, sleep], restart: unless-stopped}
",
    );
    machine.orc(&["up", "-d"]).ok();
    machine.orc(&["stop", "-t", "1", "one"]).ok();
    machine.kill_engine();
    eventually("another engine knows the stack", || machine.ps().len() == 2);
    assert!(machine.pids_of("demo sleep").is_empty());
    assert_eq!(machine.pids_of("demo serve").len(), 1);
    machine.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn attempts_follow_their_delay_and_are_forgotten_after_the_window() {
    let machine = Machine::new("window");
    machine.compose(
        "
services:
  lasting:
    image: orc/demo
    command: [demo, exit, '3', '1']
    deploy: {restart_policy: {condition: any, max_attempts: 1, window: 500ms}}
  short:
    image: orc/demo
    command: [demo, exit, '4', '1']
    deploy: {restart_policy: {condition: any, max_attempts: 1, window: 1h}}
  waiting:
    image: orc/demo
    command: [demo, exit, '5']
    deploy: {restart_policy: {condition: on-failure, delay: 2h}}
  never:
    image: orc/demo
    command: [demo, exit, '6']
    deploy: {restart_policy: {condition: none}}
",
    );
    machine.orc(&["up", "-d"]);
    let restarts = |service: &str| {
        machine.container(service)["Restarts"]
            .as_u64()
            .unwrap_or_default()
    };
    eventually(
        "a container that ran long enough is always restarted",
        || restarts("lasting") >= 3,
    );
    assert_eq!(
        (restarts("short"), restarts("waiting"), restarts("never")),
        (1, 0, 0)
    );
    machine
        .orc(&["ps", "waiting"])
        .exits(0)
        .says("restarting in 1h");
    assert_eq!(machine.container("never")["State"], "exited");
    machine.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn restart_waits_for_the_services_that_restart_with_it() {
    let machine = Machine::new("restart-dependents");
    machine.compose(
        "
services:
  db: {image: orc/demo, command: [demo, sleep]}
  web:
    image: orc/demo
    command: [demo, stubborn]
    stop_grace_period: 1s
    depends_on: {db: {condition: service_started, restart: true}}
  top:
    image: orc/demo
    command: [demo, sleep]
    depends_on: {web: {condition: service_started, restart: true}}
",
    );
    machine.orc(&["up", "-d"]).ok();
    let pids = || ["db", "web", "top"].map(|service| machine.container(service)["Pid"].clone());
    let before = pids();
    machine.orc(&["restart", "db"]).ok();
    let after = pids();
    assert!(
        before
            .iter()
            .zip(&after)
            .all(|(before, after)| before != after),
        "{before:?} {after:?}"
    );
    assert!(
        machine
            .ps()
            .iter()
            .all(|container| container["State"] == "running")
    );
    machine.orc(&["restart", "--no-deps", "db"]).ok();
    assert_eq!(pids()[1..], after[1..]);
    machine.leaves_nothing();
}
