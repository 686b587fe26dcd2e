//! Attributes of a service, checked from inside its container.

use std::path::Path;

use crate::support::{Machine, Outcome, eventually};

/// Creates a machine and starts the services of the file.
fn up(name: &str, compose: &str) -> Machine {
    let machine = Machine::new(name);
    machine.compose(compose);
    machine.orc(&["up", "-d"]).ok();
    machine
}

/// Runs a tool of the image in the container of `box`.
fn inside(machine: &Machine, tool: &[&str]) -> Outcome {
    machine.orc(&[&["exec", "-T", "box", "demo"], tool].concat())
}

/// Returns the namespace of a process: `self`, or a PID.
fn namespace(machine: &Machine, process: &str, kind: &str) -> String {
    machine
        .shell(&format!("readlink /proc/{process}/ns/{kind}"))
        .ok()
        .to_owned()
}

#[test]
fn host_name_groups_and_resolver_follow_the_service() {
    let machine = up(
        "identity",
        "
services:
  box:
    image: orc/demo
    command: [demo, sleep]
    user: '1000:1000'
    group_add: ['4242']
    hostname: boxed
    domainname: example.test
    dns_search: [corp.example, lab.example]
    dns_opt: ['timeout:3']
",
    );
    inside(&machine, &["id"]).exits(0).says("4242");
    inside(&machine, &["cat", "/proc/sys/kernel/domainname"])
        .exits(0)
        .says("example.test");
    inside(&machine, &["cat", "/etc/hosts"])
        .exits(0)
        .says("boxed.example.test");
    let resolver = inside(&machine, &["cat", "/etc/resolv.conf"]);
    resolver
        .exits(0)
        .says("search corp.example lab.example")
        .says("timeout:3");
    machine.leaves_nothing();
}

#[test]
fn a_privileged_container_may_do_everything() {
    let machine = up(
        "privileged",
        "services: {box: {image: orc/demo, command: [demo, sleep], privileged: true}}\n",
    );
    let status = inside(&machine, &["status"]);
    status.exits(0).says("Seccomp: 0");
    assert!(
        !status.stdout.contains("CapEff: 00000000a80425fb"),
        "{status}"
    );
    inside(&machine, &["cat", "/proc/self/mountinfo"])
        .exits(0)
        .never_says("/proc/sys");
    let mounting = inside(&machine, &["try", "mount"]);
    assert!(!mounting.stdout.starts_with("refused"), "{mounting}");
    machine.leaves_nothing();
}

#[test]
fn a_device_appears_with_the_requested_permissions() {
    // This block device exists on every host. Nothing is attached to it.
    let machine = up(
        "devices",
        "
services:
  box:
    image: orc/demo
    command: [demo, sleep]
    devices: [{source: /dev/loop0, target: /dev/disk, permissions: r}]
    device_cgroup_rules: ['c 10:237 rw']
  wrong:
    image: orc/demo
    command: [demo, sleep]
    profiles: [wrong]
    devices: [/etc/passwd]
",
    );
    inside(&machine, &["cat", "/dev/disk"]).exits(0);
    assert_ne!(
        inside(&machine, &["write", "/dev/disk", "x"]).code,
        0,
        "it is read-only"
    );
    // Version 2 keeps its rules in a BPF program, which containers cannot read.
    if !Path::new("/sys/fs/cgroup/cgroup.controllers").exists() {
        let rules = inside(&machine, &["cat", "/sys/fs/cgroup/devices/devices.list"]);
        rules.exits(0).says("b 7:0 r\n").says("c 10:237 rw\n");
    }
    let wrong = machine.orc(&["--profile", "wrong", "up", "-d", "wrong"]);
    wrong.exits(1).says("`/etc/passwd` is not a device");
    machine.leaves_nothing();
}

#[test]
fn host_modes_share_the_host_namespaces() {
    let machine = up(
        "host-modes",
        "
services:
  box:
    image: orc/demo
    command: [demo, sleep]
    ipc: host
    pid: host
    uts: host
    cgroup: host
  own:
    image: orc/demo
    command: [demo, sleep, '1000000']
    ipc: private
    cgroup: private
",
    );
    let processes = machine.pids_of("demo sleep");
    let own = machine.pids_of("1000000")[0];
    let shared = *processes.iter().find(|pid| **pid != own).expect("box runs");
    for kind in ["ipc", "pid", "uts", "cgroup"] {
        // The machine of a scenario has its own PID namespace and shares all others with the host.
        assert_eq!(
            namespace(&machine, &shared.to_string(), kind),
            namespace(&machine, "1", kind),
            "{kind}"
        );
        assert_ne!(
            namespace(&machine, &own.to_string(), kind),
            namespace(&machine, "1", kind),
            "{kind}"
        );
    }
    machine.leaves_nothing();
}

#[test]
fn a_service_can_use_the_host_network_or_none() {
    let machine = up(
        "network-modes",
        "
services:
  open:
    image: orc/demo
    command: [demo, serve, '8123']
    network_mode: host
    extra_hosts: {of-this-service: 192.0.2.7, the-machine: host-gateway}
    dns: 192.0.2.53
  box: {image: orc/demo, command: [demo, sleep], network_mode: none}
",
    );
    eventually(
        "it answers on the machine's own address, without publishing",
        || {
            machine
                .get("127.0.0.1:8123", "/")
                .is_ok_and(|response| response.status == 200)
        },
    );
    assert_eq!(
        inside(&machine, &["ls", "/sys/class/net"])
            .exits(0)
            .stdout
            .trim(),
        "lo"
    );
    let read = |path: &str| {
        machine
            .orc(&["exec", "open", "demo", "cat", path])
            .exits(0)
            .stdout
            .clone()
    };
    let of_machine = std::fs::read_to_string("/etc/hosts").unwrap_or_default();
    let own = "192.0.2.7\tof-this-service\n127.0.0.1\tthe-machine\n";
    assert_eq!(
        read("/etc/hosts"),
        format!("{}\n{own}", of_machine.trim_end_matches('\n')).trim_start_matches('\n')
    );
    assert_eq!(read("/etc/resolv.conf"), "nameserver 192.0.2.53\n");
    machine.leaves_nothing();
}

#[test]
fn logs_stay_within_their_limits_or_are_not_kept() {
    let machine = up(
        "logging",
        "
services:
  box:
    image: orc/demo
    command: [demo, count, '1']
    logging: {driver: json-file, options: {max-size: 1k, max-file: '2'}}
  silent:
    image: orc/demo
    command: [demo, count, '1']
    logging: {driver: none}
",
    );
    eventually("the oldest lines are gone", || {
        let log = machine.orc(&["logs", "--no-log-prefix", "box"]);
        log.stdout.lines().next().is_some_and(|first| first != "1")
    });
    let log = machine.orc(&["logs", "--no-log-prefix", "box"]);
    assert!(
        log.stdout.len() < 4096,
        "{} bytes are kept",
        log.stdout.len()
    );
    assert_eq!(machine.orc(&["logs", "silent"]).exits(0).stdout, "");
    machine.leaves_nothing();
}

#[test]
fn an_image_is_not_pulled_when_its_policy_is_never() {
    let machine = Machine::new("pull-never");
    machine.compose(
        "services: {box: {image: 'registry.invalid/none:1', command: [x], pull_policy: never}}\n",
    );
    machine
        .orc(&["up", "-d"])
        .exits(1)
        .says("registry.invalid/none:1")
        .never_says("resolve");
    machine.leaves_nothing();
}

#[test]
fn terminal_and_stop_signal_follow_the_service() {
    let machine = Machine::new("process");
    machine.compose(
        "
services:
  terminal: {image: orc/demo, command: [demo, tty], tty: true}
  plain: {image: orc/demo, command: [demo, tty]}
  # It takes no notice of SIGTERM; whose process is not the first one ends by SIGINT.
  box: {image: orc/demo, command: [demo, stubborn], init: true, stop_signal: SIGINT, stop_grace_period: 300s}
",
    );
    machine.orc(&["up", "-d"]).ok();
    let log = |service: &str| {
        machine
            .orc(&["logs", "--no-log-prefix", service])
            .ok()
            .to_owned()
    };
    eventually("both have printed their lines", || {
        log("terminal").starts_with("terminal") && log("plain") == "no terminal"
    });
    eventually("it listens for SIGTERM", || log("box") == "started");
    machine.orc(&["stop", "box"]).ok();
    assert_eq!(
        (log("box").as_str(), &machine.container("box")["ExitCode"]),
        ("started", &130.into())
    );
    machine.leaves_nothing();
}

#[test]
fn annotations_reach_the_runtime() {
    let machine = Machine::new("annotations");
    // This runtime only stores the configuration that it receives.
    machine.shell("mount -t tmpfs none /usr/local/sbin").ok();
    let asked = "for word; do test -f \"$word/config.json\" && cp \"$word/config.json\" /usr/local/sbin/; done";
    machine.file("youki", &format!("#!/bin/sh\n{asked}\nexit 1\n"));
    machine
        .shell("install -m 755 youki /usr/local/sbin/youki")
        .ok();
    machine.compose(
        "services: {box: {image: orc/demo, command: [demo, sleep], runtime: youki, annotations: {com.example.tier: front}}}\n",
    );
    machine.orc(&["up", "-d"]).exits(1);
    let config = machine
        .shell("cat /usr/local/sbin/config.json")
        .json()
        .remove(0);
    assert_eq!(config["annotations"]["com.example.tier"], "front");
    machine.orc(&["down", "-t", "1"]).ok();
    machine.shell("umount /usr/local/sbin").ok();
    machine.leaves_nothing();
}

#[test]
fn containers_share_the_user_namespace_of_the_host() {
    let machine = up(
        "userns",
        "services: {box: {image: orc/demo, command: [demo, sleep], userns_mode: host}}\n",
    );
    let own = machine.shell("cat /proc/self/uid_map").ok().to_owned();
    assert_eq!(inside(&machine, &["cat", "/proc/self/uid_map"]).ok(), own);
    machine.leaves_nothing();
}
