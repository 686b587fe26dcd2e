//! Containers that try to gain privileges.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4, UdpSocket};
use std::time::Duration;

use rustix::net::{AddressFamily, SendFlags, SocketType, ipproto};

use crate::support::{Machine, Outcome, eventually};

fn inside(machine: &Machine, service: &str, tool: &[&str]) -> Outcome {
    machine.orc(&[&["exec", "-T", service, "demo"], tool].concat())
}

/// The files with the limit of processes, for versions 1 and 2 of cgroups.
const PIDS_MAX: [&str; 2] = ["/sys/fs/cgroup/pids/pids.max", "/sys/fs/cgroup/pids.max"];

/// A container writes to its cgroup files to raise its limits or to allow devices: the files are
/// read-only, and the limits stay.
#[test]
#[ignore = "slow"]
fn f60_a_container_cannot_change_its_own_limits() {
    let machine = Machine::new("own-limits");
    machine.compose(
        "
services:
  box: {image: orc/demo, command: [demo, sleep], pids_limit: 20, mem_limit: 64m, cpus: 0.5}
  trusted: {image: orc/demo, command: [demo, sleep], pids_limit: 20, security_opt: ['writable-cgroups=true']}
  privileged: {image: orc/demo, command: [demo, sleep], pids_limit: 20, privileged: true}
",
    );
    machine.orc(&["up", "-d"]).ok();
    let file = PIDS_MAX
        .into_iter()
        .find(|file| inside(&machine, "box", &["cat", file]).stdout == "20\n");
    let file = file.expect("the container sees its limit");
    let mounts = inside(&machine, "box", &["cat", "/proc/self/mountinfo"]).stdout;
    let hierarchies = mounts.lines().filter(|line| line.contains(" - cgroup"));
    let hierarchies: Vec<&str> = hierarchies
        .filter_map(|line| line.split(' ').nth(4))
        .collect();
    assert!(!hierarchies.is_empty(), "{mounts}");
    for hierarchy in hierarchies {
        let path = format!("{hierarchy}/cgroup.procs");
        inside(&machine, "box", &["write", &path, "0"])
            .exits(1)
            .says("Read-only file system");
    }
    inside(&machine, "box", &["write", file, "max"])
        .exits(1)
        .says("Read-only file system");
    inside(&machine, "box", &["cat", file])
        .exits(0)
        .says("20\n");
    for service in ["trusted", "privileged"] {
        inside(&machine, service, &["write", file, "30"]).exits(0);
        inside(&machine, service, &["cat", file])
            .exits(0)
            .says("30\n");
    }
    machine.leaves_nothing();
}

/// A container with its own writable cgroups nests them deeper than the longest path, and freezes
/// its main process: `down` still kills and removes it.
#[test]
#[ignore = "slow"]
fn f61_nested_control_groups_are_removed_with_their_container() {
    let machine = Machine::new("nested-groups");
    machine.compose(
        "services: {box: {image: orc/demo, command: [demo, stubborn], privileged: true}}\n",
    );
    machine.orc(&["up", "-d"]).ok();
    let engine = machine.shell("cat \"$ORC_DATA_DIR/engine.id\"");
    let pid = machine.container("box")["Pid"].as_u64().expect("it runs");
    let script = format!(
        "
        name=$(printf %0200d 0)
        for top in $(find /sys/fs/cgroup -mindepth 3 -maxdepth 4 -type d -path '*/orc/{engine}/*'); do
            cd $top
            for level in $(seq 30); do mkdir $name && cd -P $name || exit 1; done
            cd $top
            [ ! -e freezer.state ] || (mkdir frozen && echo {pid} > frozen/cgroup.procs && echo FROZEN > frozen/freezer.state) || exit 1
        done 2>&1",
        engine = engine.ok().trim(),
    );
    machine.shell(&script).ok();
    machine.orc(&["down", "-t", "1"]).ok();
    machine.leaves_nothing();
}

/// A container that may trace processes waits for `exec`, health checks and hooks, to steal the
/// capabilities or descriptors of the engine: every process is confined before the container can
/// see it.
#[test]
#[ignore = "slow"]
fn f62_exec_brings_no_privileges_into_a_container() {
    let machine = Machine::new("spy");
    machine.compose(
        "
services:
  box:
    image: orc/demo
    command: [demo, spy]
    cap_add: [SYS_PTRACE]
    healthcheck: {test: [CMD, demo, echo], interval: 20ms}
    post_start: [{command: [demo, echo], user: '1000'}]
",
    );
    machine.orc(&["up", "-d", "--wait"]).ok();
    for user in ["0", "1000", "0:5"].iter().cycle().take(90) {
        machine
            .orc(&["exec", "-T", "-u", user, "box", "demo", "echo", "hello"])
            .exits(0)
            .says("hello");
    }
    assert_eq!(
        machine.orc(&["logs", "--no-log-prefix", "box"]).ok(),
        "spying"
    );
    // The check works: it reports a process that really has more capabilities.
    machine
        .orc(&["exec", "-T", "--privileged", "-d", "box", "demo", "sleep"])
        .ok();
    eventually("the spy reports a privileged process", || {
        machine
            .orc(&["logs", "--no-log-prefix", "box"])
            .stdout
            .contains("capabilities")
    });
    machine.leaves_nothing();
}

/// Returns an IPv4 packet with a datagram. The kernel fills in length, identification and checksum.
fn datagram(from: SocketAddrV4, to: SocketAddrV4, text: &[u8]) -> Vec<u8> {
    let mut packet = vec![0x45, 0, 0, 0, 0, 0, 0, 0, 64, 17, 0, 0];
    packet.extend(from.ip().octets());
    packet.extend(to.ip().octets());
    let length = u16::try_from(8 + text.len()).expect("a short text");
    // The checksum of a datagram is optional.
    for field in [from.port(), to.port(), length, 0] {
        packet.extend(field.to_be_bytes());
    }
    packet.extend(text);
    packet
}

/// A container with the capability NET_RAW sends packets with the address of another container:
/// they are dropped before they enter the network.
#[test]
fn f63_forged_packets_do_not_leave_a_container() {
    let machine = Machine::new("forged");
    machine.compose(
        "
services:
  forger: {image: orc/demo, command: [demo, sleep], networks: {lan: {ipv4_address: 10.77.8.10}}}
  victim: {image: orc/demo, command: [demo, sleep], networks: {lan: {ipv4_address: 10.77.8.11}}}
networks: {lan: {ipam: {config: [{subnet: 10.77.8.0/24}]}}}
",
    );
    machine.orc(&["up", "-d"]).ok();
    inside(&machine, "forger", &["status"])
        .exits(0)
        .says("CapEff: 00000000a80425fb");
    let pid = |service: &str| machine.container(service)["Pid"].as_u64().expect("it runs");
    let victim = SocketAddrV4::new(Ipv4Addr::new(10, 77, 8, 11), 5000);
    let server = machine.inside(pid("victim"), || {
        let server = UdpSocket::bind(victim).expect("the port is free");
        server
            .set_read_timeout(Some(Duration::from_secs(10)))
            .expect("a timeout can be set");
        server
    });
    machine.inside(pid("forger"), || {
        let raw = rustix::net::socket(AddressFamily::INET, SocketType::RAW, Some(ipproto::RAW));
        let raw = raw.expect("root may have one");
        // The last packet has the container's own address. Packets of one sender arrive in order.
        for (from, text) in [
            ([10, 77, 8, 1], "forged"),
            ([192, 0, 2, 1], "forged"),
            ([10, 77, 8, 10], "honest"),
        ] {
            let packet = datagram(SocketAddrV4::new(from.into(), 9), victim, text.as_bytes());
            let _ = rustix::net::sendto(&raw, &packet, SendFlags::empty(), &SocketAddr::V4(victim));
        }
    });
    let mut text = [0; 16];
    let (length, from) = server
        .recv_from(&mut text)
        .expect("the honest packet arrives");
    assert_eq!(
        (&text[..length], from.ip()),
        (&b"honest"[..], IpAddr::from([10, 77, 8, 10]))
    );
    machine.leaves_nothing();
}

/// A file or command names the user 4294967295, which the kernel takes as "do not change the user",
/// so the process would stay root: it is refused everywhere.
#[test]
fn f64_a_user_that_the_kernel_ignores_is_refused() {
    let machine = Machine::new("user-ids");
    let service = |attribute: &str| {
        format!(
            "services:\n  box:\n    image: orc/demo\n    command: [demo, sleep]\n    {attribute}\n"
        )
    };
    machine.file("key", "x");
    for attribute in [
        "user: '4294967295'",
        "user: '2147483648'",
        "user: '0:4294967295'",
        "group_add: ['99999999999999999999']",
        "secrets: [{source: key, uid: '4294967295'}]",
        "secrets: [{source: key, gid: '4294967295'}]",
        "post_start: [{command: [demo, id], user: '4294967295'}]",
        "tmpfs: ['/t:uid=4294967295']",
    ] {
        machine.compose(&format!(
            "{}secrets: {{key: {{file: key}}}}\n",
            service(attribute)
        ));
        let up = machine.orc(&["up", "-d"]);
        assert_ne!(up.code, 0, "{attribute}: {up}");
        up.says("compose.yaml:5:").says("2147483647");
    }
    machine.compose(&service("user: '2147483647'"));
    machine.orc(&["up", "-d"]).ok();
    inside(&machine, "box", &["id"]).exits(0).says("2147483647");
    let highest = "the highest number is 2147483647";
    machine
        .orc(&["exec", "-T", "-u", "4294967295", "box", "demo", "id"])
        .exits(126)
        .says(highest);
    machine
        .orc(&["exec", "-T", "-u", "0:4294967295", "box", "demo", "id"])
        .exits(126)
        .says(highest);
    let run = machine.orc(&["run", "--rm", "-T", "-u", "4294967295", "box", "demo", "id"]);
    assert_ne!(run.code, 0, "{run}");
    run.says(highest);
    machine
        .orc(&["commit", "-c", "USER 4294967295", "box", "users/none:1"])
        .ok();
    machine.compose("services: {box: {image: 'users/none:1', command: [demo, id]}}\n");
    let run = machine.orc(&["run", "--rm", "-T", "box"]);
    assert_ne!(run.code, 0, "{run}");
    run.says(highest);
    machine.orc(&["image", "rm", "-f", "users/none:1"]);
    machine.leaves_nothing();
}
