//! CDI devices. The files describe harmless devices under other names.

use crate::support::{Machine, Outcome};

fn inside(machine: &Machine, service: &str, tool: &[&str]) -> Outcome {
    machine.orc(&[&["exec", "-T", service, "demo"], tool].concat())
}

/// Writes a CDI file. Each machine has its own `/run`.
fn write_cdi_file(machine: &Machine, name: &str, content: &str) {
    machine.file(name, content);
    machine
        .shell(&format!("mkdir -p /run/cdi && cp {name} /run/cdi/{name}"))
        .ok();
}

/// Services that use the devices of the CDI file.
const DEVICE_USERS: &str = "
services:
  box:
    image: orc/demo
    entrypoint: [demo, sleep]
    devices: [example.com/thing=one]
    deploy:
      resources:
        reservations: {devices: [{driver: cdi, device_ids: [example.com/thing=two], capabilities: [x]}]}
  env: {image: orc/demo, command: [demo, env], devices: [example.com/thing=one]}
  id: {image: orc/demo, command: [demo, id], user: '1000', devices: [example.com/thing=one]}
";

#[test]
fn a_cdi_device_applies_all_edits_of_its_file() {
    let machine = Machine::new("cdi");
    let work = machine.work();
    machine.file("thing.conf", "of the machine");
    write_cdi_file(
        &machine,
        "thing.yaml",
        &format!(
            "
cdiVersion: 0.6.0
kind: example.com/thing
devices:
  - name: one
    containerEdits:
      deviceNodes: [{{path: /dev/thing, hostPath: /dev/zero, permissions: r}}]
      env: [THING=one]
  - name: two
    containerEdits:
      deviceNodes: [{{path: /dev/other, hostPath: /dev/null}}]
containerEdits:
  env: [THINGS=yes]
  additionalGids: [4711]
  mounts: [{{hostPath: {0}/thing.conf, containerPath: /etc/thing.conf, options: [ro, bind]}}]
  hooks: [{{hookName: createRuntime, path: /bin/sh, args: [sh, -c, 'echo ran >> {0}/hook']}}]
",
            work.display()
        ),
    );
    machine.compose(DEVICE_USERS);
    machine.orc(&["up", "-d"]).ok();
    inside(&machine, "box", &["stat", "/dev/thing", "/dev/other"])
        .exits(0)
        .says("/dev/thing")
        .says("device");
    inside(&machine, "box", &["cat", "/etc/thing.conf"])
        .exits(0)
        .says("of the machine");
    assert_ne!(
        inside(&machine, "box", &["write", "/etc/thing.conf", "x"]).code,
        0,
        "it is read-only"
    );
    machine.orc(&["wait", "env", "id"]);
    machine
        .orc(&["logs", "--no-log-prefix", "env"])
        .exits(0)
        .says("THING=one")
        .says("THINGS=yes");
    machine
        .orc(&["logs", "--no-log-prefix", "id"])
        .exits(0)
        .says("4711");
    assert_eq!(
        machine.shell("wc -l < hook").ok().trim(),
        "3",
        "the hook runs once per container"
    );
    machine.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn gpus_are_found_by_their_vendor_names() {
    let machine = Machine::new("gpus");
    let device = |name: &str, path: &str| {
        format!(
            r#"{{"name": "{name}", "containerEdits": {{"deviceNodes": [{{"path": "/dev/{path}", "hostPath": "/dev/null"}}]}}}}"#
        )
    };
    let devices = [
        device("all", "gpu-all"),
        device("0", "gpu0"),
        device("1", "gpu1"),
    ]
    .join(",");
    let file =
        format!(r#"{{"cdiVersion": "0.5.0", "kind": "nvidia.com/gpu", "devices": [{devices}]}}"#);
    write_cdi_file(&machine, "nvidia.json", &file);
    machine.compose(
        "
services:
  all: {image: orc/demo, command: [demo, sleep], gpus: all}
  two: {image: orc/demo, command: [demo, sleep], gpus: [{count: 2}]}
  second:
    image: orc/demo
    command: [demo, sleep]
    deploy: {resources: {reservations: {devices: [{capabilities: [gpu], device_ids: ['1']}]}}}
  first:
    image: orc/demo
    command: [demo, sleep]
    deploy: {resources: {reservations: {devices: [{capabilities: [gpu], driver: nvidia, count: 1}]}}}
  named:
    image: orc/demo
    command: [demo, sleep]
    gpus: [{driver: nvidia, device_ids: ['1'], capabilities: [gpu]}]
  none:
    image: orc/demo
    command: [demo, sleep]
    profiles: [none]
    gpus: [{driver: amd, count: all}]
",
    );
    machine.orc(&["up", "-d"]).ok();
    let has = |service: &str, path: &str| inside(&machine, service, &["stat", path]).code == 0;
    assert!(has("all", "/dev/gpu-all") && !has("all", "/dev/gpu0"));
    assert!(has("two", "/dev/gpu0") && has("two", "/dev/gpu1"));
    assert!(has("second", "/dev/gpu1") && !has("second", "/dev/gpu0"));
    assert!(has("first", "/dev/gpu0") && !has("first", "/dev/gpu1"));
    assert!(has("named", "/dev/gpu1") && !has("named", "/dev/gpu0"));
    machine.run("run --rm -T second demo stat /dev/gpu1").ok();
    let none = machine.orc(&["--profile", "none", "up", "-d", "none"]);
    none.exits(1)
        .says("describes device `amd.com/gpu=all`")
        .says("`nvidia.com/gpu=1`");
    machine.leaves_nothing();
}

#[test]
#[ignore = "slow"]
fn replicas_get_different_gpus_of_any_vendor_also_after_an_update() {
    let machine = Machine::new("gpu-replicas");
    let describe = |vendor: &str| {
        let card =
            |index| format!("{{name: '{index}', containerEdits: {{env: [CARD={vendor}{index}]}}}}");
        let file = format!(
            "cdiVersion: 0.6.0\nkind: {vendor}.com/gpu\ndevices: [{}, {}]",
            card(0),
            card(1)
        );
        write_cdi_file(&machine, &format!("{vendor}.yaml"), &file);
    };
    describe("amd");
    let stack = "
services:
  model: {image: orc/demo, command: demo sleep, gpus: [{count: 1}], deploy: {replicas: 2}}
  media: {image: orc/demo, runtime: nvidia, environment: {NVIDIA_VISIBLE_DEVICES: '1'}, profiles: [media]}";
    machine.compose(stack);
    for line in ["up -d", "up -d --force-recreate", "restart"] {
        machine.run(line).ok();
        let card = |index| {
            machine.run(&format!(
                "exec -T --index {index} model demo cat /proc/1/environ"
            ))
        };
        let both = card(1).ok().to_owned() + card(2).ok();
        assert!(
            both.contains("CARD=amd0") && both.contains("CARD=amd1"),
            "{line}: {both}"
        );
    }
    let media = "run --rm -T media demo env CARD";
    machine.run(media).exits(1).says("nvidia");
    describe("nvidia");
    // A cluster asks its nodes again after a while.
    crate::support::eventually("the new card is found", || {
        machine.run(media).stdout.trim() == "nvidia1"
    });
    machine.leaves_nothing();
}
