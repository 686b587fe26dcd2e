//! Prepares cgroup v2 for an engine that runs inside a container.
//!
//! The kernel lets a cgroup either contain processes or pass controllers on to its children. Only the host's root cgroup
//! is exempt. The top cgroup of a container looks like the root but is not, so its processes must first move into a
//! child. They stay inside the container's cgroup, and keep all of its limits.

use std::path::Path;
use std::{fs, io};

use crate::limits::CGROUP_VACATE_TRIES;

/// The name that other nested container engines use too, so that they can share it.
const LEAF: &str = "init";

/// Moves all processes out of the top cgroup, and enables its controllers. Does nothing outside of a container.
pub(crate) fn vacate(top: &Path) -> io::Result<()> {
    // Neither the real root cgroup nor cgroup v1 has this file.
    if !top.join("cgroup.type").exists() {
        return Ok(());
    }
    // A process can fork before it has been moved, and `docker exec` can add one at any time.
    for _ in 0..CGROUP_VACATE_TRIES {
        let processes = fs::read_to_string(top.join("cgroup.procs"))?;
        if processes.is_empty() {
            let controllers = fs::read_to_string(top.join("cgroup.controllers"))?;
            let enable = |name| fs::write(top.join("cgroup.subtree_control"), format!("+{name}"));
            match controllers.split_whitespace().try_for_each(enable) {
                Err(error) if error.kind() == io::ErrorKind::ResourceBusy => continue,
                result => return result,
            }
        }
        fs::create_dir_all(top.join(LEAF))?;
        for pid in processes.lines() {
            match fs::write(top.join(LEAF).join("cgroup.procs"), pid) {
                Err(error) if error.raw_os_error() == Some(libc::ESRCH) => {}
                result => result?,
            }
        }
    }
    Err(io::ErrorKind::ResourceBusy.into())
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn the_processes_of_a_container_move_into_a_child_cgroup() {
        skip::unless_privileged();
        let mut mounts = host_ops::mounts::list().unwrap();
        let Some(unified) = mounts.find(|mount| mount.fs_type == "cgroup2") else {
            skip::kernel_lacks("cgroup v2");
        };
        let top = unified
            .mount_point
            .join(format!("orc-nested-{}", std::process::id()));
        fs::create_dir(&top).unwrap();
        let mut child = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
        fs::write(top.join("cgroup.procs"), child.id().to_string()).unwrap();

        let result = vacate(&top);
        let [moved, enabled, available] = [
            "init/cgroup.procs",
            "cgroup.subtree_control",
            "cgroup.controllers",
        ]
        .map(|name| fs::read_to_string(top.join(name)).unwrap_or_default());
        child.wait().unwrap();
        crate::cgroup::tree::remove(&top).unwrap();

        result.unwrap();
        assert_eq!(moved.trim(), child.id().to_string());
        assert_eq!(enabled, available);
    }
}
