//! The attributes that can give a service access to its host. The audit reports them, and restricted sources refuse them.

use std::path::{Component, Path};

use compose_spec::{MountKind, SecurityOption, Service};

/// Capabilities that affect only the container. Files add them back after `cap_drop: [ALL]`.
const HARMLESS_CAPABILITIES: [&str; 12] = [
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "NET_BIND_SERVICE",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];

pub(crate) fn privileges(service: &Service) -> [(&'static str, bool); 7] {
    let is_harmless = |name: &String| {
        HARMLESS_CAPABILITIES.contains(&name.to_uppercase().trim_start_matches("CAP_"))
    };
    let weakens = |option: &String| {
        use SecurityOption::{Seccomp, SystemPaths, WritableCgroups};
        matches!(
            option.parse(),
            Ok(Seccomp(false) | SystemPaths(false) | WritableCgroups(true))
        )
    };
    [
        ("privileged", service.privileged),
        (
            "pre_start",
            service.pre_start.iter().any(|hook| hook.privileged),
        ),
        (
            "post_start",
            service.post_start.iter().any(|hook| hook.privileged),
        ),
        (
            "pre_stop",
            service.pre_stop.iter().any(|hook| hook.privileged),
        ),
        ("cap_add", !service.cap_add.iter().all(is_harmless)),
        ("security_opt", service.security_opt.iter().any(weakens)),
        ("runtime", service.runtime.is_some()),
    ]
}

pub(crate) fn host_objects(service: &Service, root: &Path) -> [(&'static str, bool); 15] {
    // A container of another stack may have the access itself.
    let is_foreign = |mode: &String| mode == "host" || mode.starts_with("container:");
    let joins = |mode: &Option<String>| mode.as_ref().is_some_and(is_foreign);
    let binds = service
        .volumes
        .iter()
        .filter(|mount| mount.kind == MountKind::Bind);
    let reserved = service
        .deploy
        .as_ref()
        .and_then(|deploy| deploy.resources.as_ref()?.reservations.as_ref());
    [
        ("network_mode", joins(&service.network_mode)),
        ("pid", joins(&service.pid)),
        ("ipc", joins(&service.ipc)),
        ("uts", joins(&service.uts)),
        ("userns_mode", joins(&service.userns_mode)),
        ("cgroup", joins(&service.cgroup)),
        ("cgroup_parent", service.cgroup_parent.is_some()),
        ("devices", !service.devices.is_empty()),
        (
            "device_cgroup_rules",
            !service.device_cgroup_rules.is_empty(),
        ),
        ("gpus", !service.gpus.is_empty()),
        (
            "deploy.resources.reservations.devices",
            reserved.is_some_and(|reserved| !reserved.devices.is_empty()),
        ),
        (
            "volumes",
            binds
                .flat_map(|mount| &mount.source)
                .any(|path| !is_inside(path, root)),
        ),
        (
            "volumes_from",
            service
                .volumes_from
                .iter()
                .any(|name| name.starts_with("container:")),
        ),
        ("use_api_socket", service.use_api_socket),
        (
            "logging.options.syslog-address",
            service
                .logging
                .as_ref()
                .is_some_and(|logging| logging.options.contains_key("syslog-address")),
        ),
    ]
}

pub(crate) fn is_inside(path: &str, root: &Path) -> bool {
    let path = Path::new(path);
    path.starts_with(root) && path.components().all(|part| part != Component::ParentDir)
}
