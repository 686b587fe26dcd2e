//! The init program: process 1 of containers with `init: true`. It forwards signals, reaps orphans, and exits with the
//! code of its only child. It has the same restrictions as the container's program.

use std::ffi::OsString;
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::process::Command;

use nix::errno::Errno;
use nix::sys::signal::{SigSet, SigmaskHow, Signal, kill, sigprocmask};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;

/// Runs the init program and returns its exit code. `args` are those after `init`: `--` and the command. Must be
/// called at the beginning of `main`.
pub fn init_main(args: Vec<OsString>) -> i32 {
    let mut command = args.into_iter().skip_while(|arg| arg == "--");
    let Some(program) = command.next() else {
        return 127;
    };
    // Blocks signals before the child exists, so that none is lost.
    let all = SigSet::all();
    if sigprocmask(SigmaskHow::SIG_SETMASK, Some(&all), None).is_err() {
        return 126;
    }
    match spawn(&program, command) {
        Ok(child) => serve(child, &all),
        Err(error) => {
            let failure = crate::confine::spawn_failure(&program.to_string_lossy(), error);
            // The container has started already, so only its log can carry the reason.
            let _ = writeln!(std::io::stderr(), "init: {}", failure.reason);
            failure.code.unwrap_or(126)
        }
    }
}

/// Starts the command in its own process group, which also becomes the terminal's foreground group, like a shell's job.
#[allow(unsafe_code)]
fn spawn(program: &OsString, args: impl Iterator<Item = OsString>) -> std::io::Result<Pid> {
    let mut command = Command::new(program);
    command.args(args);
    // SAFETY: runs between fork and exec in a process with one thread, and only makes system calls.
    unsafe {
        command.pre_exec(|| {
            nix::unistd::setpgid(Pid::from_raw(0), Pid::from_raw(0))?;
            let stdin = std::io::stdin();
            // SIGTTOU is blocked, so taking over the terminal does not stop the process.
            let _ = nix::unistd::tcsetpgrp(&stdin, nix::unistd::getpid());
            sigprocmask(SigmaskHow::SIG_SETMASK, Some(&SigSet::empty()), None)?;
            Ok(())
        });
    }
    let child = command.spawn()?;
    i32::try_from(child.id())
        .map(Pid::from_raw)
        .map_err(std::io::Error::other)
}

fn serve(child: Pid, all: &SigSet) -> i32 {
    loop {
        match all.wait() {
            Ok(Signal::SIGCHLD) => {
                if let Some(code) = reap(child) {
                    return code;
                }
            }
            Ok(signal) => drop(kill(Pid::from_raw(-child.as_raw()), signal)),
            Err(_) => {}
        }
    }
}

/// Reaps all processes that have exited. Returns the exit code of `child` if it is one of them.
fn reap(child: Pid) -> Option<i32> {
    loop {
        match waitpid(None, Some(WaitPidFlag::WNOHANG)) {
            Ok(WaitStatus::Exited(pid, code)) if pid == child => return Some(code),
            Ok(WaitStatus::Signaled(pid, signal, _)) if pid == child => {
                return Some(128 + signal as i32);
            }
            Ok(WaitStatus::StillAlive) | Err(Errno::ECHILD) => return None,
            _ => {}
        }
    }
}
