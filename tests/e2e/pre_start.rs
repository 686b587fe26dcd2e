//! Pre-start steps. Each runs to completion in its own container before the service starts.

use crate::support::{Machine, eventually};

#[test]
fn steps_run_in_order_with_the_volumes_names_and_log_of_the_service() {
    let machine = Machine::new("pre-start");
    machine.compose(
        "
services:
  db: {image: orc/demo, command: [demo, serve]}
  web:
    image: orc/demo
    command: [demo, cat, /data/first, /data/second]
    user: '1000'
    environment: {WHO: service}
    volumes: ['data:/data']
    depends_on: [db]
    pre_start:
      - {command: [demo, write, /data/first, one], user: root}
      - {command: [demo, write, /data/second, two], user: root}
      - {command: [demo, env, WHO], environment: {WHO: the step}}
      - {command: [demo, id], working_dir: /tmp}
      - {command: [demo, get, 'http://db/']}
volumes: {data: {}}
",
    );
    machine.orc(&["up", "-d", "--wait"]).ok();
    let log = machine.orc(&["logs", "--no-log-prefix", "web"]);
    log.exits(0).says("the step").says("uid=1000").says("/tmp");
    assert!(
        log.stdout.trim_end().ends_with("onetwo") || log.stdout.trim_end().ends_with("one\ntwo"),
        "{log}"
    );
    machine.leaves_nothing();
}

#[test]
fn a_failed_step_keeps_its_service_from_starting() {
    let machine = Machine::new("pre-start-fails");
    let compose = |code: &str| {
        format!(
            "
services:
  web:
    image: orc/demo
    command: [demo, sleep, '1000']
    pre_start: [{{command: [demo, exit, '{code}']}}, {{command: [demo, echo, second step]}}]
  after: {{image: orc/demo, command: [demo, sleep, '2000'], depends_on: [web]}}
"
        )
    };
    machine.compose(&compose("3"));
    let why = "`pre_start` step 1 `demo exit 3`: it exited with code 3";
    machine.orc(&["up", "-d"]).exits(1).says(why);
    machine.orc(&["ps", "-a"]).exits(0).says(why);
    machine.orc(&["why", "web"]).says(why);
    machine
        .orc(&["logs", "web"])
        .exits(0)
        .never_says("second step");
    assert!(machine.pids_of("demo sleep").is_empty());
    machine.compose(&compose("0"));
    machine.orc(&["up", "-d", "--wait"]).ok();
    machine.orc(&["logs", "web"]).exits(0).says("second step");
    machine.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn a_step_runs_once_for_a_service_unless_it_is_per_replica() {
    let machine = Machine::new("pre-start-replicas");
    machine.compose(
        "
services:
  web:
    image: orc/demo
    command: [demo, sleep, '1000']
    restart: always
    scale: 3
    pre_start: [{command: [demo, echo, once]}, {command: [demo, echo, each], per_replica: true}]
",
    );
    machine.orc(&["up", "-d", "--wait"]).ok();
    let count = |word: &str| {
        machine
            .orc(&["logs", "--no-log-prefix", "web"])
            .ok()
            .matches(word)
            .count()
    };
    assert_eq!((count("once"), count("each")), (1, 3));
    machine
        .orc(&["up", "-d", "--wait", "--scale", "web=4"])
        .ok();
    assert_eq!(
        (count("once"), count("each")),
        (1, 4),
        "a new replica runs only the `per_replica` step"
    );
    let before = machine.pids_of("sleep 1000");
    machine.kill(before[0], "KILL");
    eventually("it is back", || {
        let now = machine.pids_of("sleep 1000");
        now.len() == 4 && now != before
    });
    assert_eq!(
        (count("once"), count("each")),
        (1, 4),
        "a restart by policy does not run the steps again"
    );
    machine.leaves_nothing();
}

#[test]
fn a_long_step_can_be_stopped_and_outlives_the_engine() {
    let machine = Machine::new("pre-start-long");
    machine.compose(
        "
services:
  web:
    image: orc/demo
    command: [demo, sleep, '1000']
    pre_start: [{command: [demo, stubborn]}]
  other: {image: orc/demo, command: [demo, sleep, '2000']}
",
    );
    // Starts the engine first. Otherwise it would be a child of the command below.
    machine.orc(&["up", "-d", "other"]).ok();
    let mut up = machine
        .orc_command(&["up", "-d"])
        .spawn()
        .expect("nsenter is installed");
    let step = || machine.pids_of("demo stubborn");
    eventually("the step runs", || step().len() == 1);
    machine.orc(&["stop", "-t", "1"]).ok();
    eventually("it is killed", || step().is_empty());
    up.wait().expect("it has exited");
    let mut up = machine
        .orc_command(&["up", "-d"])
        .spawn()
        .expect("nsenter is installed");
    eventually("it runs again", || step().len() == 1);
    let first = step();
    machine.orc(&["engine", "stop"]).ok();
    up.wait().expect("it has exited");
    machine.orc(&["up", "-d", "other"]).ok();
    assert_eq!(step(), first);
    machine.orc(&["engine", "stop"]).ok();
    machine.orc(&["stop", "-t", "1", "web"]).ok();
    eventually("the next engine kills it on request", || step().is_empty());

    machine.compose(
        "services:
  web:
    image: orc/demo
    command: demo sleep
    pre_start: [{command: [demo, echo, one]}, {command: [demo, sleep, '999']}, {command: [demo, echo, three]}]",
    );
    let mut up = machine
        .orc_command(&["up", "-d"])
        .spawn()
        .expect("nsenter is installed");
    let step = || machine.pids_of("demo sleep 999");
    eventually("the second step runs", || step().len() == 1);
    machine.kill_engine();
    up.wait().expect("it has exited");
    // The step ends successfully while no engine runs.
    machine.kill(step()[0], "TERM");
    eventually("the container starts", || {
        machine.run("exec -T web demo id").code == 0
    });
    let log = machine.run("logs --no-log-prefix web");
    assert_eq!(Vec::from_iter(log.ok().lines()), ["one", "three"]);
    machine.leaves_nothing();
}

#[test]
fn a_step_can_use_another_image() {
    let machine = Machine::new("pre-start-image");
    machine.compose("services: {web: {image: orc/demo, command: [demo, sleep]}}\n");
    machine.orc(&["up", "-d"]).ok();
    machine
        .orc(&[
            "exec",
            "web",
            "demo",
            "write",
            "/mine",
            "of the other image",
        ])
        .ok();
    machine.orc(&["commit", "web", "mine:1"]).ok();
    machine.compose(
        "
services:
  web:
    image: orc/demo
    command: [demo, stat, /mine]
    pre_start: [{image: 'mine:1', command: [demo, cat, /mine]}]
",
    );
    machine.orc(&["up", "-d"]);
    eventually("the service's own image lacks it", || {
        machine.container("web")["ExitCode"] == 1
    });
    machine
        .orc(&["logs", "--no-log-prefix", "web"])
        .exits(0)
        .says("of the other image");
    machine.leaves_nothing();
}
