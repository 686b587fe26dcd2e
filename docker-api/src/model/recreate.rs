//! The parts of a stack container's `HostConfig` that only matter to tools which recreate it, such as Watchtower.
//!
//! These tools send the result of an inspection back as a new container. It would lose whatever is missing there.

use cluster::Task;
use compose_spec::{Mount, MountKind};
use serde_json::{Value, json};

use crate::fields::without_zeros;
use crate::json::{Object, object};

/// Returns these fields. `mounted` are the container's `Mounts`, which have the names of its volumes.
pub(crate) fn host_config(task: &Task, mounted: &[Value]) -> Object {
    let compose = &task.spec.compose;
    let (mut binds, mut mounts) = (Vec::new(), Vec::new());
    for found in mounted {
        let text = |field: &str| found[field].as_str().unwrap_or_default();
        let (target, is_read_only) = (text("Destination"), found["RW"] == false);
        let source = found["Name"].as_str().unwrap_or(text("Source"));
        let declared = compose.volumes.iter().find(|mount| mount.target == target);
        match declared.filter(|mount| !fits_in_binds(mount, source)) {
            Some(mount) => mounts.push(long_mount(mount, source)),
            None => {
                let mode = if is_read_only { "ro" } else { "rw" };
                binds.push(format!("{source}:{target}:{mode}"));
            }
        }
    }
    let tmpfs = compose.tmpfs.iter();
    let tmpfs = tmpfs.map(|entry| entry.split_once(':').unwrap_or((entry, "")));
    let ulimits = compose.ulimits.iter();
    let ulimits = ulimits
        .map(|(name, limit)| json!({"Name": name, "Soft": limit.soft(), "Hard": limit.hard()}));
    let devices = compose.devices.iter().map(|device| {
        json!({
            "PathOnHost": device.source, "PathInContainer": device.target.as_ref().unwrap_or(&device.source),
            "CgroupPermissions": device.permissions.as_deref().unwrap_or("rwm"),
        })
    });
    let mut fields = object(json!({
        "Binds": binds, "Mounts": mounts, "Tmpfs": Value::from_iter(tmpfs), "Ulimits": Value::from_iter(ulimits),
        "Devices": Value::from_iter(devices), "DeviceCgroupRules": compose.device_cgroup_rules,
        "Sysctls": compose.sysctls, "Init": compose.init,
    }));
    let is_empty = |value: &Value| value.is_null() || *value == json!([]) || *value == json!({});
    fields.retain(|_, value| !is_empty(value));
    fields
}

/// Returns whether `SOURCE:TARGET:MODE` says everything about a mount.
fn fits_in_binds(mount: &Mount, source: &str) -> bool {
    let has_subpath = mount.volume.iter().any(|options| options.subpath.is_some());
    let has_propagation = mount
        .bind
        .iter()
        .any(|options| options.propagation.is_some());
    matches!(mount.kind, MountKind::Bind | MountKind::Volume)
        && !(has_subpath || has_propagation || source.contains(':') || mount.target.contains(':'))
}

/// Returns an entry of `HostConfig.Mounts`.
fn long_mount(mount: &Mount, source: &str) -> Value {
    let volume = mount.volume.as_ref();
    let (bind, tmpfs) = (mount.bind.as_ref(), mount.tmpfs.as_ref());
    without_zeros(json!({
        "Type": mount.kind, "Source": source, "Target": mount.target, "ReadOnly": mount.read_only,
        "BindOptions": bind.map(|options| json!({"Propagation": options.propagation})),
        "VolumeOptions": volume.map(|options| json!({"NoCopy": options.nocopy, "Subpath": options.subpath})),
        "TmpfsOptions": tmpfs.map(|options| json!({"SizeBytes": options.size.map(|size| size.0), "Mode": options.mode})),
    }))
}
