//! Finds the attributes that cannot work in the user namespace of a stack.

use compose_spec::Service;

use super::table::{is_foreign, is_harmless};

/// The `userns_mode` that asks for a user namespace only on the nodes that can provide one.
pub const OPTIONAL: &str = "auto:optional";

/// Capabilities that work in a user namespace, beside those that affect only the container. The others need the host's root.
const CAPABILITIES: [&str; 6] = [
    "DAC_READ_SEARCH",
    "NET_ADMIN",
    "NET_BROADCAST",
    "NET_RAW",
    "SYS_ADMIN",
    "SYS_PTRACE",
];

/// Returns whether a service asks for a user namespace.
#[must_use]
pub fn is_requested(service: &Service) -> bool {
    matches!(service.userns_mode.as_deref(), Some("auto" | OPTIONAL))
}

/// Returns the attributes of a service that need the host's user namespace.
pub fn obstacles(service: &Service) -> impl Iterator<Item = &'static str> + use<> {
    let works = |name: &String| {
        is_harmless(name) || CAPABILITIES.contains(&name.to_uppercase().trim_start_matches("CAP_"))
    };
    let is_high = |ids: &String| {
        ids.split(':')
            .any(|id| id.parse().is_ok_and(|id: u64| id > 65_535))
    };
    let mut propagations = service
        .volumes
        .iter()
        .filter_map(|mount| mount.bind.as_ref()?.propagation.as_ref());
    // It includes `/proc` and `/sys`, which cannot be mapped.
    let has_host_root = service
        .volumes
        .iter()
        .any(|mount| !mount.read_only && mount.source.as_deref() == Some("/"));
    let has_named_devices = crate::device_names(service).is_ok_and(|names| !names.is_empty());
    let by_name = match (service.gpus.is_empty(), service.devices.is_empty()) {
        (false, _) => "gpus",
        (true, false) => "devices",
        (true, true) => "deploy",
    };
    let all = [
        ("privileged", service.privileged),
        (
            "pre_start",
            service.pre_start.iter().any(|step| step.privileged),
        ),
        ("network_mode", is_foreign(&service.network_mode)),
        ("pid", is_foreign(&service.pid)),
        ("ipc", is_foreign(&service.ipc)),
        ("uts", is_foreign(&service.uts)),
        ("cgroup", is_foreign(&service.cgroup)),
        ("cap_add", !service.cap_add.iter().all(works)),
        ("user", service.user.iter().any(is_high)),
        ("group_add", service.group_add.iter().any(is_high)),
        ("runtime", service.runtime.iter().any(|name| name != "orc")),
        (
            "device_cgroup_rules",
            !service.device_cgroup_rules.is_empty(),
        ),
        // Their hooks change the container as the host's root.
        (by_name, has_named_devices),
        (
            "volumes",
            has_host_root || propagations.any(|kind| kind.ends_with("shared")),
        ),
    ];
    all.into_iter()
        .filter(|(_, is_used)| *is_used)
        .map(|(name, _)| name)
}
