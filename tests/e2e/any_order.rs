//! Sequences of commands and edits: the file says what a command is about, and the engine which containers exist.

use crate::support::{Machine, eventually};

const DB_AND_WEB: [(&str, &str); 2] = [("db", ""), ("web", "depends_on: [db]")];

fn write(machine: &Machine, services: &[(&str, &str)]) {
    let service = |(name, more): &(&str, &str)| {
        format!("  {name}: {{image: orc/demo, command: [demo, sleep], {more}}}\n")
    };
    let services = String::from_iter(services.iter().map(service));
    machine.compose(&format!(
        "volumes: {{one: {{}}, two: {{}}}}\nnetworks: {{back: {{}}}}\nservices:\n{services}"
    ));
}

fn machine(name: &str, services: &[(&str, &str)]) -> Machine {
    let machine = Machine::new(name);
    write(&machine, services);
    machine
}

/// Runs commands that must succeed, and checks the containers afterwards.
#[track_caller]
fn check(machine: &Machine, commands: &str, expect: &str) {
    commands
        .split("; ")
        .for_each(|line| _ = machine.run(line).ok());
    let found = machine.orc(&["ps", "-a", "--format", "{{.Service}}:{{.State}}"]);
    assert_eq!(found.ok().replace('\n', " "), expect, "{commands}");
}

#[test]
fn start_and_restart_change_only_the_containers_that_exist() {
    let machine = machine("order-start", &DB_AND_WEB);
    check(
        &machine,
        "up -d; down web; restart; stop; start",
        "db:running",
    );
    check(&machine, "up -d; stop; rm -f db; start web", "web:running");
    check(
        &machine,
        "down; create; restart web",
        "db:created web:running",
    );
    let both = "db:running web:running";
    check(
        &machine,
        "create --scale web=2; rm -f web; stop; start",
        both,
    );
    machine.run("pause web").ok();
    for line in ["up -d --wait", "start", "scale web=2"] {
        machine.run(line).exits(1).says("`orc unpause web`");
    }
    check(&machine, "up -d --force-recreate", both);
    machine.leaves_nothing();
}

#[test]
fn dependencies_come_from_the_file() {
    let machine = machine("order-dependencies", &DB_AND_WEB);
    machine.run("up -d").ok();
    let restarts = "depends_on: {db: {condition: service_started, restart: true}}";
    write(&machine, &[("db", ""), ("web", restarts)]);
    let pid = machine.container("web")["Pid"].clone();
    check(&machine, "restart db", "db:running web:running");
    assert_ne!(machine.container("web")["Pid"], pid);
    write(&machine, &[("db", "depends_on: [web]"), ("web", "")]);
    check(&machine, "stop; start web", "db:exited web:running");
    check(&machine, "stop; start db", "db:running web:running");
    check(
        &machine,
        "stop; up -d --no-recreate web",
        "db:exited web:running",
    );
    machine.leaves_nothing();
}

#[test]
fn new_containers_come_from_the_file() {
    let machine = Machine::new("order-new");
    let release = |number: u32| {
        let web = format!("depends_on: [db], environment: [RELEASE={number}]");
        write(&machine, &[("db", ""), ("web", &web)]);
    };
    let running = |replica: &str| machine.run(&format!("exec -T {replica} demo env RELEASE"));
    release(1);
    machine.run("run --rm -T web demo exit 0").ok();
    release(2);
    check(&machine, "up -d --no-recreate", "db:running web:running");
    assert_eq!(running("web").ok(), "2");
    release(3);
    let four = "db:running db:running web:running web:running";
    check(&machine, "scale db=2 web=2", four);
    assert_eq!(running("web-2").ok(), "3");
    release(4);
    let piped = format!("cat compose.yaml | {} -f - scale web=1", machine.orc_path());
    machine.shell(&piped).ok();
    assert_eq!(running("web").ok(), "4");
    write(&machine, &[("db", ""), ("web", "image: '127.0.0.1:1/box'")]);
    machine
        .shell("sed -i '/web:/s|image: orc/demo,||' compose.yaml")
        .ok();
    machine.run("create web").exits(1).says("127.0.0.1:1/box");
    assert_eq!(running("web").ok(), "4");
    release(5);
    check(&machine, "create", "db:running web:created");
    machine.leaves_nothing();
}

#[test]
fn commands_without_names_leave_orphans_and_disabled_profiles_alone() {
    let tool = "profiles: [extra], networks: [back], volumes: ['two:/named', /anonymous]";
    let services = [
        ("app", "volumes: ['one:/named']"),
        ("tool", tool),
        ("old", ""),
    ];
    let machine = machine("order-profiles", &services);
    machine.run("--profile extra up -d").ok();
    for path in ["/named/f", "/anonymous/f"] {
        machine
            .run(&format!("exec -T tool demo write {path} kept"))
            .ok();
    }
    write(&machine, &services[..2]);
    check(&machine, "pause", "app:paused old:running tool:running");
    check(&machine, "kill", "app:exited old:running tool:running");
    check(
        &machine,
        "kill --remove-orphans; start",
        "app:running old:exited tool:exited",
    );
    check(&machine, "start tool; rm -sf", "old:exited tool:running");
    check(&machine, "up -d; down -v", "old:exited tool:running");
    check(&machine, "down --remove-orphans", "tool:running");
    machine
        .run("volume ls")
        .says("work_two")
        .never_says("work_one");
    machine
        .run("network ls")
        .says("work_back")
        .never_says("work_default");
    let with_variable = format!("COMPOSE_PROJECT_NAME=work {} down -v", machine.orc_path());
    machine.shell(&with_variable).says("kept `tool`").ok();
    check(
        &machine,
        "--profile extra down; down -v; up -d tool",
        "tool:running",
    );
    assert_eq!(machine.run("exec -T tool demo cat /named/f").ok(), "kept");
    machine.run("--profile extra down -v").ok();
    let left = machine.run("volume ls -q");
    assert_eq!(left.ok().lines().count(), 1, "the first anonymous volume");
    machine.leaves_nothing();
}

#[test]
fn run_creates_the_volumes_and_networks_that_its_service_has_gained() {
    let machine = machine("order-run", &[("job", "")]);
    machine.run("run --rm -T job demo exit 0").ok();
    let job = "networks: [back], volumes: ['one:/one'], deploy: {replicas: 2}";
    write(&machine, &[("job", job)]);
    machine
        .run("run --rm -T --name once -v two:/two job demo stat /one /two")
        .ok();
    machine.run("volume ls").says("work_one").says("work_two");
    machine.leaves_nothing();
}

#[test]
fn without_a_file_restart_leaves_stopped_dependents_alone() {
    let follows = "depends_on: {db: {condition: service_started, restart: true}}";
    let machine = machine("order-stored", &[("db", ""), ("web", follows)]);
    check(
        &machine,
        "up -d; stop web; -p work restart db",
        "db:running web:exited",
    );
    check(&machine, "restart db", "db:running web:running");
    machine.leaves_nothing();
}

#[test]
fn down_removes_nothing_that_its_plan_or_its_file_does_not_show() {
    let machine = machine(
        "order-down",
        &[("db", "volumes: ['one:/one']"), ("old", "")],
    );
    machine.run("up -d").ok();
    machine.compose("services: {db: {image: '${MISSING:?}'}}");
    let down = format!("COMPOSE_PROJECT_NAME=work {} down -v", machine.orc_path());
    machine
        .shell(&down)
        .exits(1)
        .says("the Compose file has errors");
    write(&machine, &[("db", "volumes: ['one:/one']")]);
    machine
        .run("down db --remove-orphans --dry-run")
        .says("old");
    check(
        &machine,
        "volume inspect work_one",
        "db:running old:running",
    );
    machine.leaves_nothing();
}

/// Writes `app` with a host name, and `tool` with a profile. Runs commands, and waits until their revision has succeeded.
fn release(machine: &Machine, name: &str, commands: &str, expect: &str) {
    let app = format!("hostname: {name}, deploy: {{update_config: {{monitor: 1ms}}}}");
    write(machine, &[("app", &app), ("tool", "profiles: [extra]")]);
    check(machine, commands, expect);
    eventually("the revision succeeds", || {
        let history = machine.run("history").stdout;
        history
            .lines()
            .nth(1)
            .is_some_and(|newest| newest.contains("succeeded"))
    });
}

#[test]
#[ignore = "slow"]
fn a_rollback_does_not_repeat_a_down_that_kept_a_profile() {
    let (machine, both) = (
        Machine::new("order-rollback-down"),
        "app:running tool:running",
    );
    release(&machine, "one", "--profile extra up -d", both);
    check(&machine, "down", "tool:running");
    check(&machine, "rollback", both);
    check(&machine, "down", "tool:running");
    release(&machine, "two", "up -d", both);
    check(&machine, "rollback", both);
    assert_eq!(
        machine.run("exec -T app demo cat /etc/hostname").ok(),
        "one"
    );
}

#[test]
#[ignore = "slow"]
fn a_profile_that_was_ended_neither_delays_a_revision_nor_returns_with_a_rollback() {
    let machine = Machine::new("order-rollback-profile");
    release(
        &machine,
        "one",
        "--profile extra up -d",
        "app:running tool:running",
    );
    release(
        &machine,
        "two",
        "stop tool; up -d",
        "app:running tool:exited",
    );
    release(&machine, "three", "down tool; up -d", "app:running");
    check(&machine, "rollback", "app:running");
    assert_eq!(
        machine.run("exec -T app demo cat /etc/hostname").ok(),
        "two"
    );
    write(
        &machine,
        &[
            ("app", "entrypoint: [missing]"),
            ("tool", "profiles: [extra]"),
        ],
    );
    machine.run("up -d --wait --rollback").exits(1);
    eventually("only `app` returns", || {
        machine.run("ps -a --format {{.Service}}:{{.State}}").ok() == "app:running"
    });
}
