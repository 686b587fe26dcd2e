//! Limits and reservations of resources, and the cgroups of containers.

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

/// Checks a limit in the cgroup of the container, for the version of cgroups that the host has.
#[track_caller]
fn is_limited(machine: &Machine, v1: (&str, &str), v2: (&str, &str)) {
    let unified = Path::new("/sys/fs/cgroup/cgroup.controllers").exists();
    let (file, value) = if unified { v2 } else { v1 };
    let seen = inside(machine, &["cat", &format!("/sys/fs/cgroup/{file}")]);
    assert_eq!(seen.exits(0).stdout.trim(), value, "{file}");
}

/// Checks the reserved memory of the container. Newer kernels accept the soft limit of cgroup v1, and discard it.
#[track_caller]
fn is_reserved(machine: &Machine, bytes: &str) {
    let probe = machine.shell(&format!(
        "d=$(mktemp -d -p /sys/fs/cgroup/memory) || exit; f=$d/memory.soft_limit_in_bytes; echo {bytes} > $f; cat $f; rmdir $d"
    ));
    let v1 = ("memory/memory.soft_limit_in_bytes", probe.stdout.trim());
    is_limited(machine, v1, ("memory.low", bytes));
}

#[test]
fn resource_limits_apply_in_every_syntax() {
    let machine = up(
        "resources",
        "
services:
  box:
    image: orc/demo
    command: [demo, sleep]
    cpu_shares: 512
    cpu_period: 200000
    cpu_quota: 50000
    cpuset: '0'
    mem_limit: 64m
    memswap_limit: 128m
    mem_reservation: 32m
    oom_score_adj: 321
    shm_size: 8m
",
    );
    // runc 1.3.2 and newer convert 1024 shares to a weight of 100.
    is_limited(&machine, ("cpu/cpu.shares", "512"), ("cpu.weight", "59"));
    is_limited(
        &machine,
        ("cpu/cpu.cfs_quota_us", "50000"),
        ("cpu.max", "50000 200000"),
    );
    is_limited(
        &machine,
        ("cpu/cpu.cfs_period_us", "200000"),
        ("cpu.max", "50000 200000"),
    );
    is_limited(&machine, ("cpuset/cpuset.cpus", "0"), ("cpuset.cpus", "0"));
    is_limited(
        &machine,
        ("memory/memory.limit_in_bytes", "67108864"),
        ("memory.max", "67108864"),
    );
    is_limited(
        &machine,
        ("memory/memory.memsw.limit_in_bytes", "134217728"),
        ("memory.swap.max", "67108864"),
    );
    is_reserved(&machine, "33554432");
    inside(&machine, &["cat", "/proc/self/oom_score_adj"])
        .exits(0)
        .says("321");
    inside(&machine, &["cat", "/proc/self/mountinfo"])
        .exits(0)
        .says("size=8192k");
    machine.leaves_nothing();
}

#[test]
fn block_device_limits_apply_where_the_kernel_has_them() {
    let limits = "
    blkio_config:
      device_read_bps: [{path: /dev/loop0, rate: 1mb}]
      device_write_bps: [{path: /dev/loop0, rate: 2mb}]
      device_read_iops: [{path: /dev/loop0, rate: 110}]
      device_write_iops: [{path: /dev/loop0, rate: 120}]
";
    let service = |limits: &str| {
        format!("services:\n  box:\n    image: orc/demo\n    command: [demo, sleep]{limits}")
    };
    let machine = Machine::new("block-io");
    machine.compose(&service(limits));
    let up = machine.orc(&["up", "-d"]);
    if Path::new("/sys/fs/cgroup/cgroup.controllers").exists() {
        // Some hosts have no `io` controller. `up` must say so.
        match up.code {
            0 => {
                _ = inside(&machine, &["cat", "/sys/fs/cgroup/io.max"])
                    .says("7:0 rbps=1048576 wbps=2097152 riops=110 wiops=120")
            }
            _ => _ = up.says("needs the cgroup controller `io`"),
        }
    } else {
        up.ok();
        let file = |name: &str| inside(&machine, &["cat", &format!("/sys/fs/cgroup/blkio/{name}")]);
        assert_eq!(file("blkio.throttle.read_bps_device").ok(), "7:0 1048576");
        assert_eq!(file("blkio.throttle.write_bps_device").ok(), "7:0 2097152");
        assert_eq!(file("blkio.throttle.read_iops_device").ok(), "7:0 110");
        assert_eq!(file("blkio.throttle.write_iops_device").ok(), "7:0 120");
    }
    machine.compose(&service(
        "\n    blkio_config: {device_read_bps: [{path: /dev/null, rate: 1mb}]}\n",
    ));
    machine
        .orc(&["up", "-d"])
        .exits(1)
        .says("this host has no disk `/dev/null`");
    machine.leaves_nothing();
}

#[test]
fn block_device_weights_apply_or_are_refused_without_kernel_support() {
    let machine = Machine::new("block-weights");
    let unified = Path::new("/sys/fs/cgroup/cgroup.controllers").exists();
    for (limit, attribute, weight) in [
        ("weight: 300", "blkio_config.weight`", "300"),
        (
            "weight_device: [{path: /dev/loop0, weight: 400}]",
            "blkio_config.weight_device`",
            "400",
        ),
    ] {
        machine.compose(&format!(
            "services: {{box: {{image: orc/demo, command: [demo, sleep], blkio_config: {{{limit}}}}}}}\n"
        ));
        let up = machine.orc(&["up", "-d", "-t", "1"]);
        match up.code {
            0 if unified => {
                _ = inside(&machine, &["cat", "/sys/fs/cgroup/io.bfq.weight"]).says(weight)
            }
            0 => {
                _ = inside(&machine, &["cat", "/sys/fs/cgroup/blkio/blkio.bfq.weight"]).says(weight)
            }
            _ if unified => _ = up.says("`blkio_config"),
            _ => _ = up.says(attribute),
        }
    }
    machine.leaves_nothing();
}

#[test]
fn attributes_of_cgroup_v1_apply_there_and_are_refused_on_v2() {
    let machine = Machine::new("version-1");
    machine.compose(
        "services: {box: {image: orc/demo, command: [demo, sleep], mem_limit: 64m, mem_swappiness: 17}}\n",
    );
    let up = machine.orc(&["up", "-d"]);
    if Path::new("/sys/fs/cgroup/cgroup.controllers").exists() {
        up.exits(1).says("needs cgroup v1");
    } else {
        up.ok();
        inside(
            &machine,
            &["cat", "/sys/fs/cgroup/memory/memory.swappiness"],
        )
        .exits(0)
        .says("17");
    }
    machine.leaves_nothing();
}

#[test]
fn a_container_out_of_memory_waits_when_the_oom_killer_is_disabled() {
    let machine = Machine::new("oom-waits");
    machine.compose(
        "
services:
  box: {image: orc/demo, command: [demo, alloc, '200'], mem_limit: 32m, oom_kill_disable: true}
",
    );
    let up = machine.orc(&["up", "-d"]);
    if Path::new("/sys/fs/cgroup/cgroup.controllers").exists() {
        up.exits(1).says("`oom_kill_disable` needs cgroup v1");
    } else {
        up.ok();
        let pid = machine.pids_of("demo alloc")[0];
        let group = "/sys/fs/cgroup/memory$(sed -n 's/.*:memory://p' /proc/PID/cgroup)";
        let look = format!(
            "cat {}/memory.oom_control",
            group.replace("PID", &pid.to_string())
        );
        eventually("it waits", || {
            machine.shell(&look).stdout.contains("under_oom 1")
        });
        machine.shell(&look).says("oom_kill 0");
        assert_eq!(machine.pids_of("demo alloc"), [pid], "nothing was killed");
    }
    machine.orc(&["down", "-t", "0"]).ok();
    machine.leaves_nothing();
}

#[test]
fn real_time_runtime_applies_where_the_kernel_has_it() {
    let machine = Machine::new("real-time");
    machine.compose(
        "
services:
  box: {image: orc/demo, command: [demo, sleep], cpu_rt_runtime: 12000, cpu_rt_period: 500000}
",
    );
    let up = machine.orc(&["up", "-d"]);
    if Path::new("/sys/fs/cgroup/cpu/cpu.rt_runtime_us").exists() {
        up.ok();
        let file = |name: &str| inside(&machine, &["cat", &format!("/sys/fs/cgroup/cpu/{name}")]);
        assert_eq!(file("cpu.rt_runtime_us").ok(), "12000");
        assert_eq!(file("cpu.rt_period_us").ok(), "500000");
    } else {
        up.exits(1).says("`cpu_rt_runtime`");
    }
    machine.leaves_nothing();
}

#[test]
fn deploy_resources_apply_like_the_older_attributes() {
    let machine = up(
        "deploy-resources",
        "
services:
  box:
    image: orc/demo
    command: [demo, sleep]
    deploy:
      resources:
        limits: {cpus: '0.25', memory: 48m, pids: 33}
        reservations: {memory: 16m}
",
    );
    is_limited(
        &machine,
        ("cpu/cpu.cfs_quota_us", "25000"),
        ("cpu.max", "25000 100000"),
    );
    is_limited(
        &machine,
        ("memory/memory.limit_in_bytes", "50331648"),
        ("memory.max", "50331648"),
    );
    is_reserved(&machine, "16777216");
    is_limited(&machine, ("pids/pids.max", "33"), ("pids.max", "33"));
    machine.leaves_nothing();
}

#[test]
fn a_container_runs_in_its_cgroup_parent_and_removes_its_own_cgroup() {
    let machine = Machine::new("cgroup-parent");
    let unified = Path::new("/sys/fs/cgroup/cgroup.controllers").exists();
    let top = Path::new("/sys/fs/cgroup").join(if unified { "" } else { "pids" });
    let name = format!("orc-e2e-parent-{}", std::process::id());
    // The engine must keep this cgroup, and remove the ones that it creates inside and in other
    // hierarchies.
    let owned = top.join(&name);
    std::fs::create_dir_all(&owned).expect("create a cgroup");
    machine.compose(&format!(
        "
services:
  box: {{image: orc/demo, command: [demo, sleep], cgroup_parent: /{name}/below}}
  own: {{image: orc/demo, command: [demo, sleep, '1000000'], cgroup_parent: shop}}
  wrong: {{image: orc/demo, profiles: [wrong], cgroup_parent: ../up}}
"
    ));
    machine.orc(&["up", "-d"]).ok();
    let groups = |service: &str| {
        let container = machine
            .ps()
            .into_iter()
            .find(|container| container["Service"] == service);
        let pid = container.expect("it exists")["Pid"]
            .as_u64()
            .expect("it runs");
        machine
            .shell(&format!("cat /proc/{pid}/cgroup"))
            .ok()
            .to_owned()
    };
    assert!(
        groups("box").contains(&format!("/{name}/below/")),
        "{}",
        groups("box")
    );
    assert!(groups("own").contains("/.shop/"), "{}", groups("own"));
    // A new engine must find the container in this cgroup, too.
    machine.kill_engine();
    inside(&machine, &["echo", "in"]).exits(0).says("in");
    machine.orc(&["pause", "box"]).ok();
    machine.orc(&["unpause", "box"]).ok();
    machine
        .orc(&["--profile", "wrong", "up", "-d", "wrong"])
        .exits(1)
        .says("`services.wrong.cgroup_parent` cannot be `../up`");
    machine.orc(&["down", "-t", "1"]).ok();
    assert!(
        owned.is_dir() && !owned.join("below").exists(),
        "{}",
        owned.display()
    );
    let others = std::fs::read_dir("/sys/fs/cgroup")
        .expect("cgroups")
        .flatten();
    let left = others
        .map(|hierarchy| hierarchy.path().join(&name))
        .find(|path| *path != owned && path.exists());
    assert_eq!(left, None);
    std::fs::remove_dir(&owned).expect("remove the empty cgroup");
    machine.leaves_nothing();
}
