//! Health checks, probes from outside, and hooks.

use crate::support::{Machine, eventually, eventually_some};

/// Services with failing health checks and different restart policies.
const UNHEALTHY: &str = "
services:
  web:
    image: orc/demo
    command: [demo, sleep]
    deploy: {restart_policy: {condition: any}}
    tmpfs: [/state]
    post_start: [{command: [demo, write, /state/ok, 'yes']}]
    healthcheck: {test: [CMD, demo, cat, /state/ok], interval: 200ms, retries: 2}
  left:
    image: orc/demo
    command: [demo, sleep]
    restart: always
    tmpfs: [/state]
    post_start: [{command: [demo, write, /state/ok, 'yes']}]
    healthcheck: {test: [CMD, demo, cat, /state/ok], interval: 200ms, retries: 2}
  never:
    image: orc/demo
    command: [demo, serve]
    deploy: {restart_policy: {condition: any}}
    ports: ['8080:80']
    healthcheck: {test: [CMD, curl, 'http://localhost/'], interval: 200ms, retries: 1}
  strict:
    image: orc/demo
    command: [demo, sleep]
    restart: always
    x-on-unhealthy: restart
    healthcheck: {test: [CMD, curl, 'http://localhost/'], interval: 200ms, retries: 1}
";

#[test]
#[ignore = "slow"]
fn an_unhealthy_container_is_restarted_if_its_policy_allows_it() {
    let machine = Machine::new("unhealthy");
    machine.compose(UNHEALTHY);
    machine.orc(&["up", "-d"]).ok();
    let never = machine.container("never")["Pid"].clone();
    let before = machine.container("web");
    for service in ["left", "web"] {
        eventually("it is healthy", || {
            machine.container(service)["Health"] == "healthy"
        });
        machine
            .orc(&["exec", service, "demo", "rm", "/state/ok"])
            .ok();
    }
    let after = eventually_some(
        "it was restarted in place, and its hook made it healthy again",
        || {
            let now = machine.container("web");
            (now["Pid"] != before["Pid"] && now["Health"] == "healthy").then_some(now)
        },
    );
    assert_eq!(after["ID"], before["ID"]);
    machine
        .orc(&["ps", "web"])
        .exits(0)
        .says("restarted once; it was unhealthy");
    machine
        .orc(&["why", "web"])
        .says("stopped because it was unhealthy");
    machine
        .orc(&["events", "--json", "--since", "1h", "--until", "0s"])
        .exits(0)
        .says("\"reason\":\"unhealthy\"");
    let left = eventually_some("the other one is unhealthy", || {
        let left = machine.container("left");
        (left["Health"] == "unhealthy").then_some(left)
    });
    assert_eq!(
        (&left["State"], &left["Restarts"]),
        (&"running".into(), &0.into())
    );
    eventually(
        "`x-on-unhealthy: restart` also applies before the first success",
        || machine.container("strict")["Restarts"].as_u64() > Some(1),
    );
    // A check that never succeeded may itself be wrong. Here, its program is missing.
    let now = machine.container("never");
    assert_eq!((&now["Pid"], &now["Health"]), (&never, &"unhealthy".into()));
    assert_eq!(
        machine
            .get("127.0.0.1:8080", "/")
            .expect("its port answers")
            .status,
        200
    );
    machine.leaves_nothing();
}

#[test]
fn a_probe_needs_no_program_in_the_container() {
    let machine = Machine::new("probe");
    machine.compose(
        "
services:
  store:
    image: orc/demo
    command: [demo, store]
    x-probe: {http: 80/healthz}
  client:
    image: orc/demo
    command: [demo, get, 'http://store/healthz']
    depends_on: {store: {condition: service_healthy}}
  deaf:
    image: orc/demo
    command: [demo, sleep]
    x-probe: {tcp: 81}
    healthcheck: {interval: 100ms, start_period: 300ms, retries: 2}
",
    );
    let up = machine.orc(&["up", "-d", "--wait"]);
    assert_ne!(up.code, 0, "{up}");
    up.says("cannot connect");
    assert_eq!(machine.container("store")["Health"], "healthy");
    eventually("the client found the store at its first try", || {
        let client = machine.container("client");
        client["State"] == "exited" && client["ExitCode"] == 0
    });
    assert_eq!(machine.container("deaf")["Health"], "unhealthy");
    machine.leaves_nothing();
}

#[test]
fn an_invalid_probe_is_refused() {
    let machine = Machine::new("no-probe");
    machine.compose(
        "services: {web: {image: orc/demo, command: [demo, sleep], x-probe: {http: web}}}",
    );
    let up = machine.orc(&["up", "-d"]);
    assert_ne!(up.code, 0, "{up}");
    up.says("`x-probe.http` must be `PORT/PATH`");
    machine.leaves_nothing();
}

#[test]
fn hooks_run_as_their_user_after_the_start_and_before_the_stop() {
    let machine = Machine::new("hooks");
    machine.compose(
        "
services:
  web:
    image: orc/demo
    command: [demo, sleep]
    user: '1000'
    volumes: ['notes:/notes']
    post_start:
      - {command: [demo, write, /notes/started, 'as root'], user: root, environment: {A: b}}
    pre_stop:
      - {command: [demo, write, /notes/stopped, 'as root'], user: root}
  next:
    image: orc/demo
    command: [demo, cat, /notes/started]
    volumes: ['notes:/notes']
    depends_on: [web]
volumes: {notes: {}}
",
    );
    machine.orc(&["up", "-d"]).ok();
    eventually("the dependent starts after the hook", || {
        let next = machine.container("next");
        next["State"] == "exited" && next["ExitCode"] == 0
    });
    machine.orc(&["stop", "-t", "5", "web"]).ok();
    machine
        .orc(&["run", "--rm", "next", "demo", "cat", "/notes/stopped"])
        .exits(0)
        .says("as root");
    machine.leaves_nothing();
}

#[test]
fn a_failed_hook_is_reported() {
    let machine = Machine::new("hook-fails");
    machine.compose(
        "
services:
  web:
    image: orc/demo
    command: [demo, sleep]
    post_start: [{command: [demo, cat, /nothing]}]
",
    );
    let up = machine.orc(&["up", "-d"]);
    assert_ne!(up.code, 0, "{up}");
    up.says("`post_start` hook `demo cat /nothing`");
    machine.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn a_grpc_probe_uses_the_health_protocol() {
    let machine = Machine::new("grpc-probe");
    machine.compose(
        "
services:
  whole: {image: orc/demo, command: [demo, health], x-probe: {grpc: 50051}}
  part: {image: orc/demo, command: [demo, health, '9000', shop.Cart], x-probe: {grpc: ':9000/shop.Cart'}}
  client:
    image: orc/demo
    command: [demo, sleep]
    depends_on: {whole: {condition: service_healthy}, part: {condition: service_healthy}}
  other:
    image: orc/demo
    command: [demo, health, '9000', shop.Cart]
    x-probe: {grpc: 9000/shop.Till}
    healthcheck: {interval: 100ms, retries: 2}
  mute:
    image: orc/demo
    command: [demo, serve]
    x-probe: {grpc: 80}
    healthcheck: {interval: 100ms, retries: 2}
",
    );
    let up = machine.orc(&["up", "-d", "--wait"]);
    up.exits(1).says("there is no service `shop.Till`");
    for service in ["whole", "part"] {
        assert_eq!(machine.container(service)["Health"], "healthy");
    }
    eventually("the dependent of both runs", || {
        machine.container("client")["State"] == "running"
    });
    for service in ["other", "mute"] {
        eventually(&format!("{service} is unhealthy"), || {
            machine.container(service)["Health"] == "unhealthy"
        });
    }
    machine.leaves_nothing();
}

#[test]
fn a_health_check_can_be_disabled() {
    let machine = Machine::new("no-check");
    machine.file(
        "base.yaml",
        "services: {web: {image: orc/demo, command: [demo, sleep], healthcheck: {test: [CMD, demo, exit, '0'], interval: 100ms}}}\n",
    );
    machine.compose(
        "
services:
  checked: {extends: {file: base.yaml, service: web}}
  disabled: {extends: {file: base.yaml, service: web}, healthcheck: {disable: true}}
  none: {extends: {file: base.yaml, service: web}, healthcheck: {test: [NONE]}}
",
    );
    machine.orc(&["up", "-d", "--wait"]).ok();
    let health = |service: &str| {
        machine.container(service)["Health"]
            .as_str()
            .map(str::to_owned)
    };
    assert_eq!(health("checked").as_deref(), Some("healthy"));
    for service in ["disabled", "none"] {
        assert_eq!(health(service).as_deref(), Some(""), "{service}");
    }
    machine.leaves_nothing();
}

/// The attributes of every hook.
const HOOK: &str = "user: '5:6', working_dir: /notes, environment: {WORD: given}, privileged: true";

#[test]
fn hooks_run_with_their_user_directory_and_environment() {
    let machine = Machine::new("hook-process");
    let hook = |seconds: u32| format!("[{{command: [demo, sleep, '{seconds}'], {HOOK}}}]");
    machine.compose(&format!(
        "
services:
  web:
    image: orc/demo
    command: [demo, stubborn]
    user: '1000'
    stop_grace_period: 300s
    volumes: ['notes:/notes']
    pre_start: {}
    post_start: {}
    pre_stop: {}
volumes: {{notes: }}
",
        hook(2000),
        hook(3000),
        hook(4000)
    ));
    let look = |seconds: u32| {
        let pid = eventually_some("the hook runs", || {
            machine
                .pids_of(&format!("demo sleep {seconds}"))
                .first()
                .copied()
        });
        machine
            .shell(&format!("tr '\\0' '\\n' < /proc/{pid}/environ"))
            .exits(0)
            .says("WORD=given\n");
        machine
            .shell(&format!("readlink /proc/{pid}/cwd"))
            .exits(0)
            .says("/notes\n");
        let status = machine.shell(&format!("cat /proc/{pid}/status"));
        status
            .exits(0)
            .says("Uid:\t5\t5")
            .says("Gid:\t6\t6")
            .never_says("CapBnd:\t00000000a80425fb");
        machine.kill(pid, "TERM");
    };
    // Starts the engine first. Otherwise it would be a child of the command below.
    machine.orc(&["ls"]).ok();
    let mut up = machine
        .orc_command(&["up", "-d"])
        .spawn()
        .expect("orc starts");
    look(2000);
    look(3000);
    assert!(up.wait().expect("it exits").success());
    let mut stop = machine.orc_command(&["stop"]).spawn().expect("orc starts");
    look(4000);
    machine.orc(&["kill"]).ok();
    stop.wait().expect("it exits");
    machine.leaves_nothing();
}

#[test]
fn the_output_and_the_failure_of_a_pre_stop_hook_are_reported() {
    let machine = Machine::new("pre-stop");
    machine.compose(
        "
services:
  web:
    image: orc/demo
    command: [demo, sleep]
    pre_stop: [{command: [demo, echo, goodbye]}, {command: [demo, exit, '3']}]
  job: {image: orc/demo, command: [demo, cat, /nothing], depends_on: [web]}
",
    );
    let problem = "`pre_stop` hook 2 failed: it exited with code 3";
    let up = machine.run("up --abort-on-container-exit");
    up.says(problem);
    assert!(up.stdout.contains("web-1 ->  | goodbye"), "{up}");
    assert!(
        up.stderr.contains("/nothing") && !up.stdout.contains("/nothing"),
        "{up}"
    );
    // The earlier failure is not reported again.
    machine.run("stop").ok();
    for line in ["stop", "down web", "down"] {
        machine.run("up -d web").ok();
        machine.run(line).exits(1).says(problem).says("goodbye");
        assert_eq!(machine.pids_of("demo sleep"), [0; 0], "{line}");
    }
    assert_eq!(machine.run("ps -aq").ok(), "");
    machine.leaves_nothing();
}

#[test]
fn the_wait_timeout_limits_the_wait_for_dependencies() {
    let machine = Machine::new("dependency-timeout");
    machine.compose(
        "
services:
  job: {image: orc/demo, command: [demo, sleep]}
  web: {image: orc/demo, depends_on: {job: {condition: service_completed_successfully}}}
",
    );
    let up = machine.run("up -d --wait-timeout 1");
    up.exits(1).says("`web` has waited 1 s for `job`");
    machine.run("down").ok();
    machine.compose("services: {job: {image: orc/demo, command: [demo, exit, '0', '1']}}");
    machine.run("up --wait --wait-timeout 0").ok();
    machine.leaves_nothing();
}
