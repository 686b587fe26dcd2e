//! Links between managers work only in part, files are damaged, and streams outlive a leader.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::process::Child;
use std::time::Instant;

use crate::support::{Cluster, Machine, eventually};

/// Changes a label, and returns whether that was acknowledged.
fn changes_label(manager: &Machine, value: usize) -> bool {
    manager
        .orc(&["node", "set", "n1", "--label", &format!("round={value}")])
        .code
        == 0
}

/// The leader cannot send to one follower, while both reach the third manager: changes are accepted, the leader changes
/// at most once, and no container restarts.
#[test]
#[ignore = "slow"]
fn f16_a_link_that_works_in_one_direction_stops_nothing() {
    let cluster = Cluster::with_managers("one-way", 3, 0);
    cluster.start_shop(3);
    let (before, leader) = (cluster.pids(1..=3), cluster.leader(1));
    let (deaf, third) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    cluster.set_blackhole(leader, deaf, true);
    let (start, mut leaders) = (Instant::now(), vec![leader]);
    eventually("the time of several elections has passed", || {
        assert!(changes_label(cluster.on(third), leaders.len()));
        leaders.push(cluster.leader(third));
        start.elapsed().as_secs() >= 10
    });
    leaders.dedup();
    assert!(leaders.len() <= 2, "{leaders:?}");
    cluster.set_blackhole(leader, deaf, false);
    cluster.becomes_healthy(deaf, 3);
    assert_eq!(cluster.pids(1..=3), before);
    cluster.leaves_nothing();
}

/// A new manager loses every tenth packet, and needs a snapshot of several parts: it gets the whole state, while the
/// cluster accepts changes. The loss needs the program `nft`.
#[test]
#[ignore = "slow"]
fn f17_a_snapshot_reaches_a_manager_despite_lost_packets() {
    let cluster = Cluster::new("lossy", 1);
    let (n1, n2) = (cluster.on(1), cluster.on(2));
    for number in 0..24 {
        let label = format!("text={}", "x".repeat(100_000));
        n1.orc(&["volume", "create", "--label", &label, &format!("v{number}")])
            .ok();
    }
    n2.drop_packets("input", "iifname eth0 numgen inc mod 10 0");
    n1.orc(&["node", "promote", "n2"]).ok();
    assert!(changes_label(n1, 1));
    eventually("n2 has all volumes", || {
        n2.orc(&["volume", "ls", "-q"]).stdout.lines().count() == 24
    });
    n2.accept_packets();
    cluster.becomes_healthy(2, 1);
    // This command watches the volumes, whose list is larger than the window of a stream.
    n1.orc(&["volume", "prune", "-a", "-f"]).ok();
    cluster.dissolves();
}

/// A manager that lags behind learns its new role through its agent, and restarts before its log has the change.
#[test]
#[ignore = "slow"]
fn a_manager_leaves_although_its_restart_overtakes_the_answer() {
    let cluster = Cluster::with_managers("overtaken", 2, 0);
    let n2 = cluster.on(2);
    n2.run("cluster set --election 30s").ok();
    n2.drop_packets("input", "iifname eth0 tcp dport 4790");
    n2.run("leave").ok();
    n2.accept_packets();
    cluster.dissolves();
}

/// The rows or the log of the only manager are damaged: it refuses to start and names the repair, and containers keep running.
#[test]
fn f08_the_only_manager_refuses_damaged_files() {
    let machine = Machine::new("damaged-files");
    machine
        .compose("services: {a: {image: orc/demo, command: [demo, sleep]}}")
        .orc(&["up", "-d"])
        .ok();
    let before = machine.pids_of("demo sleep");
    machine.orc(&["engine", "stop"]).ok();
    for name in ["rows.redb", "entries.redb"] {
        let path = machine.data().join("manager").join(name);
        let intact = fs::read(&path).expect("the file exists");
        let mut damaged = intact.clone();
        damaged
            .iter_mut()
            .skip(4096 + 30)
            .step_by(4096)
            .for_each(|byte| *byte ^= 1);
        fs::write(&path, damaged).expect("the file can be written");
        machine
            .orc(&["ps"])
            .exits(1)
            .says("damaged")
            .says("orc cluster restore")
            .never_says("panicked");
        fs::write(&path, intact).expect("the file can be written");
    }
    machine.orc(&["up", "-d"]).ok();
    assert_eq!(machine.pids_of("demo sleep"), before);
    machine.leaves_nothing();
}

/// A command that writes to a file until this value is dropped.
struct Stream(Child, std::path::PathBuf);

impl Stream {
    fn start(machine: &Machine, args: &[&str]) -> Self {
        let path = machine.work().join(args[0]);
        let file = File::create(&path).expect("a new file");
        Self(
            machine
                .orc_command(args)
                .stdout(file)
                .spawn()
                .expect("orc starts"),
            path,
        )
    }

    /// Returns the complete lines so far.
    fn lines(&self) -> Vec<String> {
        let text = fs::read_to_string(&self.1).expect("the file exists");
        text.split_inclusive('\n')
            .filter_map(|line| Some(line.strip_suffix('\n')?.to_owned()))
            .collect()
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[test]
#[ignore = "slow"]
fn logs_and_events_continue_after_a_change_of_leader() {
    let cluster = Cluster::with_managers("streams", 3, 1);
    let leader = cluster.leader(1);
    let user = cluster.on(leader % 3 + 1);
    let service = |tool| {
        format!(
            "{{image: orc/demo, command: [demo, {tool}], deploy: {{placement: {{constraints: [node.role == worker]}}}}}}"
        )
    };
    user.compose(&format!(
        "services: {{count: {}, other: {}}}",
        service("count"),
        service("sleep")
    ));
    user.orc(&["up", "-d"]).ok();
    let pid = user.container("count")["Pid"]
        .as_u64()
        .expect("a follower shows PIDs, too");
    let logs = Stream::start(user, &["logs", "-f", "--no-log-prefix", "count"]);
    let events = Stream::start(user, &["events", "--json", "--since", "10m"]);
    let starts = || {
        events
            .lines()
            .iter()
            .filter(|line| line.contains(r#""action":"start""#))
            .count()
    };
    eventually("both streams have begun", || {
        starts() == 2 && !logs.lines().is_empty()
    });

    cluster.on(leader).kill_engine();
    user.orc(&["scale", "other=3"]).ok();
    let seen = logs.lines().len();
    eventually("both streams continue", || {
        starts() == 4 && logs.lines().len() > seen + 3
    });
    let (numbers, all) = (logs.lines(), events.lines());
    assert!(
        numbers
            .iter()
            .zip(1..)
            .all(|(line, number)| line.parse() == Ok(number)),
        "{numbers:?}"
    );
    assert_eq!(BTreeSet::from_iter(&all).len(), all.len(), "{all:?}");
    assert_eq!(user.container("count")["Pid"], pid);
    drop((logs, events));
    cluster.becomes_healthy(leader, 3);
    user.orc(&["down", "-t", "1"]).ok();
    cluster.dissolves();
}
