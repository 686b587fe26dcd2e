//! Profiles of seccomp and AppArmor apply to the main process, to `exec` and to health checks.

use crate::support::Machine;

#[test]
fn a_seccomp_profile_from_a_file_replaces_the_default() {
    let machine = Machine::new("seccomp-profile");
    let profile = |action: &str| {
        let rule = format!(
            r#"{{"names": ["seccomp", "unlink", "unlinkat"], "action": "{action}", "errnoRet": 30}}"#
        );
        machine.file(
            "no-removal.json",
            &format!(r#"{{"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [{rule}]}}"#),
        );
    };
    machine.compose("services: {box: {image: orc/demo, command: demo sleep, security_opt: ['seccomp:./no-removal.json']}}");
    machine
        .run("up -d")
        .exits(1)
        .says("cannot read the seccomp profile `./no-removal.json`");
    profile("SCMP_ACT_ERRNO");
    machine.run("up -d --wait").ok();
    for line in [
        "exec -T box demo rm /etc/passwd",
        "run --rm -T box demo rm /etc/passwd",
    ] {
        machine.run(line).exits(1).says("Read-only file system");
    }

    profile("SCMP_ACT_NOTIFY");
    machine
        .run("up -d --wait")
        .exits(1)
        .says("does not have the action `SCMP_ACT_NOTIFY`");
    machine
        .run("exec -T box demo rm /etc/passwd")
        .exits(1)
        .says("Read-only file system");
    profile("SCMP_ACT_ALLOW");
    machine.run("up -d --wait").ok();
    machine.run("exec -T box demo rm /etc/passwd").ok();
    machine.leaves_nothing();
}

#[test]
fn apparmor_confines_with_the_default_profile_or_a_named_one() {
    let is_enabled = std::fs::read("/sys/module/apparmor/parameters/enabled");
    if !is_enabled.is_ok_and(|text| text.starts_with(b"Y")) {
        skip::kernel_lacks("AppArmor");
    }
    skip::unless_installed(&["apparmor_parser"]);
    let machine = Machine::new("apparmor");
    let stack = "
x-box: &box {image: orc/demo, command: demo sleep}
services:
  plain: {<<: *box, security_opt: [systempaths=unconfined, no-new-privileges]}
  mapped: {<<: *box, userns_mode: 'auto:optional', security_opt: [apparmor=docker-default]}
  free: {<<: *box, security_opt: [apparmor=unconfined]}
  mighty: {<<: *box, privileged: true}
  named:
    <<: *box
    security_opt: [apparmor=orc-test]
    healthcheck: {test: [CMD, demo, cat, /etc/passwd], interval: 100ms, retries: 1}
    x-on-unhealthy: none
";
    machine.compose(stack);
    machine
        .run("run --rm -T named")
        .says("has not loaded the AppArmor profile `orc-test`");
    let profile = "profile orc-test flags=(attach_disconnected) { capability, file, network, signal, ptrace, deny /etc/passwd r, }";
    machine
        .file("profile", profile)
        .shell("apparmor_parser -r profile")
        .ok();
    machine
        .run("up -d --wait plain mapped free mighty")
        .exits(0)
        .never_says("AppArmor");
    machine
        .run("up -d --wait named")
        .exits(1)
        .says("Permission denied");
    for (service, expect) in [
        ("plain", "orc-default (enforce)"),
        ("mapped", "orc-default (enforce)"),
        ("free", "unconfined"),
        ("mighty", "unconfined"),
        ("named", "orc-test (enforce)"),
    ] {
        let found = machine.run(&format!(
            "exec -T {service} demo cat /proc/1/attr/current /proc/self/attr/current"
        ));
        assert_eq!(found.ok(), format!("{expect}\n{expect}"), "{service}");
    }
    machine
        .run("exec -T plain demo write /proc/sysrq-trigger h")
        .exits(1)
        .says("Permission denied");
    machine.run("down").ok();
    machine.shell("apparmor_parser -R profile").ok();
    machine.leaves_nothing();
}
