//! `up`: which containers it starts, replaces or keeps.

use std::collections::BTreeMap;

use crate::support::{Machine, eventually, eventually_some};

const THREE: &str = "
services:
  one:
    image: orc/demo
    command: [demo, sleep]
    environment: {A: '1'}
  two:
    image: orc/demo
    command: [demo, sleep]
    deploy: {replicas: 2}
  job:
    image: orc/demo
    command: [demo, exit, '0']
";

/// Returns the main process of each running container, by container name. The job is left out.
fn pids(machine: &Machine) -> BTreeMap<String, u64> {
    let lasting = |container: &serde_json::Value| {
        container["State"] == "running" && container["Service"] != "job"
    };
    let pid = |container: serde_json::Value| {
        let name = container["Name"].as_str().expect("a name").to_owned();
        (
            name,
            container["Pid"]
                .as_u64()
                .expect("a running container has a PID"),
        )
    };
    machine.ps().into_iter().filter(lasting).map(pid).collect()
}

/// Returns how often the job has run. It prints one line per run.
fn job_runs(machine: &Machine) -> usize {
    machine
        .orc(&["logs", "--no-log-prefix", "job"])
        .stdout
        .lines()
        .count()
}

#[test]
fn a_second_up_changes_nothing_and_says_so() {
    let machine = Machine::new("up-twice");
    machine.compose(&THREE.replace("[demo, exit, '0']", "[demo, echo, ran]"));
    machine.orc(&["up", "-d"]).ok();
    let ended = || {
        machine
            .ps()
            .iter()
            .any(|c| c["Service"] == "job" && c["State"] == "exited")
    };
    eventually("the job has completed", || {
        job_runs(&machine) == 1 && ended()
    });
    let before = pids(&machine);
    assert_eq!(before.len(), 3, "{before:?}");
    machine.orc(&["up", "-d"]).exits(0);
    assert_eq!(pids(&machine), before);
    eventually("only the finished job ran again", || {
        job_runs(&machine) == 2
    });
    machine.leaves_nothing();
}

#[test]
fn up_replaces_only_the_edited_service() {
    let machine = Machine::new("edit");
    machine.compose(THREE);
    machine.orc(&["up", "-d"]).ok();
    let before = pids(&machine);
    // The same file with its keys in another order is not a change.
    machine.compose(&THREE.replace(
        "    image: orc/demo\n    command: [demo, sleep]\n    environment: {A: '1'}\n",
        "    environment: {A: '1'}\n    command: [demo, sleep]\n    image: orc/demo\n",
    ));
    machine.orc(&["up", "-d"]).ok();
    assert_eq!(pids(&machine), before);

    machine.compose(&THREE.replace("A: '1'", "A: '2'"));
    machine.orc(&["up", "-d"]).ok();
    let after = pids(&machine);
    let changed: Vec<_> = before
        .iter()
        .filter(|(name, pid)| after.get(*name) != Some(pid))
        .collect();
    assert_eq!(changed.len(), 1, "{before:?} {after:?}");
    machine
        .orc(&["exec", "one", "demo", "env", "A"])
        .exits(0)
        .says("2");
    machine.leaves_nothing();
}

#[test]
fn scale_adds_and_removes_only_the_difference() {
    let machine = Machine::new("scale");
    machine.compose(THREE);
    machine.orc(&["up", "-d"]).ok();
    let before = pids(&machine);
    machine.orc(&["scale", "two=4"]).ok();
    let more = eventually_some("four replicas run", || {
        Some(pids(&machine)).filter(|pids| pids.len() == 5)
    });
    assert!(
        before.iter().all(|(name, pid)| more.get(name) == Some(pid)),
        "{before:?} {more:?}"
    );
    machine.orc(&["up", "-d", "--scale", "two=1"]).ok();
    eventually("one replica is left", || pids(&machine).len() == 2);
    machine.leaves_nothing();
}

#[test]
fn a_service_waits_for_its_dependencies() {
    let machine = Machine::new("depends");
    machine.compose(
        "
services:
  base:
    image: orc/demo
    command: [demo, store]
    healthcheck: {test: [CMD, demo, get, 'http://127.0.0.1/healthz'], interval: 1s, start_period: 20s, start_interval: 100ms}
  fails:
    image: orc/demo
    command: [demo, exit, '3']
  after:
    image: orc/demo
    command: [demo, get, 'http://base/healthz']
    depends_on: {base: {condition: service_healthy}}
  never:
    image: orc/demo
    command: [demo, sleep]
    depends_on: {fails: {condition: service_completed_successfully}}
",
    );
    let up = machine.orc(&["up", "-d"]);
    assert_ne!(up.code, 0, "{up}");
    up.says("fails").says("3");
    eventually("the client found the store at its first try", || {
        let containers = machine.ps();
        let after = containers
            .iter()
            .find(|container| container["Service"] == "after");
        after.is_some_and(|after| after["State"] == "exited" && after["ExitCode"] == 0)
    });
    let never = machine
        .ps()
        .into_iter()
        .find(|container| container["Service"] == "never");
    assert!(never.is_none_or(|never| never["State"] != "running"));
    machine.leaves_nothing();
}

#[test]
fn stop_start_and_restart_keep_the_container() {
    let machine = Machine::new("stop-start");
    machine.compose(THREE);
    machine.orc(&["up", "-d"]).ok();
    machine
        .orc(&["exec", "one", "demo", "write", "/kept", "yes"])
        .ok();
    machine.orc(&["stop", "-t", "1", "one"]).ok();
    assert!(!pids(&machine).keys().any(|name| name.contains("one")));
    machine.orc(&["start", "one"]).ok();
    machine.orc(&["restart", "-t", "1", "one"]).ok();
    machine
        .orc(&["exec", "one", "demo", "cat", "/kept"])
        .exits(0)
        .says("yes");
    machine.leaves_nothing();
}

#[test]
fn attached_up_shows_logs_until_all_services_have_exited() {
    let machine = Machine::new("attached");
    machine.compose(
        "
services:
  a: {image: orc/demo, command: [demo, echo, from-a]}
  b: {image: orc/demo, command: [demo, echo, from-b]}
",
    );
    machine.orc(&["up"]).exits(0).says("from-a").says("from-b");
    machine.leaves_nothing();
}

#[test]
fn no_deps_neither_starts_nor_awaits_dependencies() {
    let machine = Machine::new("no-deps");
    machine.compose(
        "
services:
  base: {image: orc/demo, command: [demo, sleep]}
  top: {image: orc/demo, command: [demo, sleep], depends_on: [base]}
",
    );
    machine.orc(&["up", "-d"]).ok();
    machine.orc(&["stop", "-t", "1"]).ok();
    machine.orc(&["up", "-d", "--no-deps", "top"]).ok();
    assert_eq!(
        pids(&machine).into_keys().collect::<Vec<_>>(),
        ["work-top-1"]
    );
    machine.run("history").never_says("r2");
    machine.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn no_deps_applies_only_to_its_own_request() {
    let machine = Machine::new("no-deps-once");
    machine.compose(
        "
services:
  migrate: {image: orc/demo, command: 'demo exit ${CODE:-0}'}
  web:
    image: orc/demo
    command: [demo, sleep]
    environment: {RELEASE: '${RELEASE:-one}'}
    depends_on: {migrate: {condition: service_completed_successfully}}
",
    );
    machine.run("up -d --wait --no-deps web").ok();
    machine.run("ps -a").never_says("migrate");
    machine.run("up -d --wait").ok();

    machine.file(".env", "RELEASE=two");
    machine.run("up -d --wait --no-deps web").ok();
    machine.run("up -d --wait").ok();
    machine.run("rollback").ok();
    assert_eq!(machine.run("exec -T web demo env RELEASE").ok(), "one");

    machine.file(".env", "RELEASE=three\nCODE=1");
    machine.run("up -d --wait").exits(1);
    machine.run("up -d --wait --no-deps web").ok();
    assert_eq!(machine.run("exec -T web demo env RELEASE").ok(), "three");
    machine.run("stop -t 1 web").ok();
    machine
        .run("-p work scale --no-deps web=1 --project-directory /")
        .exits(1)
        .says("waiting for `migrate`");
    machine.leaves_nothing();
}

#[test]
fn a_stopped_stack_starts_again_in_the_order_of_its_dependencies() {
    let machine = Machine::new("again-in-order");
    machine.compose(
        "
services:
  base:
    image: orc/demo
    command: [demo, store]
    healthcheck: {test: [CMD, demo, get, 'http://127.0.0.1/healthz'], interval: 1s, start_period: 20s, start_interval: 100ms}
  after:
    image: orc/demo
    command: [demo, get, 'http://base/healthz']
    depends_on: {base: {condition: service_healthy}}
",
    );
    machine.orc(&["up", "-d"]).ok();
    for again in [&["up", "-d"][..], &["start"]] {
        machine.orc(&["stop", "-t", "1"]).ok();
        machine.orc(again).ok();
        let ended = eventually_some("the client has run again", || {
            let after = machine
                .ps()
                .into_iter()
                .find(|container| container["Service"] == "after")?;
            (after["State"] == "exited").then_some(after)
        });
        assert_eq!(
            ended["ExitCode"], 0,
            "the client found the store at its first try: {ended}"
        );
    }
    machine.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn up_suggests_an_init_process_while_the_old_container_ignores_its_signal() {
    let machine = Machine::new("suggest-init");
    let file = "services: {a: {image: orc/demo, command: [demo, stubborn], stop_grace_period: 5s}}";
    machine.compose(file);
    machine
        .orc(&["up", "-d", "--wait"])
        .exits(0)
        .never_says("init");
    machine
        .orc(&["up", "-d", "--force-recreate"])
        .exits(0)
        .says("set `init: true`");
    machine.leaves_nothing();
}
