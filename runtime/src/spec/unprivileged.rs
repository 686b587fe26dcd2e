//! Replaces the parts of an OCI configuration that the kernel refuses in a user namespace.

use std::path::Path;

use serde_json::Value;

use super::mounts::bind;
use crate::bundle::Bundle;
use crate::device::Devices;

pub(super) fn adjust(spec: &mut Value, bundle: &Bundle, devices: &Devices) {
    let (config, abilities) = (&bundle.config, &bundle.abilities);
    spec["linux"]["devices"].take();
    if abilities.check_cgroups(None).is_err() {
        spec["linux"]["resources"].take();
    } else if abilities.check_cgroups(Some("pids")).is_err() {
        spec["linux"]["resources"]["pids"].take();
    }
    let Some(mounts) = spec["mounts"].as_array_mut() else {
        return;
    };
    // Only the owner of a namespace can mount the file system that shows it.
    let of_host = [
        ("proc", "/proc", config.host.pid),
        ("sysfs", "/sys", config.host_network),
        ("mqueue", "/dev/mqueue", config.host.ipc),
    ];
    for (kind, path, _) in of_host.into_iter().filter(|(.., is_hosts)| *is_hosts) {
        mounts.retain_mut(|mount| {
            let is_other = mount["type"] != kind;
            if !is_other {
                *mount = bind(path, Path::new(path), kind == "sysfs", "rprivate");
            }
            is_other || Path::new(path).exists()
        });
    }
    if abilities.ids.is_some_and(|ids| ids.is_single()) {
        let terminals = mounts.iter_mut().filter(|mount| mount["type"] == "devpts");
        for options in terminals.filter_map(|mount| mount["options"].as_array_mut()) {
            options.retain(|option| option != "gid=5");
        }
    }
    // Device nodes cannot be created, so the container gets those of the host.
    mounts.extend(
        devices
            .nodes
            .iter()
            .map(|node| bind(&node.path, &node.source, false, "rprivate")),
    );
}
