//! `orc status`, and the other views of the same list of problems.

use serde_json::Value;

use crate::support::{Cluster, Machine, Receiver, eventually};

fn kinds(problems: &Value) -> Vec<String> {
    let problems = problems.as_array().into_iter().flatten();
    problems
        .map(|problem| format!("{} {}", problem["Kind"], problem["Subject"]).replace('"', ""))
        .collect()
}

fn listed(machine: &Machine) -> Vec<String> {
    let status: Value =
        serde_json::from_str(&machine.run("status --format json").stdout).unwrap_or_default();
    kinds(&status["Problems"])
}

#[test]
fn status_why_and_metrics_list_a_crash_loop_between_its_crashes() {
    let machine = Machine::new("status-crashes");
    let file =
        "name: shop\nservices: {web: {image: orc/demo, command: demo sleep 4242, restart: always}}";
    machine.leader().run("engine metrics 127.0.0.1:9323").ok();
    machine.compose(file).run("up -d --wait").ok();
    machine.run("status").exits(0).says("No problems");

    for restarts in 1..=3 {
        machine.kill(machine.pids_of("demo sleep 4242")[0], "KILL");
        eventually("it runs again", || {
            machine
                .run("inspect web --format {{.RestartCount}}:{{.State.Status}}")
                .ok()
                == format!("{restarts}:running")
        });
    }
    machine
        .run("status")
        .exits(1)
        .says("shop/web keeps failing: killed by signal 9");
    machine.run("why").exits(0).says("web-1 keeps crashing");
    assert_eq!(listed(&machine), ["crash_loop shop/web"]);
    let why: Value = serde_json::from_str(machine.run("why --format json").ok()).expect("JSON");
    assert_eq!(kinds(&why[0]["Problems"]), ["crash_loop shop/web"]);
    let metrics = machine
        .leader()
        .get("127.0.0.1:9323", "/metrics")
        .expect("a page")
        .body;
    assert!(
        metrics.contains(r#"orc_problems{kind="crash_loop",severity="error"} 1"#)
            && metrics.contains("orc_status_ok 0"),
        "{metrics}"
    );

    machine.run("stop").ok();
    machine
        .run("status")
        .exits(0)
        .says("stopped")
        .says("No problems");
}

#[test]
#[ignore = "slow"]
fn a_lost_quorum_reaches_the_receiver_the_log_and_a_waiting_command() {
    let cluster = Cluster::machines("status-quorum", 4);
    cluster.create_with_managers(3, 0);
    let n1 = cluster.on(1);
    let receiver = Receiver::new(n1.listen("10.0.0.11:7000"), 0);
    n1.run("notify add http://10.0.0.11:7000/").ok();
    cluster.join(4, &[]).ok();
    cluster.on(4).run("status").exits(1).says("is a worker");
    let web = "image: orc/demo, command: demo sleep, deploy: {placement: {constraints: [node.hostname == n1]}}";
    let check =
        "healthcheck: {test: [CMD, demo, cat, /ready], start_period: 10m, start_interval: 1s}";
    n1.compose(&format!("name: steady\nservices: {{web: {{{web}}}}}"))
        .run("up -d --wait")
        .ok();
    let up = n1
        .compose(&format!("services: {{web: {{{web}, {check}}}}}"))
        .start("up -d --wait");
    up.says("starting");
    let events = n1.start("events --since 1h");
    events.says("container start");
    assert!(
        !receiver.all().contains(r#""subject":"n4""#),
        "{}",
        receiver.all()
    );

    cluster.cut(2);
    cluster.cut(3);
    up.says("no quorum");
    events.says("this manager has no leader");
    eventually("the survivor reports it", || {
        receiver.all().contains("quorum_lost")
    });
    n1.run("status")
        .exits(1)
        .says("no quorum, n2 and n3 are silent")
        .says("unknown");
    assert!(
        kinds(&cluster.status(1)["ProblemDetails"]).contains(&"quorum_lost cluster".to_owned())
    );

    cluster.heal(2);
    events.says("has a leader again");
    eventually("the quorum is back", || {
        receiver.all().contains("quorum_restored")
    });
    eventually("the leader logs the lost node", || {
        cluster
            .on(cluster.leader(1))
            .run("engine logs")
            .to_string()
            .contains("node_down: n3")
    });
    n1.run("engine logs")
        .says("was elected leader")
        .says("has lost its leader");
}

#[test]
fn ip_forwarding_is_turned_on_again() {
    // The networks of an ordinary user are in a namespace of their own.
    skip::unless_root();
    crate::support::skip_own_setup();
    let machine = Machine::new("forwarding-off");
    machine
        .compose("services: {web: {image: orc/demo, command: demo sleep}}")
        .run("up -d")
        .ok();
    machine.shell("echo 0 >/proc/sys/net/ipv4/ip_forward").ok();
    eventually("the engine repairs it", || {
        machine.shell("cat /proc/sys/net/ipv4/ip_forward").ok() == "1"
    });
    machine.run("engine logs").says("turned IP forwarding off");
    machine.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn a_setting_may_be_the_first_file_in_an_open_data_directory() {
    crate::support::skip_own_setup();
    for (name, command) in [
        ("open-metrics", "engine metrics 127.0.0.1:9323"),
        ("open-ssh", "up -d"),
    ] {
        let machine = Machine::new(name);
        machine
            .compose("services: {app: {image: orc/demo, command: demo sleep}}")
            .shell("install -d -m 755 \"$ORC_DATA_DIR\"")
            .ok();
        let mut first = machine.orc_command(&Vec::from_iter(command.split(' ')));
        let output = first
            .env("SSH_CONNECTION", "any")
            .output()
            .expect("orc starts");
        assert!(output.status.success(), "{output:?}");
        machine.run("up -d").ok();
    }
}
