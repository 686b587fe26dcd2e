//! Commands on the manager reach containers on other nodes.

use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};

use crate::support::{Cluster, Machine, eventually};

const STACK: &str = "services:
  count: {image: orc/demo, command: [demo, count, '50'], deploy: {mode: global}}
  far:
    image: orc/demo
    command: [demo, count, '50']
    deploy: {placement: {constraints: [node.hostname == n2]}}
";

/// Starts a command, and waits until it prints a line with the text.
fn prints(machine: &Machine, args: &[&str], text: &str, meanwhile: impl FnOnce()) {
    let mut command = machine.orc_command(args);
    let mut command: Child = command.stdout(Stdio::piped()).spawn().expect("orc starts");
    let output = command.stdout.take().expect("it is a pipe");
    meanwhile();
    let mut lines = BufReader::new(output).lines().map_while(Result::ok);
    let found = lines.any(|line| line.contains(text));
    let _ = command.kill();
    let _ = command.wait();
    assert!(found, "`orc {}` ended without `{text}`", args.join(" "));
}

#[test]
fn commands_reach_containers_on_other_nodes() {
    let cluster = Cluster::new("remote-commands", 1);
    let n1 = cluster.on(1);
    n1.compose(STACK);
    n1.orc(&["up", "-d"]).ok();
    assert_eq!(n1.container("far")["Node"], "n2");

    let exec = n1.orc(&["exec", "far", "demo", "exit", "7"]);
    exec.exits(7);
    n1.file("note", "from n1");
    n1.orc(&["cp", "note", "far:/note"]).ok();
    n1.orc(&["exec", "far", "demo", "cat", "/note"])
        .says("from n1");
    n1.orc(&["cp", "far:/note", "back"]).ok();
    n1.shell("cmp note back").ok();
    n1.orc(&["stats", "--no-stream", "far"]).says("far-1");
    n1.orc(&["top", "far"]).says("demo count 50");
    n1.orc(&["images", "far"]).says("orc/demo");
    n1.orc(&["pause", "far"]).ok();
    assert_eq!(n1.container("far")["State"], "paused");
    n1.orc(&["unpause", "far"]).ok();
    n1.orc(&["run", "--rm", "far", "demo", "exit", "5"])
        .exits(5);
    prints(n1, &["attach", "--no-stdin", "far"], "0", || {});
    prints(n1, &["logs", "-f", "far"], "far-1  | 30", || {});
    prints(n1, &["events"], "restart", || {
        // Events are sent from the moment of the request, so the restart is repeated until the client has connected.
        for _ in 0..3 {
            n1.orc(&["restart", "-t", "0", "far"]).ok();
        }
    });
    n1.orc(&["kill", "far"]).ok();
    assert_eq!(n1.container("far")["ExitCode"], 137);
    cluster.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn logs_name_a_node_that_does_not_answer() {
    let cluster = Cluster::new("missing-logs", 2);
    let n1 = cluster.on(1);
    n1.compose(STACK);
    n1.orc(&["up", "-d"]).ok();
    cluster.cut(3);
    let logs = n1.orc(&["logs", "count"]);
    logs.exits(1);
    assert!(logs.stderr.contains("n3 does not respond"), "{logs}");
    let replicas = n1.ps();
    for replica in replicas.iter().filter(|task| task["Service"] == "count") {
        let prefix = format!("count-{} ", replica["Slot"]);
        let is_there = logs.stdout.contains(&prefix);
        assert_eq!(is_there, replica["Node"] != "n3", "{replica} in {logs}");
    }
    cluster.heal(3);
    cluster.leaves_nothing();
}

#[test]
fn followed_logs_continue_after_a_cut() {
    let cluster = Cluster::new("followed-logs", 1);
    let n1 = cluster.on(1);
    n1.compose(STACK).orc(&["up", "-d"]).ok();
    let file = |name| std::fs::File::create(n1.work().join(name)).expect("a new file");
    let read = |name| std::fs::read_to_string(n1.work().join(name)).expect("the file");
    let mut logs = n1.orc_command(&["logs", "-f", "--no-log-prefix", "far"]);
    let mut logs = logs
        .stdout(file("out"))
        .stderr(file("err"))
        .spawn()
        .expect("orc starts");
    eventually("lines arrive", || !read("out").is_empty());
    cluster.cut(2);
    eventually("the node is named", || {
        read("err").contains("node n2 does not respond")
    });
    let before = read("out");
    cluster.heal(2);
    eventually("more lines arrive", || read("out") != before);
    n1.orc(&["stop", "-t", "0"]).ok();
    assert_eq!(logs.wait().expect("it ends").code(), Some(1));
    assert_eq!(
        read("out"),
        n1.orc(&["logs", "--no-log-prefix", "far"]).stdout
    );
    cluster.leaves_nothing();
}
