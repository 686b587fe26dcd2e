//! Killed and frozen engines, containers and shims.

use crate::support::{Machine, eventually, eventually_some};

pub(super) const STACK: &str = "
services:
  web:
    image: orc/demo
    command: [demo, serve]
    restart: always
    ports: ['8080:80']
    deploy: {replicas: 2}
    healthcheck: {test: [CMD, demo, get, 'http://127.0.0.1/healthz'], interval: 1s, start_period: 20s, start_interval: 50ms}
  count: {image: orc/demo, command: [demo, count, '20']}
  brief: {image: orc/demo, command: [demo, exit, '7', '3']}
";

fn ids(machine: &Machine, service: &str) -> Vec<String> {
    let containers = machine
        .ps()
        .into_iter()
        .filter(|container| container["Service"] == service);
    containers
        .filter_map(|container| Some(container["ID"].as_str()?.to_owned()))
        .collect()
}

/// The engine is killed: containers keep running, and the port answers. The next engine adopts
/// them, the first `orc ps` reports exits that happened meanwhile, and logs are complete without
/// duplicates.
#[test]
fn f03_the_next_engine_adopts_the_stack_of_a_killed_one() {
    let machine = Machine::new("engine-killed");
    machine.compose(STACK);
    machine.orc(&["up", "-d", "--wait", "web", "count", "brief"]);
    assert_eq!(
        machine
            .get("127.0.0.1:8080", "/")
            .expect("what is healthy answers")
            .status,
        200
    );
    let web = machine.pids_of("demo serve");
    let count = machine.pids_of("demo count");
    machine.kill_engine();
    for _ in 0..20 {
        assert_eq!(
            machine
                .get("127.0.0.1:8080", "/")
                .expect("the port keeps answering")
                .status,
            200
        );
    }
    eventually("the short container exited meanwhile", || {
        machine.pids_of("demo exit 7").is_empty()
    });
    // The first `ps` starts the next engine, which answers only after it knows the state of all
    // containers.
    let brief = machine
        .ps()
        .into_iter()
        .find(|container| container["Service"] == "brief");
    let brief = brief.expect("it is listed");
    assert_eq!(
        (brief["State"].as_str(), brief["ExitCode"].as_i64()),
        (Some("exited"), Some(7)),
        "{brief}"
    );
    assert_eq!(
        (machine.pids_of("demo serve"), machine.pids_of("demo count")),
        (web, count)
    );

    let log = machine.orc(&["logs", "--no-log-prefix", "count"]);
    let numbers: Vec<u64> = log
        .ok()
        .lines()
        .map(|line| line.trim().parse().expect("a number a line"))
        .collect();
    assert!(
        numbers
            .iter()
            .zip(1..)
            .all(|(number, expected)| *number == expected),
        "a missing or duplicate line: {numbers:?}"
    );
    machine.leaves_nothing();
}

/// The shim of a container is killed: the container is killed, starts again, and leaves nothing
/// behind.
#[test]
fn f04_the_container_of_a_killed_shim_restarts_and_leaks_nothing() {
    let machine = Machine::new("shim-killed");
    machine.compose(STACK);
    machine.orc(&["up", "-d", "web"]).ok();
    let id = ids(&machine, "web").remove(0);
    let shim = eventually_some("its shim", || {
        machine.pids_of(&format!("/c/{id}")).first().copied()
    });
    machine.kill(shim, "KILL");
    eventually("the container runs again under another shim", || {
        let shims = machine.pids_of("shim ");
        shims.len() == 2 && !shims.contains(&shim) && machine.pids_of("demo serve").len() == 2
    });
    machine.leaves_nothing();
}

/// The main process of a container is killed: the engine sends all requests to the other replica, without waiting for the
/// shim, which is frozen. The container starts again when the shim continues, and no request fails meanwhile.
#[test]
fn f04_a_killed_container_restarts_and_gets_no_requests_meanwhile() {
    let machine = Machine::new("container-killed");
    machine.compose(STACK);
    machine.orc(&["up", "-d", "--wait", "web"]).ok();
    let id = ids(&machine, "web").remove(0);
    let shim = eventually_some("its shim", || {
        machine.pids_of(&format!("/c/{id}")).first().copied()
    });
    let before = machine.pids_of("demo serve");
    // A container cannot end while a health check in it waits for the frozen shim to reap it.
    let first: u64 = eventually_some("the shim is frozen between two health checks", || {
        machine.kill(shim, "STOP");
        let children = machine.shell(&format!("cat /proc/{shim}/task/{shim}/children"));
        let only_child = children.ok().trim().parse().ok();
        if only_child.is_none() {
            machine.kill(shim, "CONT");
        }
        only_child
    });
    assert!(before.contains(&first), "{first} serves");
    machine.kill(first, "KILL");
    let mut answers = 0;
    eventually("the other replica has all requests", || {
        answers = if machine.get("127.0.0.1:8080", "/").is_ok() {
            answers + 1
        } else {
            0
        };
        answers == 20
    });
    machine.kill(shim, "CONT");
    let get = || {
        let answer = machine.get("127.0.0.1:8080", "/");
        assert_eq!(
            answer.expect("only ready replicas get requests").status,
            200
        );
    };
    eventually("the replica is back", || {
        get();
        let now = machine.pids_of("demo serve");
        now.len() == 2 && !now.contains(&first)
    });
    (0..20).for_each(|_| get());
    machine.leaves_nothing();
}

/// The engine is killed at many moments of `up`, `--scale` and `down` (`ORC_E2E_KILLS` sets their
/// number): the next `up` converges, and the next `down` leaves nothing.
#[test]
#[ignore = "slow"]
fn f01_up_and_down_converge_after_random_kills_of_the_engine() {
    let machine = Machine::new("random-kills");
    let kills: u64 = std::env::var("ORC_E2E_KILLS")
        .ok()
        .and_then(|text| text.parse().ok())
        .unwrap_or(12);
    machine.compose(STACK);
    for round in 0..kills {
        // Multiples of an odd number spread the moments evenly over the first half second, without
        // randomness.
        let moment = std::time::Duration::from_millis(round * 37 % 500);
        let args: &[&str] = match round % 3 {
            0 => &["up", "-d", "web"],
            1 => &["up", "-d", "--scale", "web=4", "web"],
            _ => &["down", "-t", "1"],
        };
        let mut command = machine.orc_command(args).spawn().expect("orc starts");
        let start = std::time::Instant::now();
        eventually("the moment has come", || start.elapsed() >= moment);
        if let Some(engine) = machine.engine() {
            machine.shell(&format!("kill -KILL {engine}"));
        }
        command
            .wait()
            .expect("orc exits even if its engine was killed");
    }
    machine.orc(&["up", "-d", "--wait", "web"]).ok();
    assert_eq!(machine.pids_of("demo serve").len(), 2);
    machine.leaves_nothing();
}

/// The kernel kills the engine for lack of memory: containers keep running, and the next command
/// starts an engine that adopts them.
#[test]
fn f06_the_next_engine_adopts_the_stack_of_one_killed_for_memory() {
    let machine = Machine::new("engine-starved");
    machine.compose(STACK);
    machine.orc(&["up", "-d", "--wait", "web"]).ok();
    let web = machine.pids_of("demo serve");
    let engine = machine.engine().expect("an engine runs");
    // The engine runs in a separate cgroup without free memory, for either version of cgroups.
    let starve = format!(
        "root=/sys/fs/cgroup/memory; test -d $root || root=/sys/fs/cgroup; group=$root/orc/starved-{engine}; \
         mkdir -p $group && echo {engine} >$group/cgroup.procs && \
         (echo 0 >$group/memory.max || echo 0 >$group/memory.limit_in_bytes) 2>/dev/null; echo $group"
    );
    let group = machine.shell(&starve).ok().trim().to_owned();
    eventually("the kernel kills it", || {
        machine.orc(&["ps", "-q"]);
        machine.shell(&format!("test -e /proc/{engine}")).code != 0
    });
    let counted = machine.shell(&format!(
        "cat {group}/memory.oom_control {group}/memory.events 2>/dev/null"
    ));
    assert!(
        counted.stdout.contains("oom_kill 1"),
        "for lack of memory: {counted}"
    );
    machine.shell(&format!("rmdir {group}")).ok();
    assert_eq!(
        machine
            .get("127.0.0.1:8080", "/")
            .expect("the port answers")
            .status,
        200
    );
    machine.orc(&["up", "-d", "--wait", "web"]).ok();
    assert_eq!(
        machine.pids_of("demo serve"),
        web,
        "containers kept running"
    );
    machine.leaves_nothing();
}

/// The engine is frozen (SIGSTOP) and continues later: the port answers meanwhile, clients wait,
/// and no container restarts.
#[test]
fn f06_a_frozen_engine_continues_without_restarting_anything() {
    let machine = Machine::new("engine-stopped");
    machine.compose(STACK);
    machine.orc(&["up", "-d", "--wait", "web"]).ok();
    let web = machine.pids_of("demo serve");
    let engine = machine.engine().expect("an engine runs");
    machine.kill(engine, "STOP");
    for _ in 0..20 {
        assert_eq!(
            machine
                .get("127.0.0.1:8080", "/")
                .expect("the port keeps answering")
                .status,
            200
        );
    }
    let mut waiting = machine
        .orc_command(&["ps", "-q"])
        .spawn()
        .expect("orc starts");
    machine.kill(web[0], "KILL");
    machine.kill(engine, "CONT");
    assert!(
        waiting.wait().expect("orc exits").success(),
        "waiting clients get answers"
    );
    eventually("the killed container runs again", || {
        machine.pids_of("demo serve").len() == 2
    });
    assert!(
        machine.pids_of("demo serve").contains(&web[1]),
        "the same containers keep running"
    );
    assert_eq!(machine.engine(), Some(engine));
    machine.leaves_nothing();
}
