//! Mounts the v1 cgroups of a container that joins a PID namespace. libcontainer cannot: it looks the container's own
//! pid up in the host's `/proc`, where that number belongs to another process or to none.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::spec::mounts::{CGROUPS, mount};

/// The controllers in which libcontainer creates a cgroup. In other hierarchies, a container stays in that of its shim.
const MANAGED: [&str; 12] = [
    "blkio",
    "cpu",
    "cpuacct",
    "cpuset",
    "devices",
    "freezer",
    "hugetlb",
    "memory",
    "net_cls",
    "net_prio",
    "perf_event",
    "pids",
];

/// Replaces the mount of cgroups in an OCI configuration with a bind mount of each v1 cgroup. The late mounts make them
/// read-only. Changes nothing with cgroup v2.
pub(super) fn bind_each(spec: &mut Value) -> io::Result<()> {
    let Some(path) = spec["linux"]["cgroupsPath"].as_str() else {
        return Ok(());
    };
    let cgroups = directories(path)?;
    let Some(mounts) = spec["mounts"]
        .as_array_mut()
        .filter(|_| !cgroups.is_empty())
    else {
        return Ok(());
    };
    let options = |last| ["nosuid", "noexec", "nodev", last];
    let top = mount(CGROUPS, "tmpfs", "tmpfs", &options("mode=755"));
    let binds = cgroups.iter().map(|(hierarchy, cgroup)| {
        let (target, source) = (hierarchy.to_string_lossy(), cgroup.to_string_lossy());
        mount(&target, "bind", &source, &options("bind"))
    });
    if let Some(at) = mounts.iter().position(|mount| mount["type"] == "cgroup") {
        mounts.splice(at..=at, [top].into_iter().chain(binds));
    }
    Ok(())
}

/// Returns each v1 hierarchy with the container's cgroup there. A link such as `cpu` for `cpu,cpuacct` counts as a hierarchy.
fn directories(path: &str) -> io::Result<Vec<(PathBuf, PathBuf)>> {
    let own = procfs::process::Process::myself().and_then(|shim| shim.cgroups());
    let own = own.map_err(io::Error::other)?.0;
    let below = |hierarchy: &Path, path: &str| hierarchy.join(path.trim_start_matches('/'));
    let mut found = Vec::new();
    for entry in fs::read_dir(CGROUPS)? {
        let hierarchy = entry?.path();
        if !hierarchy.join("tasks").is_file() {
            continue;
        }
        let name = hierarchy.file_name().unwrap_or_default().to_string_lossy();
        let cgroup = if name.split(',').any(|name| MANAGED.contains(&name)) {
            below(&hierarchy, path)
        } else {
            let own = own
                .iter()
                .find(|own| own.controllers.join(",").trim_start_matches("name=") == name);
            // An engine in a container may see only its own part of the hierarchy.
            let own = own.map(|own| below(&hierarchy, &own.pathname));
            own.filter(|own| own.is_dir())
                .unwrap_or_else(|| hierarchy.clone())
        };
        found.push((hierarchy, cgroup));
    }
    Ok(found)
}
