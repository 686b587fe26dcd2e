//! Checks the kernel version, privileges, cgroups and subordinate ids.

use client::engine::privileges;
use host_ops::abilities::{Abilities, has_cgroup_v2};
use host_ops::user_namespace::Ids;
use rustix::fs::{StatVfsMountFlags, statvfs};

use super::{Check, USE_PRIVILEGED, is_older, is_rootless};

/// The first kernel with mount_setattr(2), which every container start calls.
const OLDEST_KERNEL: [u32; 2] = [5, 12];
const OLDEST_TESTED_KERNEL: [u32; 2] = [5, 15];
/// The controllers behind the most common resource limits.
const CONTROLLERS: [&str; 3] = ["memory", "pids", "cpu"];
/// The id of `nobody`, which is the highest id in most images.
const HIGHEST_COMMON_ID: u32 = 65_534;

pub(super) fn kernel() -> Check {
    kernel_version(&rustix::system::uname().release().to_string_lossy())
}

fn kernel_version(release: &str) -> Check {
    const NAME: &str = "kernel";
    let fix = "upgrade to Linux 5.15 or later";
    if is_older(release, OLDEST_KERNEL) {
        Check::error(
            NAME,
            &format!("Linux {release} is too old for orc's containers"),
            fix,
        )
    } else if is_older(release, OLDEST_TESTED_KERNEL) {
        Check::warning(
            NAME,
            &format!("orc has not been tested on Linux {release}"),
            fix,
        )
    } else {
        Check::ok(NAME, &format!("Linux {release}"))
    }
}

pub(super) fn privileges() -> Check {
    const NAME: &str = "privileges";
    match privileges::check() {
        Err(failure) => Check::from_failure(NAME, failure, USE_PRIVILEGED),
        Ok(()) if is_rootless() => Check::ok(NAME, "rootless"),
        Ok(()) => Check::ok(NAME, "root, with all required capabilities"),
    }
}

/// Warns about SELinux, because its users expect it to separate containers, as it does with Docker and Podman.
pub(super) fn selinux() -> Option<Check> {
    std::path::Path::new("/sys/fs/selinux/enforce").exists().then(|| {
        Check::warning(
            "selinux",
            "SELinux does not separate containers from each other or from the host, because they run in the engine's domain",
            "to confine a service further, give it `userns_mode: auto`",
        )
    })
}

/// Warns about a firewall of this host that blocks containers.
pub(crate) async fn firewall(agent: &agent::NodeService) -> Option<Check> {
    let firewall = agent.blocking_firewall().await?;
    Some(Check::warning(
        "firewall",
        &format!("{} blocks container traffic", firewall.name),
        &format!("run `{}`", firewall.command),
    ))
}

pub(super) fn sysctls() -> Check {
    const NAME: &str = "sysctls";
    match is_read_only("/proc/sys/net") {
        true => Check::error(
            NAME,
            "cannot configure networks: `/proc/sys` is read-only",
            &format!("run `mount -o remount,bind,rw /proc/sys` as root; {USE_PRIVILEGED}"),
        ),
        false => Check::ok(NAME, "`/proc/sys` is writable"),
    }
}

/// Checks the cgroups of a root engine, which cannot run containers without them.
pub(super) fn root_cgroups() -> Check {
    const NAME: &str = "cgroups";
    // With v1, the top directory is a tmpfs that is often read-only. Every container uses the `devices` hierarchy.
    let (version, path) = match has_cgroup_v2() {
        true => ("cgroup v2", "/sys/fs/cgroup"),
        false => ("cgroup v1", "/sys/fs/cgroup/devices"),
    };
    if is_read_only(path) {
        let fix = format!(
            "run `grep -E ' cgroup2? ' /proc/mounts | cut -d' ' -f2 | xargs -n1 mount -o remount,bind,rw` as root, or run orc as an ordinary user, who needs no cgroups; {USE_PRIVILEGED}"
        );
        Check::error(
            NAME,
            "cannot create cgroups: `/sys/fs/cgroup` is read-only",
            &fix,
        )
    } else if !std::fs::read_dir("/sys/fs/cgroup").is_ok_and(|mut entries| entries.next().is_some())
    {
        let fix = "run `mount -t cgroup2 none /sys/fs/cgroup` as root";
        Check::error(
            NAME,
            "cannot create cgroups: `/sys/fs/cgroup` is not mounted",
            fix,
        )
    } else if std::fs::read_to_string("/sys/fs/cgroup/cgroup.type")
        .is_ok_and(|kind| kind.trim() != "domain")
    {
        // A runtime causes this if it enables controllers while the container's top cgroup has processes.
        let message = "cannot create cgroups: the top cgroup of this container is in threaded mode";
        Check::error(NAME, message, "restart the container that orc runs in")
    } else if let Some(controller) = missing_controller() {
        let message = format!(
            "the `{controller}` controller is not available, so services with such limits will fail"
        );
        let fix = format!(
            "add `cgroup_enable={controller}` to the kernel command line; in a container, enable the controller on its host"
        );
        Check::warning(NAME, &message, &fix)
    } else {
        Check::ok(NAME, version)
    }
}

/// Returns a common controller that cgroup v2 lacks.
fn missing_controller() -> Option<&'static str> {
    let available = std::fs::read_to_string("/sys/fs/cgroup/cgroup.controllers").ok()?;
    CONTROLLERS
        .into_iter()
        .find(|wanted| available.split_whitespace().all(|name| name != *wanted))
}

/// Checks what only some stacks need from a rootless engine.
pub(super) fn rootless_limits(abilities: &Abilities) -> Vec<Check> {
    match abilities.ids {
        Some(ids) => vec![delegated_cgroups(abilities), subordinate_ids(ids)],
        None => Vec::new(),
    }
}

fn delegated_cgroups(abilities: &Abilities) -> Check {
    const NAME: &str = "cgroups";
    if let Err(fix) = abilities.check_cgroups(None) {
        return Check::warning(
            NAME,
            "this user cannot create cgroups, so services cannot have resource limits",
            &fix,
        );
    }
    for controller in CONTROLLERS {
        if let Err(fix) = abilities.check_cgroups(Some(controller)) {
            let message = format!(
                "the `{controller}` controller is not delegated to this user, so its limits are unavailable"
            );
            return Check::warning(NAME, &message, &fix);
        }
    }
    Check::ok(NAME, "cgroup v2, delegated to this user")
}

fn subordinate_ids(ids: Ids) -> Check {
    const NAME: &str = "subordinate-ids";
    let message = match ids.highest.0.min(ids.highest.1) {
        0 => "containers can only run as root, so images that switch users will fail, including most databases".to_owned(),
        highest @ ..HIGHEST_COMMON_ID => format!("containers can only use the ids 0 to {highest}, so some images will fail"),
        highest => return Check::ok(NAME, &format!("containers can use the ids 0 to {highest}")),
    };
    Check::warning(NAME, &message, &ids.remedy(HIGHEST_COMMON_ID))
}

/// Returns whether mounts hide parts of `/proc`, as in most containers. The kernel then lets a user namespace mount its
/// own `/proc` only if a complete one is mounted elsewhere.
pub(super) fn is_proc_masked() -> bool {
    /// The kernel keeps these directories empty for other file systems.
    const MOUNT_POINTS: [&str; 3] = ["/proc/sys/fs/binfmt_misc", "/proc/fs/nfsd", "/proc/xen"];
    let mounts = std::fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    let mut targets = mounts.lines().filter_map(|line| line.split(' ').nth(1));
    targets.any(|target| target.starts_with("/proc/") && !MOUNT_POINTS.contains(&target))
}

fn is_read_only(path: &str) -> bool {
    statvfs(path).is_ok_and(|mount| mount.f_flag.contains(StatVfsMountFlags::RDONLY))
}

#[cfg(test)]
mod tests {
    use super::super::Status;
    use super::*;

    #[test]
    fn kernel_versions_are_compared_by_number() {
        for (release, status) in [
            ("4.18.0-553.el8_10.x86_64", Status::Error),
            ("5.4.0-200-generic", Status::Error),
            ("5.14.0-503.el9", Status::Warning),
            ("5.15.167.4-microsoft-standard-WSL2", Status::Ok),
            ("6.1-rc1", Status::Ok),
            ("10.0.0", Status::Ok),
        ] {
            assert_eq!(kernel_version(release).status, status, "{release}");
        }
    }
}
