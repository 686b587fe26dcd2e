//! The exceptions to the attribute table for confined stacks: harmless values, and values that a permission allows.

use std::path::{Component, Path, PathBuf};

use compose_spec::log_forwarding::Address;
use compose_spec::{Logging, Mount, MountKind, Service};

use crate::Permit;
use crate::source::permit::Kind;

/// Files that any container may read.
const TIME_ZONE_FILES: [&str; 3] = ["/etc/localtime", "/etc/timezone", "/usr/share/zoneinfo"];

/// In a user namespace, these capabilities have no effect on the host.
const CAPABILITIES: [&str; 2] = ["IPC_LOCK", "SYS_NICE"];

/// Paths whose content can give control of the host to anyone who reads it.
const SECRET_PATHS: [&str; 14] = [
    "/boot",
    "/dev",
    "/etc/gshadow",
    "/etc/orc",
    "/etc/shadow",
    "/etc/ssh",
    "/etc/wireguard",
    "/proc",
    "/run",
    "/sys",
    "/var/lib/containerd",
    "/var/lib/docker",
    "/var/lib/orc",
    "/var/run",
];

/// Paths from which the host runs programs as root, or reads their configuration.
const SYSTEM_PATHS: [&str; 8] = [
    "/bin",
    "/etc",
    "/lib",
    "/lib64",
    "/sbin",
    "/usr",
    "/var/lib/dpkg",
    "/var/spool",
];

/// Returns a service without the values that a confined stack may have, provided that it has the [`permits`] for them.
/// Mounts keep their positions.
#[must_use]
pub fn without_permitted(service: &Service) -> Service {
    let mut service = service.clone();
    let is_permitted =
        |name: &String| CAPABILITIES.contains(&name.to_uppercase().trim_start_matches("CAP_"));
    service.cap_add.retain(|name| !is_permitted(name));
    for mount in &mut service.volumes {
        if is_time_zone(mount) || path_permit(mount).is_some() {
            mount.source = None;
        }
    }
    service
        .logging
        .take_if(|logging| log_permit(logging).is_some());
    service
}

/// Returns the permissions that a service needs for host paths and log collectors.
pub(crate) fn permits(service: &Service) -> impl Iterator<Item = Permit> {
    let mounts = service.volumes.iter().filter(|mount| !is_time_zone(mount));
    let collector = service.logging.as_ref().and_then(log_permit);
    mounts.filter_map(path_permit).chain(collector)
}

/// Returns whether a service needs a permission for a host path.
#[must_use]
pub fn needs_host_path(service: &Service) -> bool {
    permits(service).any(|permit| permit.kind == Kind::Path)
}

/// Returns the host path of a bind mount, and whether the container can only read it.
fn host_path(mount: &Mount) -> Option<(PathBuf, bool)> {
    let source = mount
        .source
        .as_deref()
        .filter(|_| mount.kind == MountKind::Bind)?;
    let recursive = mount
        .bind
        .as_ref()
        .and_then(|bind| bind.recursive.as_deref());
    Some((
        plain_path(source)?,
        mount.read_only && recursive != Some("writable"),
    ))
}

/// Returns an absolute path in its shortest form, unless it has `..` or a template.
pub(crate) fn plain_path(text: &str) -> Option<PathBuf> {
    let path = Path::new(text);
    let has_parent = path.components().any(|part| part == Component::ParentDir);
    (path.is_absolute() && !has_parent && !crate::has_template(text))
        .then(|| path.components().collect())
}

fn is_time_zone(mount: &Mount) -> bool {
    host_path(mount).is_some_and(|(path, is_read_only)| {
        is_read_only && TIME_ZONE_FILES.iter().any(|file| path.starts_with(file))
    })
}

fn path_permit(mount: &Mount) -> Option<Permit> {
    let (path, is_read_only) = host_path(mount)?;
    let permit = Permit::for_path(&path, is_read_only);
    // A hint must not suggest a permission that `orc access grant` refuses.
    let parsed = permit.to_string().parse::<Permit>().ok();
    parsed.filter(|parsed| parsed.path() == (path.as_path(), is_read_only))
}

/// Returns whether access to a host path amounts to root access.
pub(crate) fn is_root_path(path: &Path, is_read_only: bool) -> bool {
    let overlaps = |other: &&str| path.starts_with(other) || Path::new(other).starts_with(path);
    let in_home = match path.strip_prefix("/home") {
        Ok(rest) => Some(rest.iter().nth(1)),
        Err(_) => path
            .strip_prefix("/root")
            .ok()
            .map(|rest| rest.iter().next()),
    };
    // SSH keys, shell profiles and the data of a rootless engine are hidden entries of a home directory.
    let exposes_home = in_home
        .is_some_and(|entry| entry.is_none_or(|name| name.as_encoded_bytes().starts_with(b".")));
    exposes_home
        || path.ends_with("docker.sock")
        || SECRET_PATHS.iter().any(overlaps)
        || !is_read_only && SYSTEM_PATHS.iter().any(overlaps)
}

/// Returns the permission for a collector on the network. A socket or a key file of the host has none.
fn log_permit(logging: &Logging) -> Option<Permit> {
    let address = logging.forwarding().ok()??.address;
    let is_permitted = match &address {
        Address::UnixDatagram(_) | Address::UnixStream(_) => false,
        Address::Udp(_) | Address::Tcp(_) => true,
        Address::Tls { tls, .. } => [&tls.ca_file, &tls.certificate_file, &tls.key_file]
            .iter()
            .all(|file| file.is_none()),
    };
    let has_proxy = logging.options.keys().any(|name| name.contains("proxy"));
    (is_permitted && !has_proxy).then(|| Permit::new(Kind::Log, &address.to_string()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Returns the permissions that a service needs, or the attribute that needs an admin.
    fn verdict(service: serde_json::Value) -> String {
        let service: Service = serde_json::from_value(service).expect("a service");
        match crate::attributes::of_service(&without_permitted(&service)).first() {
            Some(found) => format!("admin for {}", found.attribute()),
            None => Vec::from_iter(permits(&service).map(|permit| permit.to_string())).join(" "),
        }
    }

    #[test]
    fn a_host_path_is_harmless_needs_a_permission_or_amounts_to_root() {
        let admin = "admin for volumes";
        for (source, read_only, expect) in [
            ("/etc/localtime", true, ""),
            ("/usr/share/zoneinfo/Europe/Paris", true, ""),
            ("/etc/localtime", false, admin),
            ("/usr/share/zoneinfo/../../../etc/shadow", true, admin),
            ("/srv/shop/data/", false, "path:/srv/shop/data"),
            ("/root/shop/conf", true, "path:/root/shop/conf:ro"),
            ("/etc/ssl/certs", true, "path:/etc/ssl/certs:ro"),
            ("/etc/cron.d", false, admin),
            ("/etc", true, admin),
            ("/", true, admin),
            ("/var", true, admin),
            ("/var/run/docker.sock", true, admin),
            ("/var/lib/orc/volumes", true, admin),
            ("/home", true, admin),
            ("/home/ann", true, admin),
            ("/home/ann/.ssh", true, admin),
            ("/root", true, admin),
            ("/srv/{{.Task.Slot}}", false, admin),
            ("/srv/data:ro", false, admin),
        ] {
            let mount =
                json!({"type": "bind", "source": source, "target": "/x", "read_only": read_only});
            assert_eq!(verdict(json!({"volumes": [mount]})), expect, "{source}");
        }
    }

    #[test]
    fn some_capabilities_and_collectors_need_no_admin() {
        let logging = |driver: &str, key: &str, value: &str| json!({"logging": {"driver": driver, "options": {key: value}}});
        for (service, expect) in [
            (json!({"cap_add": ["SYS_NICE", "cap_ipc_lock"]}), ""),
            (
                json!({"cap_add": ["SYS_NICE", "SYS_ADMIN"]}),
                "admin for cap_add",
            ),
            (
                logging("loki", "loki-url", "http://ann:secret@loki:3100/push"),
                "log:loki:3100",
            ),
            (
                logging("syslog", "syslog-address", "udp://logs:514"),
                "log:logs:514",
            ),
            (
                logging("fluentd", "fluentd-address", "unix:///run/docker.sock"),
                "admin for logging.driver",
            ),
        ] {
            assert_eq!(verdict(service.clone()), expect, "{service}");
        }
    }
}
