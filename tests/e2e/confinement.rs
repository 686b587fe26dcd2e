//! The confinement of containers. It must be the same for the main process and for `exec`.

use crate::support::{Machine, eventually, has_user_namespaces};

/// Returns what a tool prints as main process and with `exec`.
fn run_both_ways(machine: &Machine, tool: &[&str]) -> [String; 2] {
    let exec = machine.orc(&[&["exec", "-T", "box", "demo"], tool].concat());
    let run = machine.orc(&[&["run", "--rm", "-T", "box", "demo"], tool].concat());
    [exec.stdout, run.stdout]
}

#[test]
#[ignore = "slow"]
fn the_default_confinement_applies_to_main_process_and_exec() {
    let machine = Machine::new("confined");
    machine.compose("services: {box: {image: orc/demo, command: [demo, sleep]}}\n");
    machine.orc(&["up", "-d"]).ok();
    let [exec, first] = run_both_ways(&machine, &["status"]);
    assert_eq!(exec, first);
    for line in [
        "CapEff: 00000000a80425fb",
        "CapBnd: 00000000a80425fb",
        "Seccomp: 2",
        "NoNewPrivs: 0",
    ] {
        assert!(exec.contains(line), "no `{line}` in\n{exec}");
    }
    for forbidden in ["mount", "mknod", "settime", "sethostname"] {
        for text in run_both_ways(&machine, &["try", forbidden]) {
            assert!(text.starts_with("refused"), "{forbidden}: {text}");
        }
    }
    // `sshd` does this for each login.
    for text in run_both_ways(&machine, &["try", "audit"]) {
        // It also goes on if the kernel has no audit log for it.
        let is_closed = has_user_namespaces() && text.contains("Connection refused");
        assert!(text == "allowed\n" || is_closed, "{text}");
    }
    for masked in [
        "/proc/kcore",
        "/proc/keys",
        "/sys/firmware",
        "/proc/timer_list",
    ] {
        let cat = machine.orc(&["exec", "-T", "box", "demo", "cat", masked]);
        assert!(cat.stdout.is_empty(), "{masked} is not empty");
    }
    let write = machine.orc(&[
        "exec",
        "-T",
        "box",
        "demo",
        "write",
        "/proc/sys/kernel/panic",
        "1",
    ]);
    assert_ne!(write.code, 0, "read-only paths");
    machine.leaves_nothing();
}

#[test]
fn security_attributes_of_a_service_apply_inside() {
    let machine = Machine::new("asked-for");
    machine.compose(
        "
services:
  box:
    image: orc/demo
    command: [demo, sleep]
    user: '1000:1001'
    working_dir: /tmp
    read_only: true
    tmpfs: [/scratch]
    cap_drop: [ALL]
    cap_add: [NET_BIND_SERVICE]
    security_opt: ['no-new-privileges:true']
    ulimits: {nofile: {soft: 100, hard: 200}}
    sysctls: {net.core.somaxconn: '77'}
    extra_hosts: ['far.example:192.0.2.7']
    hostname: boxed
    init: true
",
    );
    machine.orc(&["up", "-d"]).ok();
    let [exec, first] = run_both_ways(&machine, &["status"]);
    assert_eq!(exec, first);
    for line in [
        "Uid: 1000 1000",
        "Gid: 1001 1001",
        "CapBnd: 0000000000000400",
        "NoNewPrivs: 1",
        "Max open files 100 200",
    ] {
        assert!(exec.contains(line), "no `{line}` in\n{exec}");
    }
    let inside = |args: &[&str]| machine.orc(&[&["exec", "-T", "box", "demo"], args].concat());
    assert_ne!(
        inside(&["write", "/file", "x"]).code,
        0,
        "the root is read-only"
    );
    inside(&["cat", "/proc/sys/net/core/somaxconn"])
        .exits(0)
        .says("77");
    inside(&["cat", "/etc/hosts"])
        .exits(0)
        .says("192.0.2.7")
        .says("boxed");
    inside(&["cat", "/proc/sys/kernel/hostname"])
        .exits(0)
        .says("boxed");
    machine.leaves_nothing();
}

/// Returns an i386 program that exits with code 7.
#[cfg(target_arch = "x86_64")]
fn i386_program() -> Vec<u8> {
    const START: u32 = 0x0804_8000;
    // mov eax, 1 (exit); mov ebx, 7; int 0x80
    let code = [0xb8, 1, 0, 0, 0, 0xbb, 7, 0, 0, 0, 0xcd, 0x80];
    let size = 84 + u32::try_from(code.len()).expect("a short program");
    let mut file = b"\x7fELF\x01\x01\x01\0\0\0\0\0\0\0\0\0".to_vec();
    // The ELF header and the only segment. See elf(5).
    file.extend([2_u16, 3].iter().flat_map(|field| field.to_le_bytes()));
    file.extend(
        [1, START + 84, 52, 0, 0]
            .iter()
            .flat_map(|field: &u32| field.to_le_bytes()),
    );
    file.extend(
        [52_u16, 32, 1, 0, 0, 0]
            .iter()
            .flat_map(|field| field.to_le_bytes()),
    );
    file.extend(
        [1, 0, START, START, size, size, 5, 4096]
            .iter()
            .flat_map(|field: &u32| field.to_le_bytes()),
    );
    file.extend(code);
    file
}

#[test]
#[cfg(target_arch = "x86_64")]
fn programs_for_32_bits_run() {
    let machine = Machine::new("32-bits");
    crate::support::write_program(&machine.work().join("exit7"), &i386_program());
    if machine.shell("./exit7").code != 7 {
        skip::kernel_lacks("a kernel that runs programs for 32 bits");
    }
    machine.compose(
        "services: {box: {image: orc/demo, command: [/exit7], volumes: ['./exit7:/exit7']}}\n",
    );
    machine.orc(&["run", "--rm", "-T", "box"]).exits(7);
    machine.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn security_options_widen_the_default_or_change_nothing() {
    let machine = Machine::new("security-options");
    let seccomp = |option: &str| {
        machine.compose(&format!(
            "services: {{box: {{image: orc/demo, command: [demo, status], security_opt: ['{option}']}}}}\n"
        ));
        let run = machine.orc(&["run", "--rm", "-T", "box"]);
        run.exits(0)
            .stdout
            .lines()
            .find(|line| line.starts_with("Seccomp:"))
            .map(str::to_owned)
    };
    for without_effect in [
        "apparmor:unconfined",
        "apparmor=unconfined",
        "label:disable",
        "label=disable",
        "label:type:spc_t",
        "no-new-privileges=false",
        "seccomp=builtin",
    ] {
        assert_eq!(
            seccomp(without_effect).as_deref(),
            Some("Seccomp: 2"),
            "{without_effect}"
        );
    }
    assert_eq!(seccomp("seccomp:unconfined").as_deref(), Some("Seccomp: 0"));
    seccomp("systempaths=unconfined");
    let mounts = machine.orc(&["run", "--rm", "-T", "box", "demo", "cat", "/proc/mounts"]);
    mounts
        .exits(0)
        .never_says(" /proc/sys ")
        .never_says(" /proc/kcore ");
    machine.leaves_nothing();
}

#[test]
fn limits_are_enforced() {
    let machine = Machine::new("limits");
    machine.compose(
        "
services:
  memory: {image: orc/demo, command: [demo, alloc, '200'], mem_limit: 32m}
  pids: {image: orc/demo, command: [demo, sleep], pids_limit: 10}
  cpu: {image: orc/demo, command: [demo, sleep], cpus: 0.2}
",
    );
    machine.orc(&["up", "-d"]);
    eventually("it is killed at its memory limit", || {
        let containers = machine.ps();
        containers
            .iter()
            .any(|container| container["Service"] == "memory" && container["ExitCode"] == 137)
    });
    machine.orc(&["ps", "-a"]).exits(0).says("memory");
    let forks = machine.orc(&["exec", "-T", "pids", "demo", "fork", "50"]);
    forks.never_says(" 50 ");
    machine.leaves_nothing();
}

#[test]
fn secrets_and_configs_have_their_owner_and_mode() {
    let machine = Machine::new("secrets");
    machine
        .file("password.txt", "hunter2")
        .file("app.conf", "a = 1\n")
        .compose(
            "
services:
  box:
    image: orc/demo
    command: [demo, sleep]
    secrets: [password]
    configs: [{source: app, target: /etc/app.conf, mode: 0440, uid: '1000'}]
secrets: {password: {file: password.txt}}
configs: {app: {file: app.conf}}
",
        );
    machine.orc(&["up", "-d"]).ok();
    machine
        .orc(&["exec", "-T", "box", "demo", "cat", "/run/secrets/password"])
        .exits(0)
        .says("hunter2");
    machine
        .orc(&["exec", "-T", "box", "demo", "cat", "/etc/app.conf"])
        .exits(0)
        .says("a = 1");
    machine
        .orc(&["exec", "-T", "box", "demo", "stat", "/etc/app.conf"])
        .exits(0)
        .says("440")
        .says("1000");
    machine.leaves_nothing();
}
