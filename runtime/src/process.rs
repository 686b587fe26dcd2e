//! Identifies processes reliably, even if the kernel reuses their pid, and reads their status.

use std::fs;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;

pub(crate) use images::now_ms;
use procfs::FromRead;
use procfs::process::Stat;
use rustix::fs::{Mode, OFlags};
use rustix::process::{Pid, PidfdFlags, WaitOptions, pidfd_open, wait};
use serde::{Deserialize, Serialize};

use crate::status::ProcessStatus;

/// A pid together with the process's start time, in clock ticks since boot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ProcessId {
    pub(crate) pid: u32,
    pub(crate) start_ticks: u64,
}

impl ProcessId {
    pub(crate) fn of(pid: u32) -> io::Result<ProcessId> {
        let start_ticks = stat(pid)?.starttime;
        Ok(ProcessId { pid, start_ticks })
    }

    /// Opens a pidfd, which becomes readable when the process exits. Returns `None` if it has exited.
    pub(crate) fn open(self) -> Option<OwnedFd> {
        let pid = Pid::from_raw(i32::try_from(self.pid).ok()?)?;
        let handle = pidfd_open(pid, PidfdFlags::NONBLOCK).ok()?;
        // Checked after opening: if the identity is still the same, the pidfd belongs to that process.
        (ProcessId::of(self.pid).ok()? == self).then_some(handle)
    }
}

/// How a child process has ended.
pub(crate) struct ChildExit {
    pub(crate) pid: u32,
    /// The exit code, or 128 plus the signal, as in a shell.
    pub(crate) code: i32,
    pub(crate) signal: Option<i32>,
}

/// Reaps one child that has exited, if there is one. nix's `waitpid` would lose a child that a real-time signal has killed.
pub(crate) fn reap_child() -> Option<ChildExit> {
    loop {
        let (pid, status) = wait(WaitOptions::NOHANG).ok()??;
        let pid = pid.as_raw_nonzero().get().unsigned_abs();
        let signal = status.terminating_signal();
        // A traced child also reports that it has stopped.
        if let Some(code) = status.exit_status().or(signal.map(|signal| 128 + signal)) {
            return Some(ChildExit { pid, code, signal });
        }
    }
}

/// Opens the root directory as a process sees it, for example to read the `/etc/passwd` of a container.
pub(crate) fn open_root(pid: u32) -> io::Result<OwnedFd> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let path = format!("/proc/{pid}/root");
    Ok(rustix::fs::open(path, flags, Mode::empty())?)
}

/// Reads proc_pid_stat(5). The error of a missing process keeps its number.
pub(crate) fn stat(pid: u32) -> io::Result<Stat> {
    let line = fs::read(format!("/proc/{pid}/stat"))?;
    Stat::from_read(&line[..]).map_err(io::Error::other)
}

/// Returns how many processes and threads the kernel can have.
pub(crate) fn host_process_limit() -> Option<i64> {
    let read = |name: &str| {
        let text = fs::read_to_string(format!("/proc/sys/kernel/{name}")).ok()?;
        text.trim().parse::<i64>().ok()
    };
    ["pid_max", "threads-max"]
        .into_iter()
        .filter_map(read)
        .min()
}

/// Returns whether the kernel has at least the version with these numbers.
pub(crate) fn is_kernel_at_least(version: impl IntoIterator<Item = u32>) -> bool {
    let host = rustix::system::uname();
    let release = host.release().to_string_lossy();
    let numbers = release.split(|letter: char| !letter.is_ascii_digit());
    numbers
        .map_while(|number| number.parse::<u32>().ok())
        .ge(version)
}

impl ProcessStatus {
    /// Reads a process's status from `/proc`; see proc_pid_stat(5). Returns `None` if the process does not exist.
    pub(crate) fn of(pid: u32) -> Option<ProcessStatus> {
        let stat = stat(pid).ok()?;
        let ticks = rustix::param::clock_ticks_per_second().max(1);
        let booted: u64 = fs::read_to_string("/proc/stat")
            .ok()?
            .lines()
            .find_map(|line| line.strip_prefix("btime ")?.trim().parse().ok())?;
        let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let words: Vec<_> = line
            .split(|byte| *byte == 0)
            .filter(|word| !word.is_empty())
            .map(String::from_utf8_lossy)
            .collect();
        let uid = fs::metadata(format!("/proc/{pid}")).ok()?.uid();
        Some(ProcessStatus {
            pid,
            parent: u32::try_from(stat.ppid).ok()?,
            uid: host_ops::id_range::IdRange::containing(uid).map_or(uid, |ids| ids.inside(uid)),
            terminal: terminal(stat.tty_nr()),
            started_at_ms: booted * 1000 + stat.starttime * 1000 / ticks,
            cpu_ms: (stat.utime + stat.stime) * 1000 / ticks,
            command: if words.is_empty() {
                format!("[{}]", stat.comm)
            } else {
                words.join(" ")
            },
        })
    }
}

/// Returns the name of a terminal by its device number, for the types that containers can have.
fn terminal((major, minor): (i32, i32)) -> Option<String> {
    match major {
        136..=143 => Some(format!("pts/{}", (major - 136) * 256 + minor)),
        4 => Some(format!("tty{minor}")),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processes_are_identified_by_pid_and_start_time() {
        let me = ProcessId::of(std::process::id()).unwrap();
        assert!(me.open().is_some());
        assert!(
            ProcessId {
                start_ticks: me.start_ticks + 1,
                ..me
            }
            .open()
            .is_none(),
            "a recycled pid"
        );
    }

    #[test]
    fn the_status_of_a_process_is_read_from_proc() {
        let me = ProcessStatus::of(std::process::id()).unwrap();
        assert_eq!(me.parent, std::os::unix::process::parent_id());
        assert_eq!(me.uid, rustix::process::getuid().as_raw());
        assert!(!me.command.is_empty() && me.started_at_ms <= now_ms());
        assert!(ProcessStatus::of(u32::MAX).is_none());
        assert_eq!(terminal((136, 3)).as_deref(), Some("pts/3"));
        assert_eq!(terminal((0, 0)), None);
    }
}
