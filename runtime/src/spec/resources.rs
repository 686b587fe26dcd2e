//! The limits and devices of a container.

use serde_json::{Value, json};

use crate::config::{ContainerConfig, Resources};
use crate::device::{self, Devices};
use crate::limits;

/// Returns the `resources` section: limits and device rules.
pub(super) fn resources(config: &ContainerConfig, devices: &Devices) -> Value {
    let Resources {
        memory_bytes,
        memory_reservation_bytes,
        ..
    } = config.resources;
    let mut memory = json!({});
    if let Some(limit) = memory_bytes {
        memory["limit"] = json!(limit);
        memory["swap"] = json!(config.resources.memory_and_swap());
    }
    if let Some(reservation) = memory_reservation_bytes {
        memory["reservation"] = json!(reservation);
    }
    if let Some(swappiness) = config.resources.memory_swappiness {
        memory["swappiness"] = json!(swappiness);
    }
    let mut cpu = json!({});
    if let Some(nanos) = config.resources.cpu_nanos {
        let period = config
            .resources
            .cpu_period_us
            .unwrap_or(limits::DEFAULT_CPU_PERIOD_US);
        let quota = u128::from(nanos) * u128::from(period) / 1_000_000_000;
        cpu["period"] = json!(period);
        // The kernel rejects quotas below a millisecond.
        cpu["quota"] = json!(u64::try_from(quota).unwrap_or(u64::MAX).max(1_000));
    }
    if let Some(shares) = config.resources.cpu_shares {
        cpu["shares"] = json!(shares);
    }
    if let Some(cpus) = &config.resources.cpuset {
        cpu["cpus"] = json!(cpus);
    }
    if let Some(time) = config.resources.realtime_us {
        cpu["realtimeRuntime"] = json!(time);
    }
    if let Some(period) = config.resources.realtime_period_us {
        cpu["realtimePeriod"] = json!(period);
    }
    let mut all = json!({
        "memory": memory,
        "cpu": cpu,
        "pids": { "limit": config.resources.pids_or_default() },
        "devices": device_rules(config.privileged, devices),
    });
    if !devices.block_io.is_null() {
        all["blockIO"] = devices.block_io.clone();
    }
    all
}

/// Returns the `devices` section, which lists the device nodes to create.
pub(super) fn device_nodes(devices: &Devices) -> Value {
    let node = |node: &device::Node| {
        json!({
            "path": node.path, "type": letter(Some(node.kind)), "major": node.major, "minor": node.minor,
            "fileMode": node.mode, "uid": node.uid, "gid": node.gid,
        })
    };
    devices.nodes.iter().map(node).collect()
}

/// Returns the rules for the devices cgroup. The runtimes add the default devices.
fn device_rules(privileged: bool, devices: &Devices) -> Value {
    let mut all = vec![json!({ "allow": privileged, "access": "rwm" })];
    for rule in &devices.rules {
        let mut allowed =
            json!({ "allow": true, "type": letter(rule.kind), "access": rule.access.letters() });
        for (name, number) in [("major", rule.major), ("minor", rule.minor)] {
            if let Some(number) = number {
                allowed[name] = json!(number);
            }
        }
        all.push(allowed);
    }
    all.into()
}

fn letter(kind: Option<device::Kind>) -> &'static str {
    match kind {
        None => "a",
        Some(device::Kind::Block) => "b",
        Some(device::Kind::Character) => "c",
    }
}
