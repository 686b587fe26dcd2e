//! The cgroups of one container, with any mixture of cgroup v1 and v2 on the host.
//!
//! libcontainer creates them and writes the limits. This module does the rest: it lists, kills, freezes and counts
//! processes, and removes the groups.

pub(crate) mod counters;
pub(crate) mod device;
pub(crate) mod family;
mod limit;
pub(crate) mod nested;
mod parent;
mod realtime;
mod still;
mod tree;
pub(crate) mod unit;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Instant;

use host_ops::abilities::Abilities;
use host_ops::mounts::{self, MountInfo};
use rustix::process::{Pid, Signal, kill_process};

use crate::container_dirs::ContainerDirs;
use crate::limits;

/// A cgroup's directory in one hierarchy.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Hierarchy {
    /// v1: for example `cpu`, `cpuacct` or `name=systemd`. v2: empty.
    controllers: Vec<String>,
    directory: PathBuf,
}

/// A cgroup: the same path in every hierarchy. Its directories may be missing.
#[derive(Clone, Debug, Default)]
pub(crate) struct Cgroup {
    hierarchies: Vec<Hierarchy>,
    /// The container, if it may be running without a cgroup.
    container: Option<ContainerDirs>,
}

impl Cgroup {
    /// Returns the cgroup at `path`, which begins with a slash and is relative to each hierarchy's mount point.
    pub(crate) fn at(path: &str) -> io::Result<Cgroup> {
        // The list of all mounts grows with the number of containers.
        static MOUNTS: OnceLock<Vec<MountInfo>> = OnceLock::new();
        if MOUNTS.get().is_none() {
            let _ = MOUNTS.set(
                mounts::list()?
                    .filter(|mount| mount.fs_type.starts_with("cgroup"))
                    .collect(),
            );
        }
        Ok(Cgroup {
            hierarchies: hierarchies(MOUNTS.get().into_iter().flatten().cloned(), path),
            container: None,
        })
    }

    /// Does the same below the cgroups that the engine may create. If there are none, the result has no directories.
    pub(crate) fn within(abilities: &Abilities, path: &str) -> io::Result<Cgroup> {
        abilities
            .cgroup(path)
            .map_or_else(|| Ok(Cgroup::default()), |path| Cgroup::at(&path))
    }

    pub(crate) fn of_container(
        abilities: &Abilities,
        path: &str,
        directories: ContainerDirs,
    ) -> crate::Result<Cgroup> {
        let cgroup = Cgroup::within(abilities, path);
        Ok(Cgroup {
            container: (!abilities.is_root()).then_some(directories),
            ..cgroup.map_err(crate::Error::system("cannot find the cgroup hierarchies"))?
        })
    }

    /// Returns whether the engine has no cgroups.
    pub(crate) fn is_unavailable(&self) -> bool {
        self.hierarchies.is_empty()
    }

    /// Returns the directory in the v2 hierarchy, unless the host also has v1 controllers.
    pub(crate) fn unified(&self) -> Option<&Path> {
        let only_v2 = self
            .hierarchies
            .iter()
            .all(|hierarchy| hierarchy.controllers.is_empty());
        self.hierarchies
            .first()
            .filter(|_| only_v2)
            .map(|hierarchy| hierarchy.directory.as_path())
    }

    /// Returns the directory in the v1 hierarchy that has the controller `name`.
    pub(crate) fn controller(&self, name: &str) -> Option<&Path> {
        self.hierarchies
            .iter()
            .find(|hierarchy| hierarchy.controllers.iter().any(|c| c == name))
            .map(|hierarchy| hierarchy.directory.as_path())
    }

    fn existing_directories(&self) -> impl Iterator<Item = &Path> {
        self.hierarchies
            .iter()
            .map(|hierarchy| hierarchy.directory.as_path())
            .filter(|directory| directory.is_dir())
    }

    /// Returns the directories that hold limits: those of v1 controllers if the host has any, otherwise that of v2.
    fn limit_directories(&self) -> impl Iterator<Item = &Path> {
        let v1 = self
            .hierarchies
            .iter()
            .any(|hierarchy| !hierarchy.controllers.is_empty());
        let all = self
            .hierarchies
            .iter()
            .filter(move |hierarchy| v1 != hierarchy.controllers.is_empty());
        all.map(|hierarchy| hierarchy.directory.as_path())
    }

    /// Moves the calling process into the cgroup.
    pub(crate) fn join(&self) -> io::Result<()> {
        self.existing_directories()
            .try_for_each(|directory| fs::write(directory.join("cgroup.procs"), "0"))
    }

    /// Creates the directories that hold limits, with their parents. Retries, because another process that removes its
    /// own cgroup may remove a common parent at the same time.
    pub(crate) fn ensure(&self) -> io::Result<()> {
        for directory in self.limit_directories() {
            let mut result = Ok(());
            for _ in 0..limits::CGROUP_CREATE_TRIES {
                result = fs::create_dir_all(directory);
                if result.is_ok() {
                    break;
                }
            }
            result?;
        }
        Ok(())
    }

    /// Creates a child cgroup for one `exec`, so that all processes it starts can be found. With v1, one hierarchy is
    /// enough: the parent's limits apply to child groups in all others as well.
    pub(crate) fn create_child(&self, name: &str) -> io::Result<Cgroup> {
        if self.is_unavailable() {
            return Ok(Cgroup::default());
        }
        let tracked = self
            .hierarchies
            .iter()
            .filter(|hierarchy| hierarchy.directory.is_dir())
            .min_by_key(
                |hierarchy| match hierarchy.controllers.first().map(String::as_str) {
                    None => 0,
                    Some("pids") => 1,
                    Some("freezer") => 2,
                    Some(_) => 3,
                },
            );
        let tracked = tracked.ok_or_else(|| io::Error::other("the container has no cgroup"))?;
        let directory = tracked.directory.join(name);
        match fs::create_dir(&directory) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
        Ok(Cgroup {
            hierarchies: vec![Hierarchy {
                controllers: tracked.controllers.clone(),
                directory,
            }],
            container: None,
        })
    }

    /// Sends SIGKILL to every process in the cgroup and below. Does not wait for them to exit.
    pub(crate) fn kill(&self) -> io::Result<()> {
        kill_all(|| Ok(self.family().unwrap_or_default()))?;
        for directory in self.existing_directories() {
            // Linux 5.14 kills a v2 cgroup atomically, so that no process can escape by forking.
            match fs::write(directory.join("cgroup.kill"), "1") {
                Ok(()) => {}
                Err(_) => kill_all(|| tree::processes(directory))?,
            }
        }
        Ok(())
    }

    /// Kills all remaining processes and removes the directories. Missing directories are not an error.
    pub(crate) fn remove(&self) -> io::Result<()> {
        let deadline = Instant::now() + limits::CGROUP_EMPTY_TIMEOUT;
        loop {
            let busy = self
                .hierarchies
                .iter()
                .filter_map(|h| tree::remove(&h.directory).err())
                .next();
            let Some(error) = busy else { return Ok(()) };
            if Instant::now() >= deadline {
                return Err(error);
            }
            // A killed process leaves its cgroup only when the kernel has cleaned it up, and v1 does not report that.
            self.thaw()?;
            self.kill()?;
            std::thread::sleep(limits::CGROUP_RETRY);
        }
    }

    /// Removes the directories that are empty, without killing any process. Returns whether none remains.
    pub(crate) fn remove_if_empty(&self) -> bool {
        self.existing_directories()
            .filter(|directory| fs::remove_dir(directory).is_err())
            .count()
            == 0
    }

    pub(crate) fn freeze(&self, frozen: bool) -> io::Result<()> {
        if let Some(directory) = self.controller("freezer") {
            return write_if_exists(
                &directory.join("freezer.state"),
                if frozen { "FROZEN" } else { "THAWED" },
            );
        }
        match self.unified() {
            Some(directory) => write_if_exists(
                &directory.join("cgroup.freeze"),
                if frozen { "1" } else { "0" },
            ),
            None => Ok(()),
        }
    }

    /// Thaws the cgroup, and those that the container froze itself: with v1, a frozen process ignores SIGKILL.
    pub(crate) fn thaw(&self) -> io::Result<()> {
        match self.controller("freezer") {
            Some(directory) => tree::write_all(directory, c"freezer.state", "THAWED"),
            None => self.freeze(false),
        }
    }

    /// Returns whether [`Cgroup::freeze`] froze the processes, or is still freezing them.
    pub(crate) fn is_frozen(&self) -> bool {
        if let Some(directory) = self.controller("freezer") {
            let state = fs::read_to_string(directory.join("freezer.state")).unwrap_or_default();
            return matches!(state.trim(), "FROZEN" | "FREEZING");
        }
        let file = self
            .unified()
            .map(|directory| directory.join("cgroup.freeze"));
        file.is_some_and(|file| fs::read_to_string(file).is_ok_and(|text| text.trim() == "1"))
    }

    /// Returns the pids of all processes in the cgroup and below, sorted.
    pub(crate) fn processes(&self) -> io::Result<Vec<u32>> {
        // Every hierarchy lists the same processes.
        let directory = self.existing_directories().next();
        let mut pids: Vec<u32> = directory
            .map_or_else(|| Ok(self.family().unwrap_or_default()), tree::processes)?
            .into_iter()
            .filter_map(|pid| u32::try_from(pid.as_raw_nonzero().get()).ok())
            .collect();
        pids.sort_unstable();
        Ok(pids)
    }

    /// Makes allocations beyond the memory limit wait instead of getting a process killed (v1 only; see "OOM Control"
    /// in the kernel's cgroup-v1/memory.rst).
    pub(crate) fn disable_oom_killer(&self) -> io::Result<()> {
        match self.controller("memory") {
            Some(directory) => fs::write(directory.join("memory.oom_control"), "1"),
            None => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    /// Returns how many processes the kernel killed because of the memory limit.
    pub(crate) fn oom_kills(&self) -> u64 {
        let file = match (self.controller("memory"), self.unified()) {
            (Some(directory), _) => directory.join("memory.oom_control"),
            (None, Some(directory)) => directory.join("memory.events"),
            (None, None) => return 0,
        };
        counters::keyed(&fs::read_to_string(file).unwrap_or_default(), "oom_kill").unwrap_or(0)
    }
}

fn write_if_exists(path: &Path, text: &str) -> io::Result<()> {
    match fs::write(path, text) {
        // The second means that it was removed while it was open.
        Err(error) if matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ENODEV)) => Ok(()),
        other => other,
    }
}

/// Finds the cgroup hierarchies among mounts.
fn hierarchies(mounts: impl Iterator<Item = MountInfo>, path: &str) -> Vec<Hierarchy> {
    let option = |(name, value)| match value {
        Some(value) => format!("{name}={value}"),
        None => name,
    };
    let mut found: Vec<Hierarchy> = Vec::new();
    for mount in mounts {
        let mut controllers: Vec<String> = match mount.fs_type.as_str() {
            "cgroup2" => Vec::new(),
            // The options also contain mount flags, which do not match any controller.
            "cgroup" => mount.super_options.into_iter().map(option).collect(),
            _ => continue,
        };
        controllers.sort();
        let directory = PathBuf::from(format!("{}{path}", mount.mount_point.display()));
        if found.iter().all(|h| h.controllers != controllers) {
            found.push(Hierarchy {
                controllers,
                directory,
            });
        }
    }
    found
}

/// Kills the processes of a list, where `cgroup.kill` is missing. Processes may fork meanwhile, and freezing them
/// first does not work because frozen processes do not die. So this repeats until it finds no new process.
pub(crate) fn kill_all(list: impl Fn() -> io::Result<Vec<Pid>>) -> io::Result<()> {
    signal_all(Signal::KILL, list)
}

fn signal_all(signal: Signal, list: impl Fn() -> io::Result<Vec<Pid>>) -> io::Result<()> {
    let mut killed: Vec<Pid> = Vec::new();
    loop {
        let new: Vec<Pid> = list()?
            .into_iter()
            .filter(|pid| !killed.contains(pid))
            .collect();
        if new.is_empty() {
            return Ok(());
        }
        for pid in &new {
            let _ = kill_process(*pid, signal);
        }
        killed.extend(new);
    }
}

fn directories_in(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?.flatten(),
    };
    let groups = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    Ok(groups.map(|entry| entry.path()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hierarchies_are_found_on_v1_v2_and_hybrid_hosts() {
        let check = |mountinfo: &str, expect: &[(&[&str], &str)]| {
            let got = hierarchies(mountinfo.lines().filter_map(mounts::parse), "/orc/e/c");
            let got: Vec<_> = got
                .iter()
                .map(|h| (h.controllers.clone(), h.directory.to_str().unwrap()))
                .collect();
            let own = |names: &[&str]| names.iter().map(|n| (*n).to_owned()).collect::<Vec<_>>();
            assert_eq!(
                got,
                expect.iter().map(|(c, f)| (own(c), *f)).collect::<Vec<_>>()
            );
        };
        check(
            "25 1 0:22 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw",
            &[(&[], "/sys/fs/cgroup/orc/e/c")],
        );
        check(
            "30 25 0:26 / /sys/fs/cgroup/cpu rw shared:9 - cgroup cgroup rw,cpu,cpuacct\n\
             31 25 0:27 / /sys/fs/cgroup/systemd rw - cgroup cgroup rw,xattr,name=systemd\n\
             33 25 0:28 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw\n\
             34 25 0:28 / /elsewhere rw - cgroup2 cgroup2 rw\n\
             40 25 0:40 / /tmp rw - tmpfs tmpfs rw",
            &[
                (&["cpu", "cpuacct", "rw"], "/sys/fs/cgroup/cpu/orc/e/c"),
                (
                    &["name=systemd", "rw", "xattr"],
                    "/sys/fs/cgroup/systemd/orc/e/c",
                ),
                (&[], "/sys/fs/cgroup/unified/orc/e/c"),
            ],
        );
    }
}
