//! Several managers: each may fail, and containers keep running.

use std::collections::BTreeSet;
use std::net::UdpSocket;
use std::time::{Duration, Instant};

use crate::support::{Cluster, Machine, eventually};

/// Returns the two managers of three that follow a leader.
fn followers(leader: usize) -> [usize; 2] {
    [leader % 3 + 1, (leader + 1) % 3 + 1]
}

/// The leader is killed during `up` with 20 replicas: `up` succeeds, no slot runs twice, and no other container
/// restarts.
#[test]
#[ignore = "slow"]
fn f20_up_continues_when_the_leader_is_killed() {
    let cluster = Cluster::with_managers("leader-killed", 3, 0);
    cluster.start_shop(3);
    let (before, leader) = (cluster.pids(1..=3), cluster.leader(1));
    let user = cluster.on(followers(leader)[0]);
    let many = "name: many\nservices: {job: {image: orc/demo, command: [demo, count], scale: 20}}";
    user.file("many.yaml", many);
    let jobs = || {
        (1..=3)
            .map(|n| cluster.on(n).pids_of("demo count").len())
            .sum::<usize>()
    };
    std::thread::scope(|scope| {
        let up = scope.spawn(|| user.orc(&["-f", "many.yaml", "up", "-d"]));
        eventually("the first replica runs", || jobs() > 0);
        cluster.on(leader).kill_engine();
        eventually("another manager leads", || {
            cluster.leader(followers(leader)[0]) != leader
        });
        // Any command starts the engine again, as the service manager would.
        cluster.on(leader).orc(&["ls"]).ok();
        up.join().expect("no panic").ok();
    });
    let tasks = user.orc(&["-p", "many", "ps", "--format", "json"]).json();
    let slots: BTreeSet<_> = tasks.iter().map(|task| task["Slot"].as_u64()).collect();
    assert_eq!((tasks.len(), slots.len(), jobs()), (20, 20, 20));
    assert_eq!(cluster.pids(1..=3), before);
    user.orc(&["-p", "many", "down", "-t", "0"]).ok();
    // The new leader has the secret that another manager received.
    user.orc(&["up", "-d", "--force-recreate", "web"]).ok();
    cluster.leaves_nothing();
}

/// The engines of all managers are killed, first the leader's: no name lookup on a worker fails, no acknowledged change
/// is lost, and no container restarts.
#[test]
#[ignore = "slow"]
fn f02_names_and_changes_survive_when_all_managers_are_killed() {
    let cluster = Cluster::with_managers("all-killed", 3, 1);
    cluster.start_shop(4);
    let (before, leader) = (cluster.pids(1..=4), cluster.leader(1));
    let [second, third] = followers(leader);
    std::thread::scope(|scope| {
        let faults = scope.spawn(|| {
            cluster.on(leader).kill_engine();
            cluster
                .on(second)
                .orc(&["secret", "create", "last", "compose.yaml"])
                .ok();
            cluster.on(second).kill_engine();
            cluster.on(third).kill_engine();
            cluster.on(leader).orc(&["ls"]).ok();
            cluster.on(third).orc(&["ls"]).ok();
            eventually("the change is there", || {
                cluster
                    .on(leader)
                    .orc(&["secret", "ls"])
                    .stdout
                    .contains("last")
            });
        });
        // This makes 50 lookups per second.
        eventually("the faults are over", || {
            assert!(resolves_store(cluster.on(4), before[3][0]));
            faults.is_finished()
        });
    });
    cluster.becomes_healthy(second, 3);
    assert_eq!(cluster.pids(1..=4), before);
    cluster.on(1).orc(&["secret", "rm", "-y", "last"]).ok();
    cluster.leaves_nothing();
}

/// Returns whether the name `store` has an address in the container of a process.
fn resolves_store(machine: &Machine, pid: u64) -> bool {
    // RFC 1035, section 4.1: a header, and one question for an A record.
    const QUERY: &[u8] = b"\0\x01\x01\0\0\x01\0\0\0\0\0\0\x05store\0\0\x01\0\x01";
    let mut reply = [0; 512];
    let received = machine.inside(pid, || {
        let socket = UdpSocket::bind("127.0.0.1:0")?;
        socket.set_read_timeout(Some(Duration::from_secs(5)))?;
        socket.send_to(QUERY, "127.0.0.11:53")?;
        socket.recv(&mut reply)
    });
    received.is_ok() && reply[7] > 0
}

/// The leader is cut off: it refuses changes at once and says how old its answers are, while the others continue.
#[test]
#[ignore = "slow"]
fn f15_a_minority_refuses_changes_and_answers_queries() {
    let cluster = Cluster::with_managers("minority", 3, 0);
    cluster.start_shop(1);
    let n1 = cluster.on(1);
    cluster.cut(1);
    eventually("n1 misses the quorum", || {
        cluster.status(1)["Quorum"] == false
    });
    // One fast attempt is enough, because other scenarios load the machine.
    eventually("`up` is refused within a second", || {
        let start = Instant::now();
        n1.orc(&["up", "-d", "--scale", "web=5"])
            .exits(1)
            .says("cannot apply stack shop: no quorum, n2 and n3 are silent since")
            .says("containers keep running; if n2 and n3 never return, run `orc cluster recover`");
        start.elapsed() < Duration::from_secs(1)
    });
    assert_eq!(n1.orc(&["node", "ls"]).ok().matches("ready").count(), 1);
    let ps = n1.orc(&["ps"]);
    assert!(
        ps.ok().contains("store") && ps.stderr.contains("s old: no quorum"),
        "{ps}"
    );
    cluster
        .on(2)
        .orc(&["node", "set", "n2", "--label", "side=majority"])
        .ok();

    cluster.heal(1);
    cluster.becomes_healthy(1, 3);
    n1.orc(&["node", "ls"])
        .says("side=majority")
        .never_says("old");
    eventually("the refused change had no effect", || n1.ps().len() == 2);
    cluster.leaves_nothing();
}

/// Nodes are promoted and demoted, among them the leader: the number of voters stays odd, steps that cost the quorum
/// are refused, and no container restarts.
#[test]
#[ignore = "slow"]
fn f21_managers_come_and_go_one_step_at_a_time() {
    let cluster = Cluster::with_managers("roles", 1, 2);
    cluster.start_shop(3);
    let (n1, n2, before) = (cluster.on(1), cluster.on(2), cluster.pids(1..=3));
    n1.orc(&["node", "demote", "n1"])
        .exits(1)
        .says("cannot demote n1: it is the only manager")
        .says("promote another node first");
    n1.orc(&["node", "promote", "n2"])
        .exits(0)
        .says("a standby");
    n2.orc(&["node", "promote", "n3"])
        .exits(0)
        .says("one of 3 voters");
    n2.orc(&["cluster", "set", "--election", "1ms"])
        .exits(1)
        .says("between 200ms and 60s");
    n2.orc(&["cluster", "set", "--election", "3s"]).ok();
    n2.orc(&["cluster", "recover", "--force"])
        .exits(1)
        .says("cannot recover cluster")
        .says(" leads it")
        .says("`orc cluster status`");

    cluster.on(3).kill_engine();
    eventually("n3 is silent", || {
        n1.orc(&["cluster", "status"])
            .stdout
            .contains("quorum ok: 2 of 3 voters ready")
    });
    n1.orc(&["node", "demote", "n2"])
        .exits(1)
        .says("cannot demote n2: 2 voters would remain, and n3 is down")
        .says("bring n3 back or remove it first");
    cluster.becomes_healthy(3, 3);

    n2.orc(&["node", "demote", "n1"]).ok();
    cluster.becomes_healthy(2, 1);
    eventually("n1 has no secrets", || !n1.data().join("manager").exists());
    n2.orc(&["node", "promote", "n1"]).ok();
    cluster.becomes_healthy(1, 3);
    assert_eq!(cluster.pids(1..=3), before);
    cluster.leaves_nothing();
}

/// A node hangs while it is promoted: the command does not call it a manager before it answers as one.
#[test]
#[ignore = "slow"]
fn a_promotion_ends_with_the_answer_of_the_new_manager() {
    let cluster = Cluster::new("promotion", 1);
    let (n1, n2) = (cluster.on(1), cluster.on(2));
    let engine = n2.engine().expect("an engine");
    n2.kill(engine, "STOP");
    n1.run("node promote n2")
        .exits(0)
        .says("it becomes a manager when it responds");
    n2.kill(engine, "CONT");
    n1.run("node promote n2").exits(0).says("a standby");
    n2.run("node ls").ok();
    cluster.dissolves();
}

/// The log of one manager is deleted, and that of another is damaged: each joins the group as a new member, and fetches
/// the state and the secrets. A damaged secret is fetched again, too.
#[test]
#[ignore = "slow"]
fn f14_a_manager_that_lost_its_log_joins_as_a_new_member() {
    let cluster = Cluster::with_managers("lost-log", 3, 0);
    cluster.start_shop(3);
    let before = cluster.pids(1..=3);
    for (number, damage) in [
        (1, "rm -r manager"),
        (2, "truncate -s 5000 manager/entries.redb"),
    ] {
        let node = cluster.on(number);
        let member = || node.shell("grep number \"$ORC_DATA_DIR\"/node.json").stdout;
        let old = member();
        node.orc(&["engine", "stop"]).ok();
        node.shell(&format!("cd \"$ORC_DATA_DIR\" && {damage}"))
            .ok();
        cluster.becomes_healthy(number, 3);
        assert_ne!(member(), old);
        eventually("the secret is back", || {
            node.shell("ls \"$ORC_DATA_DIR\"/manager/blobs/*").code == 0
        });
    }
    let n3 = cluster.on(3);
    n3.orc(&["engine", "stop"]).ok();
    n3.shell("truncate -s 0 \"$ORC_DATA_DIR\"/manager/blobs/*")
        .ok();
    cluster.becomes_healthy(3, 3);
    eventually("the damaged secret is replaced", || {
        n3.shell("test -s \"$ORC_DATA_DIR\"/manager/blobs/*").code == 0
    });
    assert_eq!(cluster.pids(1..=3), before);
    cluster.leaves_nothing();
}

/// The disk of the leader fills up: it hands over, says why, and returns with its log when there is space.
#[test]
#[ignore = "slow"]
fn f10_a_leader_with_a_full_disk_hands_over_and_returns() {
    let cluster = Cluster::machines("manager-disk-full", 3);
    let (n1, n2) = (cluster.on(1), cluster.on(2));
    let on_disk = |script: &str| n1.shell(&format!("d=\"$ORC_DATA_DIR\"/manager; {script}"));
    on_disk("umask 077 && mkdir -p $d && mount -t tmpfs -o size=16m,mode=700 none $d").ok();
    cluster.create_with_managers(3, 0);
    on_disk("cat /dev/zero > $d/ballast").says("No space left");
    let mut count = 0;
    eventually("the log needs more space", || {
        count += 1;
        let label = format!("text{count}={}", "x".repeat(100_000));
        n2.orc(&["node", "set", "n2", "--label", &label]).ok();
        n2.orc(&["cluster", "status"])
            .stderr
            .contains("n1 cannot write its log: the disk is full")
    });
    eventually("another manager leads", || cluster.leader(2) != 1);
    n1.orc(&["node", "cordon", "n1"])
        .exits(1)
        .says("the disk is full");

    on_disk("rm $d/ballast").ok();
    cluster.becomes_healthy(1, 3);
    cluster.on(3).kill_engine();
    n1.orc(&["node", "set", "n2", "--label", "text1-"]).ok();
    cluster.becomes_healthy(3, 3);
    for number in [3, 2, 1] {
        cluster.on(number).orc(&["leave"]).ok();
    }
    n1.orc(&["engine", "stop"]).ok();
    on_disk("umount $d").ok();
    cluster.dissolves();
}

/// The engines of the leader and of a worker are frozen for 20 s: another manager takes over, and all PIDs stay the
/// same.
#[test]
#[ignore = "slow"]
fn f11_frozen_engines_restart_no_container() {
    let cluster = Cluster::with_managers("frozen-leader", 3, 1);
    cluster.start_shop(4);
    let (before, leader) = (cluster.pids(1..=4), cluster.leader(1));
    let signal = |number: usize, name| {
        let machine = cluster.on(number);
        machine.kill(machine.engine().expect("an engine runs"), name);
    };
    signal(leader, "STOP");
    signal(4, "STOP");
    let start = Instant::now();
    let user = followers(leader)[0];
    cluster
        .on(user)
        .orc(&["node", "set", "n4", "--label", "a=b"])
        .ok();
    eventually("20 s have passed", || start.elapsed().as_secs() >= 20);
    signal(leader, "CONT");
    signal(4, "CONT");
    cluster.becomes_healthy(leader, 3);
    cluster.shop_answers(user, "10.0.0.14");
    assert_eq!(cluster.pids(1..=4), before);
    cluster.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn nodes_get_new_addresses_one_at_a_time_and_then_all_at_once() {
    let cluster = Cluster::with_managers("addresses", 3, 1);
    cluster.start_shop(4);
    let before = cluster.pids(1..=4);
    for (number, address) in [(4, "10.0.0.24"), (1, "10.0.0.21")] {
        cluster.set_address(number, address);
        eventually("the new address is known", || {
            cluster.on(2).orc(&["node", "ls"]).stdout.contains(address)
        });
        cluster.becomes_healthy(2, 3);
        cluster.shop_answers(2, address);
    }
    (1..=4).for_each(|number| cluster.set_address(number, &format!("10.0.7.1{number}")));
    for number in 2..=4 {
        // The engines restart their services when they notice their new address.
        eventually("the node joins", || {
            cluster.on(number).orc(&["join", "10.0.7.11"]).code == 0
        });
    }
    cluster.becomes_healthy(3, 3);
    cluster.shop_answers(2, "10.0.7.14");
    assert_eq!(cluster.pids(1..=4), before);
    cluster.leaves_nothing();
}
