//! The mounts of a container: those that every container has, then those of its configuration.

use std::path::Path;

use serde_json::{Value, json};

use super::init::init_paths;
use crate::bundle::{Bundle, Kind};
use crate::config::Tmpfs;
use crate::config::{ContainerConfig, Mount, MountSource, Propagation, Recursive};
use crate::device::Devices;
use crate::limits;

/// The directory of device nodes.
pub(crate) const DEVICES: &str = "/dev";
/// The directory of cgroup hierarchies.
pub(crate) const CGROUPS: &str = "/sys/fs/cgroup";

/// Returns whether `path` is `top` or below it.
pub(crate) fn covers(top: &str, path: &str) -> bool {
    Path::new(path).starts_with(top)
}

pub(crate) fn has_writable_cgroups(config: &ContainerConfig) -> bool {
    config.privileged || config.writable_cgroups
}

/// Returns all mounts, in the order in which they must be mounted.
pub(super) fn all(bundle: &Bundle, devices: &Devices) -> Value {
    let config = &bundle.config;
    let mut all = default_mounts(config);
    all.extend(shared_memory(bundle));
    if config.init {
        let files = bundle
            .init_files()
            .zip(init_paths(config, &bundle.libraries));
        all.extend(files.map(|((_, file), target)| bind(&target, &file, true, "rprivate")));
    }
    let mut configured_mounts: Vec<(usize, Value)> = config
        .mounts
        .iter()
        .enumerate()
        .map(|(at, m)| (depth(&m.target), configured_mount(bundle, at, m)))
        .collect();
    let injected = config.files.iter().enumerate().map(|(index, file)| {
        let from = bundle.directories().injected(index, file);
        (
            depth(&file.target),
            bind(&file.target, &from, !file.writable, "rprivate"),
        )
    });
    configured_mounts.extend(injected);
    let of_device = |mount: &Value| depth(mount["destination"].as_str().unwrap_or_default());
    configured_mounts.extend(
        devices
            .mounts
            .iter()
            .map(|mount| (of_device(mount), mount.clone())),
    );
    // Parent directories must be mounted before what is below them.
    configured_mounts.sort_by_key(|(depth, _)| *depth);
    all.extend(configured_mounts.into_iter().map(|(_, mount)| mount));
    all.into()
}

/// Returns the mounts that every container has, except `/dev/shm`.
fn default_mounts(config: &ContainerConfig) -> Vec<Value> {
    let kernel = if config.privileged { "rw" } else { "ro" };
    let cgroups = if has_writable_cgroups(config) {
        "rw"
    } else {
        "ro"
    };
    vec![
        mount("/proc", "proc", "proc", &["nosuid", "noexec", "nodev"]),
        mount(
            "/dev",
            "tmpfs",
            "tmpfs",
            &["nosuid", "strictatime", "mode=755", "size=65536k"],
        ),
        mount(
            "/dev/pts",
            "devpts",
            "devpts",
            &[
                "nosuid",
                "noexec",
                "newinstance",
                "ptmxmode=0666",
                "mode=0620",
                "gid=5",
            ],
        ),
        mount(
            "/sys",
            "sysfs",
            "sysfs",
            &["nosuid", "noexec", "nodev", kernel],
        ),
        mount(
            CGROUPS,
            "cgroup",
            "cgroup",
            &["nosuid", "noexec", "nodev", "relatime", cgroups],
        ),
        mount(
            "/dev/mqueue",
            "mqueue",
            "mqueue",
            &["nosuid", "noexec", "nodev"],
        ),
    ]
}

/// Returns the mount at `/dev/shm`, unless its size is 0.
fn shared_memory(bundle: &Bundle) -> Option<Value> {
    let config = &bundle.config;
    let size = config
        .resources
        .shm_bytes
        .unwrap_or(limits::DEFAULT_SHM_BYTES);
    // `/dev/shm` belongs to the IPC namespace, so it comes from the same owner.
    match (config.host.ipc, bundle.joined(Kind::Ipc)) {
        (true, _) => Some(bind("/dev/shm", Path::new("/dev/shm"), false, "rprivate")),
        (false, Some(_)) => Some(bind("/dev/shm", &bundle.shared_memory(), false, "rprivate")),
        (false, None) if size == 0 => None,
        (false, None) => {
            let size = format!("size={size}");
            Some(mount(
                "/dev/shm",
                "tmpfs",
                "shm",
                &["nosuid", "noexec", "nodev", "mode=1777", &size],
            ))
        }
    }
}

/// Returns the propagation of the container's root mount. With `private`, mount events pass in neither direction.
pub(super) fn propagation(config: &ContainerConfig) -> &'static str {
    let sources = config.mounts.iter().map(|mount| &mount.source);
    let requirements = sources.filter_map(|source| match source {
        MountSource::Bind {
            propagation: Propagation::Shared | Propagation::RShared,
            ..
        } => Some("shared"),
        MountSource::Bind {
            propagation: Propagation::Slave | Propagation::RSlave,
            ..
        } => Some("slave"),
        _ => None,
    });
    // "shared" sorts before "slave", and includes what that allows.
    requirements.min().unwrap_or("private")
}

/// Returns whether the shim must mount the source of a bind mount separately, because libcontainer cannot change its
/// propagation in the container's namespace.
pub(crate) fn needs_separate_mount(config: &ContainerConfig, of: Propagation) -> bool {
    match of {
        Propagation::Shared | Propagation::RShared => true,
        Propagation::Private | Propagation::RPrivate => propagation(config) != "private",
        Propagation::Slave | Propagation::RSlave => false,
    }
}

fn depth(target: &str) -> usize {
    target
        .split('/')
        .filter(|part| !part.is_empty() && *part != ".")
        .count()
}

fn configured_mount(bundle: &Bundle, index: usize, configured: &Mount) -> Value {
    let access = if configured.read_only { "ro" } else { "rw" };
    match &configured.source {
        MountSource::Bind {
            path,
            propagation,
            recursive,
            ..
        } => {
            let propagation_option = propagation_name(*propagation);
            let part = bundle.directories().subpath_mount(index);
            let path = if needs_separate_mount(&bundle.config, *propagation) {
                &part
            } else {
                path
            };
            let (kind, access) = match (recursive, configured.read_only) {
                (Recursive::All, read_only) => {
                    return bind(&configured.target, path, read_only, propagation_option);
                }
                (Recursive::Writable, true) => ("rbind", "ro"),
                (Recursive::Writable, false) => ("rbind", "rw"),
                (Recursive::No, true) => ("bind", "ro"),
                (Recursive::No, false) => ("bind", "rw"),
            };
            let path = path.to_string_lossy();
            mount(
                &configured.target,
                "bind",
                &path,
                &[kind, propagation_option, access],
            )
        }
        MountSource::Volume { path, subpath, .. } => {
            let part = bundle.directories().subpath_mount(index);
            let source = if subpath.is_some() {
                part.as_path()
            } else {
                path
            };
            bind(&configured.target, source, configured.read_only, "rprivate")
        }
        MountSource::Image { subpath, .. } => {
            let directories = bundle.directories();
            let source = if subpath.is_some() {
                directories.subpath_mount(index)
            } else {
                directories.image(index)
            };
            bind(
                &configured.target,
                &source,
                configured.read_only,
                "rprivate",
            )
        }
        MountSource::Tmpfs(tmpfs) => tmpfs_mount(&configured.target, access, tmpfs),
    }
}

fn tmpfs_mount(target: &str, access: &str, tmpfs: &Tmpfs) -> Value {
    let mut options = ["noexec", "nosuid", "nodev", access]
        .map(str::to_owned)
        .to_vec();
    options.push(format!("mode={:o}", tmpfs.mode.unwrap_or(0o1777)));
    options.extend(tmpfs.size_bytes.map(|size| format!("size={size}")));
    options.extend(tmpfs.uid.map(|uid| format!("uid={uid}")));
    options.extend(tmpfs.gid.map(|gid| format!("gid={gid}")));
    // The last option wins, so that a user's `exec` overrides `noexec`.
    options.extend(tmpfs.options.iter().cloned());
    json!({ "destination": target, "type": "tmpfs", "source": "tmpfs", "options": options })
}

fn propagation_name(propagation: Propagation) -> &'static str {
    match propagation {
        Propagation::Private => "private",
        Propagation::RPrivate => "rprivate",
        Propagation::Slave => "slave",
        Propagation::RSlave => "rslave",
        Propagation::Shared => "shared",
        Propagation::RShared => "rshared",
    }
}

pub(crate) fn mount(destination: &str, kind: &str, source: &str, options: &[&str]) -> Value {
    json!({ "destination": destination, "type": kind, "source": source, "options": options })
}

pub(super) fn bind(destination: &str, source: &Path, read_only: bool, propagation: &str) -> Value {
    // Mounts below the source become read-only, too, as in Docker since version 25.
    let access: &[&str] = match read_only {
        // A file has no mounts below it, and crun 1.8 fails if it gets `rro` for one.
        true if source.metadata().is_ok_and(|found| !found.is_dir()) => &["ro"],
        true => &["ro", "rro"],
        false => &["rw"],
    };
    let options = [&["rbind", propagation], access].concat();
    json!({ "destination": destination, "type": "bind", "source": source, "options": options })
}
