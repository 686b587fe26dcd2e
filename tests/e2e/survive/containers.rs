//! Containers that exhaust resources, ignore signals, or cannot be created.

use crate::support::{Machine, eventually, eventually_some};

/// Containers fork without end, leave zombies, open too many files, and use all memory: each stays
/// within its limits, its failure is reported, and other services are not affected.
#[test]
fn f27_greedy_containers_do_not_affect_others() {
    let machine = Machine::new("greedy");
    machine.compose(
        "
services:
  web:
    image: orc/demo
    command: [demo, serve]
    ports: ['8080:80']
    healthcheck: {test: [CMD, demo, get, 'http://127.0.0.1/healthz'], interval: 1s, start_period: 20s, start_interval: 50ms}
  forks: {image: orc/demo, command: [demo, fork, '5000'], pids_limit: 30}
  zombies: {image: orc/demo, command: [demo, zombies, '5000'], pids_limit: 30}
  files: {image: orc/demo, command: [demo, open, '5000']}
  lines: {image: orc/demo, command: [demo, count, '0'], logging: {options: {max-size: 1m, max-file: '2'}}}
  memory: {image: orc/demo, command: [demo, alloc, '4000'], mem_limit: 32m}
",
    );
    machine.orc(&["up", "-d", "--wait", "web"]).ok();
    machine.orc(&["up", "-d"]);
    let state = |service: &str| {
        let list = machine.ps();
        list.into_iter()
            .find(|container| container["Service"] == service)
            .unwrap_or_default()
    };
    eventually("the memory hog is killed", || {
        state("memory")["ExitCode"] == 137
    });
    machine.orc(&["ps", "-a", "memory"]).exits(0).says("memory");
    for (service, taken) in [
        ("forks", "started 2"),
        ("zombies", "started 2"),
        ("files", "opened 10"),
    ] {
        eventually(&format!("{service} was stopped by its limit"), || {
            machine
                .orc(&["logs", "--no-log-prefix", service])
                .stdout
                .starts_with(taken)
        });
    }
    for _ in 0..20 {
        assert_eq!(
            machine
                .get("127.0.0.1:8080", "/")
                .expect("web answers")
                .status,
            200
        );
    }
    assert_eq!(state("web")["State"], "running");
    machine.leaves_nothing();
}

/// A container ignores SIGTERM while commands run in it: it is killed after its grace period,
/// together with the commands.
#[test]
fn f28_a_container_that_ignores_sigterm_is_killed_with_its_commands() {
    let machine = Machine::new("stubborn");
    machine.compose("services: {web: {image: orc/demo, command: [demo, stubborn]}}\n");
    machine.orc(&["up", "-d"]).ok();
    eventually("it listens for SIGTERM", || {
        machine.orc(&["logs", "web"]).stdout.contains("started")
    });
    let mut inside = machine
        .orc_command(&["exec", "-T", "web", "demo", "stubborn"])
        .spawn()
        .expect("orc starts");
    eventually("the command runs", || {
        machine.pids_of("demo stubborn").len() >= 3
    });
    machine.orc(&["stop", "-t", "1"]).ok();
    assert_eq!(inside.wait().expect("exec exits").code(), Some(137));
    let web = machine.ps().remove(0);
    assert_eq!(
        (web["State"].as_str(), web["ExitCode"].as_i64()),
        (Some("exited"), Some(137)),
        "{web}"
    );
    assert!(machine.pids_of("demo stubborn").is_empty());
    machine.leaves_nothing();
}

/// The main process of a container exits and leaves background processes, with and without its own
/// PID namespace: they are killed.
#[test]
fn f28_background_processes_exit_with_their_container() {
    let machine = Machine::new("daemons");
    for pid in ["", "pid: host"] {
        machine.compose(&format!(
            "services:\n  web:\n    image: orc/demo\n    command: [demo, daemon]\n    {pid}\n"
        ));
        machine.orc(&["up", "-d"]).ok();
        eventually("the main process has exited", || {
            machine.ps()[0]["State"] == "exited"
        });
        assert_eq!(machine.ps()[0]["ExitCode"], 0);
        assert!(
            machine.pids_of("demo stubborn").is_empty(),
            "{pid}: the background process is killed, too"
        );
    }
    machine.leaves_nothing();
}

/// The creation of containers fails at different steps: each error is reported, nothing is left
/// behind, and other services run.
#[test]
#[ignore = "slow"]
fn f33_a_container_that_cannot_be_created_leaves_nothing() {
    let machine = Machine::new("half-made");
    for (attribute, reason) in [
        ("entrypoint: [no-such-program]", "no-such-program"),
        (
            "volumes: [{type: bind, source: /no/such/dir, target: /x, bind: {create_host_path: false}}]",
            "/no/such/dir",
        ),
        ("volumes: ['./compose.yaml:/proc']", "/proc"),
        ("user: nobody-knows", "nobody-knows"),
        (
            "sysctls: {net.ipv4.ip_local_port_range: banana}",
            "ip_local_port_range",
        ),
        ("working_dir: /etc/hosts", "/etc/hosts"),
        ("tmpfs: [/etc/hosts]", "/etc/hosts"),
    ] {
        machine.compose(&format!(
            "services:\n  good: {{image: orc/demo, command: [demo, sleep]}}\n  bad:\n    image: orc/demo\n    \
             command: [demo, sleep, '77']\n    {attribute}\n"
        ));
        let up = machine.orc(&["up", "-d"]);
        assert_ne!(up.code, 0, "{attribute}: {up}");
        up.says(reason);
        eventually(
            &format!("the other service runs beside {attribute}"),
            || machine.pids_of("demo sleep").len() == 1,
        );
        assert!(machine.pids_of("demo sleep 77").is_empty(), "{attribute}");
        machine.orc(&["down", "-v", "-t", "1"]).ok();
    }
    // A deployment resolves the images of mounts before it starts anything.
    let mount = "volumes: [{type: image, source: no/such, target: /x}]";
    machine.compose(&format!("services: {{bad: {{image: orc/demo, {mount}}}}}"));
    machine.run("up -d").exits(1).says("no/such");
    machine.leaves_nothing();
}

/// Health checks hang, print without end, or fail: they are killed after their timeout, their
/// output is cut, their service becomes unhealthy, and other checks run as usual.
#[test]
fn f35_bad_health_checks_affect_only_their_service() {
    let machine = Machine::new("bad-checks");
    let service = |check: &str| {
        format!(
            "{{image: orc/demo, command: [demo, sleep], x-on-unhealthy: none, \
             healthcheck: {{test: [CMD, {check}], interval: 100ms, timeout: 300ms, retries: 2}}}}"
        )
    };
    machine.compose(&format!(
        "services:\n  hangs: {}\n  floods: {}\n  good: {}\n",
        service("demo, sleep").replace("x-on-unhealthy: none, ", ""),
        service("demo, count, '0'").replace("x-on-unhealthy: none, ", ""),
        service("demo, echo, fine").replace("x-on-unhealthy: none, ", ""),
    ));
    machine.orc(&["up", "-d"]).ok();
    for (service, health) in [
        ("hangs", "unhealthy"),
        ("floods", "unhealthy"),
        ("good", "healthy"),
    ] {
        eventually(&format!("{service} is {health}"), || {
            machine
                .ps()
                .iter()
                .any(|container| container["Service"] == service && container["Health"] == health)
        });
    }
    let engine = machine.engine().expect("an engine");
    let rss = machine.shell(&format!("grep VmRSS /proc/{engine}/status | tr -dc 0-9"));
    let kib: u64 = rss.ok().parse().expect("a number of KiB");
    assert!(
        kib < 300_000,
        "the output of checks is not kept in memory: {kib} KiB"
    );
    // A hanging check is killed before the next one starts, so each service has one at most.
    let checks = eventually_some("checks are killed", || {
        let checks = machine.pids_of("demo count 0").len();
        (checks <= 2).then_some(checks)
    });
    assert!(checks <= 2);
    machine.leaves_nothing();
}
