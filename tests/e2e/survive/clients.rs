//! Clients that misuse the engine: too many, too slow, or all at once.

use std::os::unix::net::UnixStream;

use crate::support::{Machine, eventually};

const STACK: &str =
    "services: {web: {image: orc/demo, command: [demo, sleep], deploy: {replicas: 2}}}\n";

/// More clients connect than the engine accepts, and send nothing: containers keep running, and the
/// engine answers again as soon as the clients are gone.
#[test]
fn f37_idle_clients_do_not_block_the_engine() {
    let machine = Machine::new("idle-clients");
    machine.compose(STACK);
    machine.orc(&["up", "-d"]).ok();
    let socket = machine
        .shell("find \"$ORC_DATA_DIR\" /run -name engine.sock | head -1")
        .ok()
        .to_owned();
    // The kernel limits the queue of a socket, too. It refuses further clients, which is also fine.
    let mut idle: Vec<_> = (0..1_500)
        .map_while(|_| UnixStream::connect(&socket).ok())
        .collect();
    // This process keeps some descriptors free for its own checks.
    idle.truncate(idle.len().saturating_sub(50));
    assert!(idle.len() > 500, "{} connections", idle.len());
    assert_eq!(machine.pids_of("demo sleep").len(), 2);
    drop(idle);
    eventually("the engine answers", || machine.orc(&["ps"]).code == 0);
    machine.orc(&["up", "-d"]).ok();
    machine.leaves_nothing();
}

/// A client follows a log that grows as fast as it can, and never reads: other clients get answers,
/// and the memory of the engine stays small.
#[test]
#[ignore = "slow"]
fn f37_a_client_that_never_reads_delays_nothing_else() {
    let machine = Machine::new("slow-client");
    machine.compose("services: {web: {image: orc/demo, command: [demo, count, '0']}}\n");
    machine.orc(&["up", "-d"]).ok();
    let mut slow = machine.orc_command(&["logs", "-f"]);
    let mut slow = slow
        .stdout(std::process::Stdio::piped())
        .spawn()
        .expect("orc starts");
    let mut watching = machine.orc_command(&["up"]);
    let mut watching = watching
        .stdout(std::process::Stdio::piped())
        .spawn()
        .expect("orc starts");
    eventually("both are there", || {
        machine.pids_of("orc logs").len() + machine.pids_of("orc up").len() >= 2
    });
    for _ in 0..10 {
        machine.orc(&["ps"]).ok();
    }
    machine.orc(&["restart", "-t", "0"]).ok();
    let engine = machine.engine().expect("an engine");
    let rss = machine.shell(&format!("grep VmRSS /proc/{engine}/status | tr -dc 0-9"));
    let kib: u64 = rss.ok().parse().expect("a number of KiB");
    assert!(
        kib < 300_000,
        "unread output is not kept in memory: {kib} KiB"
    );
    for child in [&mut slow, &mut watching] {
        child.kill().expect("it is ours");
        child.wait().expect("it exits");
        // This kills the helper that entered the namespaces. The client itself exits when its
        // output closes.
        drop(child.stdout.take());
    }
    machine.leaves_nothing();
}

/// Ten clients apply specs to one stack at once, while another client removes it: each request
/// succeeds or fails with a reason, and the next `up` converges.
#[test]
fn f38_concurrent_requests_leave_one_consistent_stack() {
    let machine = Machine::new("many-ups");
    machine.compose(STACK);
    machine.file("other.yaml", &STACK.replace("replicas: 2", "replicas: 4"));
    machine.orc(&["up", "-d"]).ok();
    let mut children: Vec<_> = (0..10)
        .map(|number| match number % 3 {
            0 => machine.orc_command(&["-f", "other.yaml", "up", "-d"]),
            1 => machine.orc_command(&["up", "-d"]),
            _ => machine.orc_command(&["down", "-t", "0"]),
        })
        .map(|mut command| {
            command
                .stderr(std::process::Stdio::piped())
                .spawn()
                .expect("orc starts")
        })
        .collect();
    for child in children.drain(..) {
        let output = child.wait_with_output().expect("it exits");
        let messages = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.success() || messages.contains("error: "),
            "it names a reason: {messages}"
        );
        assert!(!messages.contains("panicked"), "{messages}");
    }
    machine.orc(&["up", "-d"]).ok();
    eventually("two replicas, and no other", || {
        machine.pids_of("demo sleep").len() == 2
    });
    machine.leaves_nothing();
}
