//! Containers that share a network, an IPC or PID namespace, or mounts.

use crate::support::{Machine, Outcome, eventually};

fn inside(machine: &Machine, service: &str, tool: &[&str]) -> Outcome {
    machine.orc(&[&["exec", "-T", service, "demo"], tool].concat())
}

/// Returns a namespace of the main process that has this command line.
fn namespace(machine: &Machine, command: &str, kind: &str) -> String {
    let pids = machine.pids_of(command);
    let [pid] = pids[..] else {
        return format!("{} processes `{command}`", pids.len());
    };
    machine
        .shell(&format!("readlink /proc/{pid}/ns/{kind}"))
        .stdout
        .trim()
        .to_owned()
}

/// Returns whether two containers share a namespace. Their command lines identify them.
fn shares_namespace(machine: &Machine, kind: &str, one: &str, other: &str) -> bool {
    let namespace = |command| namespace(machine, command, kind);
    namespace(one).starts_with(kind) && namespace(one) == namespace(other)
}

const PAIR: &str = "
services:
  web:
    image: orc/demo
    command: [demo, serve, '80']
    hostname: front
    ports: ['8080:9081']
    extra_hosts: ['known=192.0.2.7']
  side:
    image: orc/demo
    command: [demo, serve, '9081']
    network_mode: service:web
    x-probe: {http: 9081/}
  other: {image: orc/demo, command: [demo, sleep, '1000']}
";

#[test]
fn a_container_shares_the_network_and_names_of_another_service() {
    let machine = Machine::new("network-of-service");
    machine.compose(PAIR);
    machine.orc(&["up", "-d", "--wait"]).ok();
    // The port that the owner publishes leads to any process that listens in the shared network.
    machine.answers("127.0.0.1:8080");
    inside(&machine, "side", &["get", "http://127.0.0.1:80/"]).ok();
    inside(&machine, "side", &["resolve", "other"]).ok();
    for file in ["/etc/hosts", "/etc/hostname", "/etc/resolv.conf"] {
        let (own, shared) = (
            inside(&machine, "web", &["cat", file]),
            inside(&machine, "side", &["cat", file]),
        );
        assert_eq!(own.ok(), shared.ok(), "{file}");
    }
    inside(&machine, "side", &["cat", "/etc/hosts"])
        .exits(0)
        .says("known")
        .says("front");
    inside(&machine, "side", &["cat", "/proc/sys/kernel/hostname"])
        .exits(0)
        .says("front");
    machine.leaves_nothing();
}

#[test]
fn a_shared_network_survives_a_crash_and_replacement_of_its_owner() {
    let machine = Machine::new("network-follows");
    machine.compose(&PAIR.replace("hostname: front", "restart: always"));
    machine.orc(&["up", "-d", "--wait"]).ok();
    let (owner, guest) = (
        machine.pids_of("serve 80")[0],
        machine.pids_of("serve 9081")[0],
    );
    machine.kill(owner, "KILL");
    eventually("the owner is back", || {
        machine.pids_of("serve 80").iter().any(|pid| *pid != owner)
    });
    eventually("both share a network", || {
        shares_namespace(&machine, "net", "serve 80", "serve 9081")
    });
    assert_eq!(
        machine.pids_of("serve 9081"),
        [guest],
        "the network of a task outlives its container"
    );
    machine.compose(&PAIR.replace("hostname: front", "hostname: newer"));
    machine.orc(&["up", "-d", "--wait"]).ok();
    assert_ne!(
        machine.pids_of("serve 9081"),
        [guest],
        "the old network is removed"
    );
    assert!(shares_namespace(&machine, "net", "serve 80", "serve 9081"));
    machine.answers("127.0.0.1:8080");
    inside(&machine, "side", &["cat", "/etc/hosts"])
        .exits(0)
        .says("newer");
    machine.leaves_nothing();
}

#[test]
fn a_shared_network_survives_the_engine_and_a_reboot() {
    let mut machine = Machine::new("network-reboot");
    machine.compose(
        &PAIR
            .replace("image: orc/demo", "image: orc/demo\n    restart: always")
            .replace(
                "other: {image: orc/demo\n    restart: always",
                "other: {image: orc/demo",
            ),
    );
    machine.orc(&["up", "-d", "--wait"]).ok();
    let guest = machine.pids_of("serve 9081");
    machine.orc(&["engine", "stop"]).ok();
    machine.orc(&["up", "-d", "--wait"]).ok();
    assert_eq!(
        machine.pids_of("serve 9081"),
        guest,
        "nothing has changed for it"
    );
    machine.reboot();
    machine.orc(&["ps"]).ok();
    machine.answers("127.0.0.1:8080");
    assert!(shares_namespace(&machine, "net", "serve 80", "serve 9081"));
    machine.leaves_nothing();
}

#[test]
fn a_network_without_interfaces_can_be_shared() {
    let machine = Machine::new("network-none-shared");
    machine.compose(
        "
services:
  alone: {image: orc/demo, command: [demo, serve, '80'], network_mode: none, restart: always}
  side: {image: orc/demo, command: [demo, sleep, '1000'], network_mode: 'service:alone'}
",
    );
    machine.orc(&["up", "-d", "--wait"]).ok();
    eventually("it listens", || {
        inside(&machine, "side", &["get", "http://127.0.0.1:80/"]).code == 0
    });
    machine.kill(machine.pids_of("serve 80")[0], "KILL");
    eventually("it answers again", || {
        inside(&machine, "side", &["get", "http://127.0.0.1:80/"]).code == 0
    });
    machine.leaves_nothing();
}

#[test]
fn ipc_and_process_namespaces_can_be_shared_and_follow_their_owner() {
    let machine = Machine::new("ipc-pid-shared");
    machine.compose(
        "
services:
  owner:
    image: orc/demo
    command: [demo, sleep, '1000']
    ipc: shareable
    restart: always
  memory: {image: orc/demo, command: [demo, sleep, '2000'], ipc: 'service:owner'}
  looker: {image: orc/demo, command: [demo, sleep, '3000'], pid: 'service:owner'}
  without: {image: orc/demo, command: [demo, sleep, '4000'], ipc: none}
",
    );
    machine.orc(&["up", "-d", "--wait"]).ok();
    let together = || {
        shares_namespace(&machine, "ipc", "sleep 1000", "sleep 2000")
            && shares_namespace(&machine, "pid", "sleep 1000", "sleep 3000")
    };
    assert!(together());
    inside(&machine, "owner", &["write", "/dev/shm/x", "shared"]).ok();
    inside(&machine, "memory", &["cat", "/dev/shm/x"])
        .exits(0)
        .says("shared");
    inside(&machine, "looker", &["cat", "/proc/1/cmdline"])
        .exits(0)
        .says("1000");
    assert_ne!(
        inside(&machine, "without", &["ls", "/dev/shm"]).code,
        0,
        "there is no shared memory"
    );
    let before = machine.pids_of("sleep 2000");
    machine.kill(machine.pids_of("sleep 1000")[0], "KILL");
    eventually("all share the namespaces again", || {
        machine.pids_of("sleep 2000") != before && together()
    });
    machine.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn up_ends_when_a_container_exits_with_the_owner_of_its_pid_namespace() {
    let machine = Machine::new("pid-owner-exits");
    machine.compose(
        "
services:
  owner: {image: orc/demo, command: [demo, sleep, '1000']}
  side: {image: orc/demo, command: [demo, sleep, '2000'], pid: 'service:owner', restart: always}
",
    );
    machine.run("up -d --wait").ok();
    let up = machine.start("up --no-color");
    up.says("1/1 running");
    machine.kill(machine.pids_of("sleep 1000")[0], "KILL");
    eventually("`up` ends", || machine.pids_of("up --no-color").is_empty());
    drop(up);
    machine.run("ps -a").never_says("restarting");
    machine.leaves_nothing();
}

#[test]
fn a_process_namespace_can_be_joined_after_many_processes() {
    const LAST_PID: &str = "/proc/sys/kernel/ns_last_pid";
    if !std::path::Path::new(LAST_PID).exists() {
        skip::kernel_lacks("CONFIG_CHECKPOINT_RESTORE");
    }
    let machine = Machine::new("pid-shared-late");
    machine.compose(
        "
services:
  owner: {image: orc/demo, command: [demo, sleep, '1000'], privileged: true}
  side: {image: orc/demo, command: [demo, sleep, '2000'], pid: 'service:owner'}
  wide: {image: orc/demo, command: [demo, sleep, '3000'], pid: 'service:owner', cgroup: host, profiles: [v1]}
",
    );
    machine.orc(&["up", "-d", "owner"]).ok();
    // The next numbers in the namespace belong to no process of the machine.
    inside(&machine, "owner", &["write", LAST_PID, "20000"]).ok();
    machine.orc(&["up", "-d", "--wait", "side"]).ok();
    assert!(shares_namespace(
        &machine,
        "pid",
        "sleep 1000",
        "sleep 2000"
    ));
    let listing = |service| inside(&machine, service, &["ls", "/sys/fs/cgroup"]);
    let hierarchies = listing("side");
    assert_eq!(hierarchies.ok(), listing("owner").ok());
    // With cgroup v1, each container sees its own cgroup, and cannot change it.
    if hierarchies.ok().lines().any(|name| name == "memory") {
        machine.orc(&["up", "-d", "--wait", "wide"]).ok();
        for service in ["side", "wide"] {
            let members = "/sys/fs/cgroup/memory/cgroup.procs";
            let pids = inside(&machine, service, &["cat", members]);
            let lowest = pids.ok().lines().map(|pid| pid.parse().unwrap()).min();
            assert!(lowest > Some(20000_u32), "{pids}");
            inside(&machine, service, &["write", members, "0"]).says("Read-only");
        }
    }
    machine.leaves_nothing();
}

#[test]
fn a_private_ipc_namespace_cannot_be_joined() {
    let machine = Machine::new("ipc-private");
    machine.compose(
        "
services:
  owner: {image: orc/demo, command: [demo, sleep]}
  memory: {image: orc/demo, command: [demo, sleep, '2000'], ipc: 'service:owner'}
",
    );
    machine
        .orc(&["up", "-d"])
        .exits(1)
        .says("set `ipc: shareable` there");
    assert!(machine.pids_of("sleep 2000").is_empty());
    machine.leaves_nothing();
}

#[test]
fn a_container_of_another_stack_is_awaited_and_joined() {
    let machine = Machine::new("network-of-container");
    machine.file(
        "guest.yaml",
        "
name: guest
services:
  side: {image: orc/demo, command: [demo, sleep, '1000'], network_mode: 'container:front'}
",
    );
    machine.compose(
        "
services:
  web: {image: orc/demo, command: [demo, serve, '80'], container_name: front}
",
    );
    let orc = |args: &[&str]| machine.orc(&[&["-f", "guest.yaml"], args].concat());
    let missing = "cannot share the network of container `front`: it does not exist";
    orc(&["up", "-d"]).exits(1).says(missing);
    orc(&["ps", "-a"]).exits(0).says(missing);
    machine.orc(&["up", "-d"]).ok();
    eventually("it joins", || {
        shares_namespace(&machine, "net", "serve 80", "sleep 1000")
    });
    // The container stops before the owner of its network, and waits for the new owner.
    machine.orc(&["down", "-t", "1"]).ok();
    eventually("it has stopped", || {
        machine.pids_of("sleep 1000").is_empty()
    });
    orc(&["down", "-t", "1"]).ok();
    machine.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn volumes_from_mounts_the_volumes_of_another_container() {
    let machine = Machine::new("volumes-from");
    machine.file("host/file", "from the machine").compose(
        "
services:
  owner:
    image: orc/demo
    command: [demo, sleep, '1000']
    volumes: ['data:/data', './host:/host', '/anonymous']
  writer: {image: orc/demo, command: [demo, sleep, '2000'], volumes_from: [owner]}
  reader:
    image: orc/demo
    command: [demo, sleep, '3000']
    volumes_from: ['owner:ro']
    volumes: ['own:/host']
  named: {image: orc/demo, command: [demo, sleep, '4000'], volumes_from: ['container:volumes-from-owner-1:ro']}
name: volumes-from
volumes: {data: {}, own: {}}
",
    );
    machine.orc(&["up", "-d", "--wait"]).ok();
    for file in ["/data/x", "/anonymous/x"] {
        inside(&machine, "writer", &["write", file, "written"]).ok();
        for reader in ["owner", "reader", "named"] {
            inside(&machine, reader, &["cat", file])
                .exits(0)
                .says("written");
        }
        for reader in ["reader", "named"] {
            inside(&machine, reader, &["write", file, "no"]).says("Read-only");
        }
    }
    inside(&machine, "writer", &["cat", "/host/file"])
        .exits(0)
        .says("from the machine");
    assert_ne!(
        inside(&machine, "reader", &["cat", "/host/file"]).code,
        0,
        "its own mount is in that place"
    );
    machine.run("rm -sfv owner").exits(0).says("is kept");
    assert_eq!(
        inside(&machine, "writer", &["cat", "/anonymous/x"]).ok(),
        "written"
    );
    machine.leaves_nothing();
}
