//! Identifies processes reliably, even if the kernel reuses their pid, and reads their status.

use std::fs;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;

pub(crate) use images::now_ms;
use rustix::process::{Pid, PidfdFlags, pidfd_open};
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
        let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
        let start_ticks = start_ticks(&stat)
            .ok_or_else(|| io::Error::other("unexpected text in /proc/<pid>/stat"))?;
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
        let file = |name: &str| fs::read_to_string(format!("/proc/{pid}/{name}"));
        let stat = file("stat").ok()?;
        let (name, rest) = stat.rsplit_once(')')?;
        let fields: Vec<&str> = rest.split_ascii_whitespace().collect();
        // Field 3 of the manual has index 0 here.
        let number = |index: usize| {
            fields
                .get(index)
                .and_then(|field| field.parse::<u64>().ok())
                .unwrap_or(0)
        };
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
        let name = name.split_once('(').map_or(name, |(_, name)| name);
        let uid = fs::metadata(format!("/proc/{pid}")).ok()?.uid();
        Some(ProcessStatus {
            pid,
            parent: u32::try_from(number(1)).ok()?,
            uid: host_ops::id_range::IdRange::containing(uid).map_or(uid, |ids| ids.inside(uid)),
            terminal: terminal(number(4)),
            started_at_ms: booted * 1000 + number(19) * 1000 / ticks,
            cpu_ms: (number(11) + number(12)) * 1000 / ticks,
            command: if words.is_empty() {
                format!("[{name}]")
            } else {
                words.join(" ")
            },
        })
    }
}

/// Returns the name of a terminal by its device number, for the types that containers can have.
fn terminal(device: u64) -> Option<String> {
    let (major, minor) = (
        (device >> 8) & 0xfff,
        (device & 0xff) | ((device >> 12) & 0xfff00),
    );
    match major {
        136..=143 => Some(format!("pts/{}", (major - 136) * 256 + minor)),
        4 => Some(format!("tty{minor}")),
        _ => None,
    }
}

/// Parses field 22 of proc_pid_stat(5). Counts from the end of field 2, because that name may contain spaces.
fn start_ticks(stat: &str) -> Option<u64> {
    let (_, rest) = stat.rsplit_once(')')?;
    rest.split_ascii_whitespace().nth(19)?.parse().ok()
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
        assert_eq!(terminal(0x8803).as_deref(), Some("pts/3"));
        assert_eq!(terminal(0), None);
    }

    #[test]
    fn process_names_with_spaces_do_not_shift_fields() {
        let stat = "7 (a) b (c) S 1 7 7 0 -1 4194560 1 0 0 0 0 0 0 0 20 0 1 0 424242 0 0";
        assert_eq!(start_ticks(stat), Some(424_242));
    }
}
