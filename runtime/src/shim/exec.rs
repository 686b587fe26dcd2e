//! Starts another process in a running container, with all its namespaces (user included), its cgroup and its
//! restrictions. libcontainer's `exec` omits the user namespace, seccomp and limits.
#![allow(unsafe_code)] // fork and clone: the shim has one thread, so the child may do anything.

use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};

use rustix::process::{Pid, PidfdFlags, pidfd_open};
use rustix::thread::{LinkNameSpaceType, ThreadNameSpaceType, move_into_thread_name_spaces};

use crate::bundle::Failure;
use crate::cgroup::Cgroup;
use crate::confine::{
    Process, enter_user_namespace, execute, limit_processes, restrict, set_limits,
};

/// A process that has been started, but may not have entered the container yet.
pub(super) struct Spawned {
    /// The pid of the helper, which enters the container, clones itself and exits.
    pub(super) helper: u32,
    /// The pipe with the text for [`parse_report`]. It ends when the command runs or has failed.
    pub(super) report: OwnedFd,
}

/// Standard input, output and error of the new process.
pub(super) type Stdio = [OwnedFd; 3];

/// Starts `process` in the container whose main process is `init`. With `terminal`, standard input becomes its
/// controlling terminal.
///
/// A helper joins the cgroups and namespaces, restricts itself, and then clones a sibling, which is a child of the
/// shim. Only children enter a pid namespace, so the container only sees that sibling. It never has more capabilities
/// or descriptors than the command itself, so tracing it gives a container no further power.
pub(super) fn spawn(
    init: u32,
    cgroups: &[&Cgroup],
    (main, process): (&Process, &Process),
    stdio: &Stdio,
    terminal: bool,
) -> io::Result<Spawned> {
    let (report, write) = io::pipe()?;
    let pid = i32::try_from(init)
        .ok()
        .and_then(Pid::from_raw)
        .ok_or(io::ErrorKind::InvalidInput)?;
    let handle = pidfd_open(pid, PidfdFlags::empty())?;
    let mut namespaces = namespaces_to_enter(init)?;
    if main.own_ids.is_some() || main.users.is_some() {
        // The command enters its user namespace afterwards.
        namespaces.remove(ThreadNameSpaceType::USER);
    }
    // SAFETY: this process has one thread, so no lock of the C library is held in the child.
    match unsafe { libc::fork() } {
        -1 => Err(io::Error::last_os_error()),
        0 => {
            let write = OwnedFd::from(write);
            let ready = set_stdio(stdio)
                .and_then(|()| enter(&handle, namespaces, cgroups, process))
                .and_then(|()| {
                    close_all_except(&write);
                    restrict(process)
                })
                .and_then(|()| clone_sibling(&write));
            // Only the sibling continues here, unless there was a failure.
            let ready = ready
                .and_then(|()| start_session(terminal))
                .and_then(|()| limit_processes(process));
            write_report(
                &write,
                &ready.map_or_else(|failure| failure, |()| execute(process)),
            );
            exit(1)
        }
        helper => Ok(Spawned {
            helper: helper.cast_unsigned(),
            report: report.into(),
        }),
    }
}

/// Returns the namespaces that differ from those of this process, because entering the current user namespace fails.
fn namespaces_to_enter(init: u32) -> io::Result<ThreadNameSpaceType> {
    let all = [
        ("user", LinkNameSpaceType::User),
        ("mnt", LinkNameSpaceType::Mount),
        ("pid", LinkNameSpaceType::ProcessID),
        ("net", LinkNameSpaceType::Network),
        ("ipc", LinkNameSpaceType::InterProcessCommunication),
        ("uts", LinkNameSpaceType::HostNameAndNISDomainName),
        ("cgroup", LinkNameSpaceType::ControlGroup),
        ("time", LinkNameSpaceType::Time),
    ];
    let mut enter = ThreadNameSpaceType::empty();
    for (name, kind) in all {
        let of = |process: &str| std::fs::read_link(format!("/proc/{process}/ns/{name}"));
        match (of("self"), of(&init.to_string())) {
            (Ok(current), Ok(target)) if current != target => {
                enter |= ThreadNameSpaceType::from_bits_retain(kind as u32);
            }
            // The kernel does not support this namespace.
            (Err(error), _) if error.kind() == io::ErrorKind::NotFound => {}
            (Err(error), _) | (_, Err(error)) => return Err(error),
            _ => {}
        }
    }
    Ok(enter)
}

fn set_stdio(stdio: &Stdio) -> Result<(), Failure> {
    let [stdin, stdout, stderr] = stdio;
    rustix::stdio::dup2_stdin(stdin)
        .and_then(|()| rustix::stdio::dup2_stdout(stdout))
        .and_then(|()| rustix::stdio::dup2_stderr(stderr))
        .map_err(|error| Failure::new(format!("cannot set up the streams of the command: {error}")))
}

fn enter(
    init: &OwnedFd,
    namespaces: ThreadNameSpaceType,
    cgroups: &[&Cgroup],
    process: &Process,
) -> Result<(), Failure> {
    // The cgroup comes first, because its files are only visible outside of the container.
    for group in cgroups {
        group.join().map_err(|error| {
            Failure::new(format!("cannot join the container's cgroup: {error}"))
        })?;
    }
    set_limits(process)?;
    move_into_thread_name_spaces(init.as_fd(), namespaces).map_err(|error| {
        Failure::new(format!("cannot enter the container's namespaces: {error}"))
    })?;
    enter_user_namespace(process)
}

/// Clones this process, and exits in the original one.
fn clone_sibling(report: &OwnedFd) -> Result<(), Failure> {
    let flags = libc::CLONE_PARENT | libc::SIGCHLD;
    // SAFETY: works like fork, without shared memory or a new stack, in a process with one thread.
    let pid = unsafe { libc::syscall(libc::SYS_clone, flags, 0, 0, 0, 0) };
    match pid {
        -1 => Err(Failure::new(format!(
            "cannot create a process: {}",
            io::Error::last_os_error()
        ))),
        0 => Ok(()),
        pid => {
            let _ = rustix::io::write(report, format!("{pid}\n").as_bytes());
            exit(0)
        }
    }
}

/// Closes every descriptor except the standard streams and `report`, which closes when the command is executed. The
/// owners of the descriptors must not be used or dropped afterwards. This process exits without doing either.
fn close_all_except(report: &OwnedFd) {
    let kept = report.as_raw_fd().cast_unsigned();
    for (first, last) in [(3, kept.saturating_sub(1)), (kept + 1, u32::MAX)] {
        if first <= last {
            // SAFETY: the owners of the descriptors are not used afterwards; see above.
            unsafe { libc::syscall(libc::SYS_close_range, first, last, 0) };
        }
    }
}

fn start_session(terminal: bool) -> Result<(), Failure> {
    let started = rustix::process::setsid().and_then(|_| match terminal {
        true => rustix::process::ioctl_tiocsctty(rustix::stdio::stdin()),
        false => Ok(()),
    });
    started
        .map_err(|error| Failure::new(format!("cannot start a session for the command: {error}")))
}

fn write_report(report: &OwnedFd, failure: &Failure) {
    let mut line = serde_json::to_vec(failure).unwrap_or_default();
    line.push(b'\n');
    let _ = rustix::io::write(report, &line);
}

/// Parses the part of a report that has been read so far. Returns the new process's pid, which the helper writes, and
/// the reason why the command does not run, which the new process writes. Each is one line, in any order.
pub(super) fn parse_report(report: &[u8]) -> (Option<u32>, Option<Failure>) {
    let (mut pid, mut failure) = (None, None);
    for line in report
        .split_inclusive(|byte| *byte == b'\n')
        .filter(|line| line.ends_with(b"\n"))
    {
        match serde_json::from_slice(line) {
            Ok(number) => pid = Some(number),
            Err(_) => {
                let invalid = |_| Failure::new("the command's process sent an invalid report");
                failure = Some(serde_json::from_slice(line).unwrap_or_else(invalid));
            }
        }
    }
    (pid, failure)
}

/// Exits without running the parent's exit handlers.
fn exit(code: i32) -> ! {
    // SAFETY: ends the process immediately.
    unsafe { libc::_exit(code) }
}

/// Makes the command's user the owner of its pipes. Terminals belong to the container's own device filesystem, and
/// get their owner in the last step.
pub(super) fn chown_stdio(stdio: &Stdio, process: &Process) {
    use rustix::fs::{FileType, Gid, Uid, fchown, fstat};
    for stream in stdio {
        let is_pipe =
            fstat(stream).is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode) == FileType::Fifo);
        if is_pipe {
            let (uid, gid) = process.owner();
            let _ = fchown(stream, Some(Uid::from_raw(uid)), Some(Gid::from_raw(gid)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_are_parsed_in_any_order() {
        let (read, write) = io::pipe().unwrap();
        let (write, failure) = (OwnedFd::from(write), Failure::command(127, "no\nsuch"));
        write_report(&write, &failure);
        drop(write);
        let line = io::read_to_string(read).unwrap();
        let check = |report: &str, pid: Option<u32>, failure: Option<&Failure>| {
            assert_eq!(
                parse_report(report.as_bytes()),
                (pid, failure.cloned()),
                "{report}"
            );
        };
        check("", None, None);
        check("41", None, None);
        check("41\n", Some(41), None);
        check(&line, None, Some(&failure));
        check(&format!("{line}41\n"), Some(41), Some(&failure));
        check(&format!("41\n{line}"), Some(41), Some(&failure));
        let invalid = Failure::new("the command's process sent an invalid report");
        check("41\nwhat\n", Some(41), Some(&invalid));
    }
}
