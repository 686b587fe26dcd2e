//! Output and exit codes of the smaller commands.

use std::collections::BTreeSet;
use std::process::Stdio;

use crate::support::{Machine, eventually};

const STACK: &str = "
services:
  web:
    image: orc/demo
    command: [demo, serve]
    deploy: {replicas: 2}
    ports: ['8080:80', '127.0.0.1:8443:81']
  says: {image: orc/demo, command: [demo, echo, one line]}
  counts: {image: orc/demo, command: [demo, count, '50']}
";

fn start_stack(name: &str) -> Machine {
    let machine = Machine::new(name);
    machine.compose(STACK);
    machine.orc(&["up", "-d"]).ok();
    machine
}

#[test]
fn listings_have_tables_and_json() {
    let machine = start_stack("listings");
    eventually("it has printed its line", || {
        machine
            .orc(&["ps", "-a", "says"])
            .stdout
            .contains("exited (0)")
    });
    machine
        .orc(&["ps"])
        .exits(0)
        .says("web-2")
        .says("0.0.0.0:8080->80/tcp")
        .never_says("says-1");
    machine
        .orc(&["ps", "-a", "says"])
        .exits(0)
        .says("exited (0)");
    let ids: BTreeSet<String> = machine
        .orc(&["ps", "-q", "web"])
        .ok()
        .lines()
        .map(str::to_owned)
        .collect();
    let named = machine
        .ps()
        .into_iter()
        .filter(|container| container["Service"] == "web");
    assert_eq!(
        ids,
        named
            .filter_map(|container| Some(container["ID"].as_str()?.to_owned()))
            .collect()
    );
    assert_eq!(
        machine
            .orc(&["ps", "--services", "--status", "running"])
            .ok(),
        "counts\nweb"
    );
    assert_eq!(machine.orc(&["port", "web", "80"]).ok(), "0.0.0.0:8080");
    assert_eq!(machine.orc(&["port", "web", "81"]).ok(), "127.0.0.1:8443");
    machine
        .orc(&["port", "web", "82"])
        .exits(1)
        .says("does not publish port 82/tcp");
    machine.orc(&["ls"]).exits(0).says("running(3)");
    machine.orc(&["images", "web"]).exits(0).says("orc/demo");
    machine.orc(&["image", "ls"]).exits(0).says("orc/demo");
    machine
        .orc(&["ps", "nobody"])
        .exits(1)
        .says("no such service: nobody")
        .says("`counts`, `says`, `web`");
    machine.leaves_nothing();
}

#[test]
fn listings_follow_a_go_template() {
    let machine = start_stack("templates");
    let rows = |args: &[&str]| machine.orc(args).ok().to_owned();
    assert_eq!(
        rows(&["ps", "web", "--format", r"{{.Service}}\t{{.State}}"]),
        "web\trunning\nweb\trunning"
    );
    let table = rows(&["ps", "web", "--format", r"table {{.Name}}\t{{.Ports}}"]);
    assert!(
        table.starts_with("NAME") && table.contains("PORTS") && table.contains("8080->80/tcp"),
        "{table}"
    );
    assert_eq!(rows(&["ls", "--format", "{{.Name}}"]), rows(&["ls", "-q"]));
    assert!(
        rows(&["images", "web", "--format", "{{.Repository}}:{{.Tag}}"])
            .starts_with("orc/demo:latest")
    );
    assert_eq!(rows(&["volumes", "--format", "{{.Name}}"]), "");
    let use_of = rows(&[
        "stats",
        "--no-stream",
        "--format",
        "table {{.Name}}\t{{.MemUsage}}",
        "web",
    ]);
    assert!(use_of.contains("MEM USAGE / LIMIT"), "{use_of}");
    machine
        .orc(&["ps", "--format", "{{.Naem}}"])
        .exits(1)
        .says("unknown field `.Naem`")
        .says(".Name");
    machine
        .orc(&["ps", "--format", "yaml"])
        .exits(2)
        .says("Go template");
    machine.leaves_nothing();
}

#[test]
fn logs_are_complete_and_follow_their_filters() {
    let machine = start_stack("logs");
    eventually("it has printed its line", || {
        machine.orc(&["logs", "says"]).stdout.contains("one line")
    });
    assert_eq!(machine.orc(&["logs", "says"]).ok(), "says-1  | one line");
    assert_eq!(
        machine.orc(&["logs", "--no-log-prefix", "says"]).ok(),
        "one line"
    );
    let timed = machine.orc(&["logs", "-t", "--no-log-prefix", "says"]);
    let (time, text) = timed.ok().split_once(' ').expect("a time and a line");
    assert!(
        time.ends_with('Z') && time.contains('T') && text == "one line",
        "{timed}"
    );
    eventually("ten lines", || {
        machine.orc(&["logs", "counts"]).stdout.lines().count() >= 10
    });
    assert_eq!(
        machine
            .orc(&["logs", "-n", "3", "counts"])
            .ok()
            .lines()
            .count(),
        3
    );
    assert_eq!(
        machine
            .orc(&["logs", "--since", "2100-01-01T00:00:00Z"])
            .ok(),
        ""
    );
    machine
        .orc(&["logs", "--since", "soon"])
        .exits(1)
        .says("`--since soon` is not a time");
    machine.leaves_nothing();
}

#[test]
fn exec_and_run_pass_on_options_and_return_the_exit_code() {
    let machine = start_stack("exec-run");
    machine
        .orc(&["exec", "-T", "web", "demo", "exit", "7"])
        .exits(7);
    machine
        .orc(&["exec", "-T", "web", "no-such-program"])
        .exits(127);
    let given = machine.orc(&[
        "exec",
        "-T",
        "-e",
        "COLOUR=green",
        "-u",
        "1000:1001",
        "-w",
        "/proc",
        "web",
        "demo",
        "id",
    ]);
    given.exits(0).says("uid=1000 gid=1001").says("cwd=/proc");
    machine
        .orc(&[
            "exec",
            "-T",
            "-e",
            "COLOUR=green",
            "web",
            "demo",
            "env",
            "COLOUR",
        ])
        .exits(0)
        .says("green");
    machine
        .orc(&["exec", "-T", "--index", "9", "web", "demo", "id"])
        .exits(1)
        .says("not running as replica 9");
    machine
        .orc(&["exec", "-T", "says", "demo", "id"])
        .exits(1)
        .says("is not running");

    machine
        .orc(&["run", "--rm", "-T", "web", "demo", "exit", "5"])
        .exits(5);
    let once = machine.orc(&["run", "--rm", "-T", "-e", "A=b", "web", "demo", "env", "A"]);
    assert_eq!(once.ok(), "b");
    assert!(!machine.ps().iter().any(|container| {
        container["Name"]
            .as_str()
            .is_some_and(|name| name.contains("-run-"))
    }));
    machine.leaves_nothing();
}

#[test]
fn kill_sends_the_signal_and_rm_removes_stopped_containers() {
    let machine = start_stack("kill-rm");
    machine.orc(&["kill", "counts"]).ok();
    let counts = || {
        machine
            .ps()
            .into_iter()
            .find(|container| container["Service"] == "counts")
    };
    assert_eq!(
        counts().map(|container| container["ExitCode"].as_i64()),
        Some(Some(137))
    );
    machine
        .orc(&["rm", "counts"])
        .exits(1)
        .says("cannot ask for confirmation");
    machine.orc(&["rm", "-f", "counts"]).ok();
    assert!(counts().is_none());
    machine
        .orc(&["kill", "-s", "NONSENSE", "web"])
        .exits(1)
        .says("not a signal");
    machine.leaves_nothing();
}

#[test]
fn a_dry_run_prints_the_plan_and_changes_nothing() {
    let machine = Machine::new("dry-run");
    machine.compose(STACK);
    machine.orc(&["--dry-run", "up", "-d"]).exits(0).says("web");
    assert!(machine.ps().is_empty());
    machine
        .orc(&["down", "-v", "--dry-run"])
        .exits(0)
        .says("nothing to do");
    machine.orc(&["up", "-d", "web"]).ok();
    let states = || {
        machine
            .ps()
            .iter()
            .map(|c| (c["ID"].clone(), c["State"].clone()))
            .collect::<Vec<_>>()
    };
    let before = states();
    for (command, said) in [
        (&["stop"][..], "stop  web-1\nstop  web-2"),
        (&["restart", "web"], "restart  web-1\nrestart  web-2"),
        (&["kill"], "kill  web-1\nkill  web-2"),
        (&["pause"], "pause  web-1\npause  web-2"),
        (&["unpause"], "nothing to do"),
        (&["start"], "nothing to do"),
        (&["rm"], "nothing to do"),
        (&["rm", "-s", "web"], "remove  web-1\nremove  web-2"),
    ] {
        assert_eq!(machine.orc(&[command, &["--dry-run"]].concat()).ok(), said);
    }
    machine
        .orc(&["scale", "web=3", "--dry-run"])
        .exits(0)
        .says("web-3");
    assert_eq!(states(), before);
    machine
        .orc(&["--dry-run", "exec", "web", "demo", "id"])
        .exits(1)
        .says("does not work with this command");
    assert_eq!(
        machine.orc(&["config", "--services"]).ok(),
        "counts\nsays\nweb"
    );
    machine.leaves_nothing();
}

#[test]
fn all_resources_includes_unused_networks_and_volumes() {
    let machine = Machine::new("all-resources");
    let service = "image: orc/demo, command: [demo, sleep]";
    machine.file(
        "first.yaml",
        &format!(
            "{{name: first, services: {{box: {{{service}}}}}, networks: {{spine: {{name: spine}}}}, \
             volumes: {{kept: {{name: kept}}}}}}"
        ),
    );
    machine.file(
        "second.yaml",
        &format!(
            "{{name: second, services: {{box: {{{service}, networks: [spine], volumes: ['kept:/data']}}}}, \
             networks: {{spine: {{external: true}}}}, volumes: {{kept: {{external: true}}}}}}"
        ),
    );
    let orc = |args: &[&str]| machine.orc(args);
    assert!(!orc(&["-f", "first.yaml", "config"]).ok().contains("kept"));
    orc(&["-f", "first.yaml", "--all-resources", "config"])
        .exits(0)
        .says("name: kept")
        .says("name: spine");
    orc(&["-f", "first.yaml", "up", "-d"]).ok();
    orc(&["-f", "second.yaml", "up", "-d"])
        .exits(1)
        .says("external network");
    orc(&["-f", "first.yaml", "--all-resources", "up", "-d"]).ok();
    orc(&["-f", "second.yaml", "up", "-d", "--wait"]).ok();
    orc(&[
        "-f",
        "second.yaml",
        "exec",
        "-T",
        "box",
        "demo",
        "write",
        "/data/x",
        "kept",
    ])
    .ok();
    orc(&["-f", "second.yaml", "down", "-t", "1"]).ok();
    orc(&["-f", "first.yaml", "down", "-v", "-t", "1"])
        .says("volume `kept` is kept")
        .ok();
    orc(&[
        "-f",
        "first.yaml",
        "--all-resources",
        "down",
        "-v",
        "-t",
        "1",
    ])
    .ok();
    machine.compose("services: {box: {image: orc/demo}}");
    machine.leaves_nothing();
}

#[test]
fn an_engine_runs_alone_and_reports_its_status() {
    let machine = Machine::new("engine");
    machine
        .orc(&["engine", "status"])
        .exits(3)
        .says("not running");
    let clients: Vec<_> = (0..4)
        .map(|_| {
            machine
                .orc_command(&["ls"])
                .stdout(Stdio::null())
                .spawn()
                .expect("orc starts")
        })
        .collect();
    for mut client in clients {
        assert!(client.wait().expect("it exits").success());
    }
    assert_eq!(
        machine.pids_of("engine run").len(),
        1,
        "four clients at once start one engine"
    );
    machine
        .orc(&["engine", "run"])
        .exits(1)
        .says("another engine");
    let status = machine
        .orc(&["engine", "status", "--format", "json"])
        .json()
        .remove(0);
    assert_eq!(
        (status["Running"].as_bool(), status["Pid"].as_u64()),
        (Some(true), machine.engine())
    );
    machine.orc(&["engine", "stop"]).ok();
    assert_eq!(machine.engine(), None);
    machine.shows_nothing_left();
}

#[test]
fn config_lists_the_contents_and_requirements_of_a_file() {
    let machine = Machine::new("config-lists");
    machine.compose(
        "services:\n  web: {image: 'web:${TAG:?choose one}', profiles: [extra], cpu_count: 2}\n\
         models: {llm: {model: 'ai/${SIZE:-small}'}}\n",
    );
    let list = |flags: &[&str]| machine.orc(&[&["config"], flags].concat());
    let table = "NAME  REQUIRED  DEFAULT VALUE  ALTERNATE VALUE\nSIZE  false     small\nTAG   true";
    assert_eq!(
        list(&["--variables"]).ok(),
        table,
        "a variable without a value is not an error here"
    );
    let variables: serde_json::Value =
        serde_json::from_str(list(&["--variables", "--format", "json"]).ok()).expect("it is JSON");
    assert_eq!(variables["TAG"]["Required"], true);
    assert_eq!(variables["SIZE"]["DefaultValue"], "small");
    list(&["--services"]).exits(1).says("choose one");
    assert_eq!(list(&["--no-interpolate", "--profiles"]).ok(), "extra");
    assert_eq!(
        list(&["--no-interpolate", "--images"]).ok(),
        "web:${TAG:?choose one}"
    );
    assert_eq!(
        list(&["--no-interpolate", "--models"]).ok(),
        "ai/${SIZE:-small}"
    );
    list(&["--no-interpolate", "--hash", "*"]).exits(2);

    machine.compose("services: {web: {image: web, cpu_count: 2}}\n");
    let check = list(&["--check", "--format", "json"]);
    check.exits(1);
    let found: serde_json::Value = serde_json::from_str(&check.stdout).expect("it is JSON");
    let attribute = &found["attributes"][0];
    assert_eq!(
        (&attribute["attribute"], &attribute["status"]),
        (&"services.web.cpu_count".into(), &"refused".into())
    );
    assert_eq!(
        (&attribute["file"], &attribute["line"]),
        (&"compose.yaml".into(), &1.into())
    );
    machine.compose("services: {web: {image: web}}\n");
    assert_eq!(list(&["--check"]).ok(), "all attributes are supported");
}

#[test]
fn jsonl_has_the_same_shape_for_all_commands() {
    let machine = start_stack("jsonl");
    let commands = [
        "ps",
        "ls",
        "history",
        "images",
        "image ls",
        "network ls",
        "why web",
        "status",
        "plan",
        "diff",
        "doctor",
        "version",
        "engine status",
        "audit",
        "df",
        "inspect web",
    ];
    for command in commands {
        let outcome = machine.run(&format!("{command} --format jsonl"));
        assert!(!outcome.stdout.is_empty(), "{command}: {}", outcome.stderr);
        for line in outcome.stdout.lines() {
            let object: serde_json::Map<_, _> = serde_json::from_str(line).expect(command);
            for (key, value) in object {
                assert!(key.starts_with(char::is_uppercase), "{command}: {key}");
                let is_time = key.ends_with("At") && !value.is_null();
                let time = value.as_str().map(str::parse::<jiff::Timestamp>);
                assert!(
                    !is_time || matches!(time, Some(Ok(_))),
                    "{command}: {key}: {value}"
                );
            }
        }
    }
    machine.run("history --format json").exits(0).says("[{");
    assert_eq!(machine.run("plan --format {{.Stack}}").stdout, "work\n");
    machine.run("image tag orc/demo mine:1").ok();
    assert_eq!(machine.run("image ls mine --format {{.Tag}}").ok(), "1");
    machine.run("image rm mine:1").ok();
    machine.leaves_nothing();
}

#[test]
fn without_a_compose_file_the_error_names_the_stacks() {
    let machine = Machine::new("no-file");
    machine.run("stop").exits(1).says("create a `compose.yaml`");
    machine.file("shop/compose.yaml", STACK);
    machine.run("-f shop/compose.yaml up -d web").ok();
    for command in ["ps web", "history", "stop"] {
        machine
            .run(command)
            .exits(1)
            .says("`-p NAME`")
            .says("`shop`");
    }
    machine.run("ps -p shop").exits(0).says("web-2");
    machine.run("init").exits(2).says("`orc cluster init`");
    machine
        .run("up -f shop/compose.yaml")
        .exits(2)
        .says("orc -f FILE up");
    machine.run("down -p shop").ok();
    assert_eq!(machine.run("ls -q").ok(), "");
}
