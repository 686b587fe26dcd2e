//! Placement and number of tasks (`deploy`), `platform` and `runtime`, on one node.

use crate::support::{Machine, eventually};

fn service(attributes: &str) -> String {
    format!(
        "services:\n  box:\n    image: orc/demo\n    command: [demo, sleep]\n    {attributes}\n"
    )
}

#[test]
fn rules_only_warn_until_the_machine_is_a_cluster() {
    let machine = Machine::new("constraints");
    let deploy = |rules: &str| {
        machine.compose(&service(&format!(
            "init: true\n    deploy: {{replicas: 2, {rules}}}"
        )));
        machine.run("up -d")
    };
    deploy("placement: {constraints: [node.labels.disk=ssd]}")
        .exits(1)
        .says("is not `KEY==VALUE` or `KEY!=VALUE`");
    let gpus = "generic_resources: [{discrete_resource_spec: {kind: gpu, value: 2}}]";
    let ignored = "ignored on a single machine";
    let all_rules = [
        (
            "resources: {reservations: {cpus: 5000}}",
            "reserve 10000 CPUs",
            "no node fits",
        ),
        (
            "resources: {reservations: {memory: 1000g}}",
            "reserve 1.9 TiB",
            "free",
        ),
        (
            &format!("resources: {{reservations: {{{gpus}}}}}"),
            ignored,
            "without 2 free `gpu`",
        ),
        (
            "placement: {max_replicas_per_node: 1}",
            ignored,
            "already running 1 replica",
        ),
        (
            "placement: {constraints: [node.labels.disk == ssd]}",
            ignored,
            "without `disk=ssd`",
        ),
    ];
    deploy("resources: {reservations: {memory: 8m}}")
        .exits(0)
        .never_says("warning");
    for (rules, warning, _) in all_rules {
        deploy(rules).exits(0).says(warning);
    }
    let running = machine.run("ps -q --status running").ok().to_owned();
    assert_eq!(running.lines().count(), 2);

    let created = machine.run("cluster init --no-install --advertise 127.0.0.1");
    created.exits(0).says("work/box: disk=ssd");
    assert_eq!(machine.run("ps -q --status running").ok(), running);
    for (rules, warning, reason) in all_rules {
        machine.run("down").ok();
        deploy(rules).exits(1).says(reason).never_says(warning);
    }
    deploy("placement: {constraints: [node.role == manager]}").ok();
}

#[test]
fn a_global_service_runs_once_on_each_node() {
    let machine = Machine::new("global");
    machine.compose(&service(
        "deploy: {mode: global, placement: {preferences: [{spread: node.labels.zone}]}}",
    ));
    machine.orc(&["up", "-d"]).ok();
    assert_eq!(machine.ps().len(), 1);
    machine
        .orc(&["scale", "box=2"])
        .exits(1)
        .says("`box` runs once on each node");
    machine.compose(&service("deploy: {mode: global, replicas: 2}"));
    machine
        .orc(&["up", "-d"])
        .exits(1)
        .says("cannot set `replicas` or `scale`");
    machine.leaves_nothing();
}

#[test]
fn a_job_is_retried_until_it_succeeds() {
    let machine = Machine::new("job");
    machine.compose(
        "
services:
  job:
    image: orc/demo
    entrypoint: [demo, cat, /data/ready]
    volumes: ['data:/data']
    deploy: {mode: replicated-job, restart_policy: {delay: 100ms}}
  box: {image: orc/demo, command: [demo, sleep], volumes: ['data:/data']}
volumes: {data: {}}
",
    );
    let job = || {
        machine
            .ps()
            .into_iter()
            .find(|container| container["Service"] == "job")
            .expect("the job")
    };
    machine.orc(&["up", "-d", "box"]).ok();
    machine.orc(&["up", "-d", "--no-deps", "job"]);
    eventually("it fails and is retried", || {
        job()["Restarts"].as_u64() >= Some(1)
    });
    machine
        .orc(&["exec", "-T", "box", "demo", "write", "/data/ready", "yes"])
        .ok();
    eventually("it is done", || {
        job()["State"] == "exited" && job()["ExitCode"] == 0
    });
    machine.leaves_nothing();
}

#[test]
fn service_labels_change_without_a_new_container() {
    let machine = Machine::new("service-labels");
    machine.compose(&service("deploy: {labels: {team: shop}}"));
    machine.orc(&["up", "-d"]).ok();
    let before = machine.ps();
    assert_eq!(before[0]["ServiceLabels"]["team"], "shop");
    assert!(
        !before[0]["Labels"]
            .as_str()
            .unwrap_or_default()
            .contains("team"),
        "{before:?}"
    );
    machine.compose(&service("deploy: {labels: {team: stock}}"));
    machine.orc(&["up", "-d"]).ok();
    let after = machine.ps();
    assert_eq!(
        (&after[0]["ServiceLabels"]["team"], &after[0]["Pid"]),
        (&"stock".into(), &before[0]["Pid"])
    );
    machine.leaves_nothing();
}

#[test]
fn a_platform_that_the_host_lacks_is_refused() {
    let machine = Machine::new("platform");
    let own = match std::env::consts::ARCH {
        "x86_64" => "linux/amd64",
        _ => "linux/arm64/v8",
    };
    machine.shell("mount -t tmpfs none /proc/sys/fs/binfmt_misc");
    machine.compose(&service(&format!("platform: {own}")));
    machine.orc(&["up", "-d"]).ok();
    for (foreign, reason) in [
        ("linux/s390x", "qemu-user-static"),
        ("windows", "but this host is `linux/"),
        ("linux/amd64/v9", "no node fits: 1 of platform linux/"),
    ] {
        machine.compose(&service(&format!("platform: {foreign}")));
        machine.orc(&["up", "-d"]).exits(1).says(reason);
    }
    machine.leaves_nothing();
}

/// Runs a container through its life with a real OCI runtime.
fn runs_with(runtime: &str) {
    let machine = Machine::new(runtime);
    skip::unless_installed(&[runtime]);
    machine.compose(&format!(
        "services: {{web: {{image: orc/demo, runtime: {runtime}, command: [demo, serve], ports: ['8080:80'], mem_limit: 64m}}}}"
    ));
    for command in ["up -d", "restart -t 1"] {
        machine.run(command).ok();
        machine.answers("127.0.0.1:8080");
        machine
            .run("exec -T web demo cat /etc/hosts")
            .says("localhost");
    }
    machine.leaves_nothing();
}

#[test]
fn runc_runs_a_service() {
    runs_with("runc");
}

#[test]
fn crun_runs_a_service() {
    if std::path::Path::new("/sys/fs/cgroup/unified").exists() {
        skip::kernel_lacks("cgroups of one version, because crun refuses the hybrid mode");
    }
    runs_with("crun");
}

#[test]
fn a_service_can_choose_a_runtime_of_the_host() {
    let machine = Machine::new("runtime");
    machine.compose(&service("runtime: orc"));
    machine.orc(&["up", "-d"]).ok();
    machine.compose(&service("runtime: runsc"));
    machine.orc(&["up", "-d"]).exits(1).says("unknown runtime");
    // This program has the name of a runtime and only logs its arguments.
    machine.shell("mount -t tmpfs none /usr/local/sbin").ok();
    machine.file(
        "youki",
        "#!/bin/sh\necho \"$@\" >> /usr/local/sbin/calls; exit 1\n",
    );
    machine
        .shell("install -m 755 youki /usr/local/sbin/youki")
        .ok();
    machine.compose(&service("runtime: youki"));
    machine
        .orc(&["up", "-d"])
        .exits(1)
        .says("/usr/local/sbin/youki");
    machine
        .shell("grep ' create --bundle ' /usr/local/sbin/calls")
        .ok();
    machine.orc(&["down", "-t", "1"]).ok();
    machine.shell("umount /usr/local/sbin").ok();
    machine.leaves_nothing();
}
