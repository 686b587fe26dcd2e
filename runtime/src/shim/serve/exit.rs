//! Handles the exit of a container: reaps processes, saves the last output, records the exit and cleans up.

use std::time::{Duration, Instant};

use super::Running;
use crate::container_dirs;
use crate::process::{ChildExit, now_ms, reap_child};
use crate::shim::remove_run_files;
use crate::status::{Exit, Stream};
use crate::{lease, limits};

/// The exit of the main process.
pub(super) struct MainProcessExit {
    code: i32,
    signal: Option<i32>,
    at_ms: u64,
    /// When to stop waiting for output, in case another process keeps the pipes open.
    deadline: Instant,
}

impl Running {
    /// Reaps every child that has exited: the main process, commands, and orphans that this process has inherited.
    pub(super) fn reap(&mut self) {
        while let Some(ChildExit { pid, code, signal }) = reap_child() {
            if pid == self.started.pid {
                let deadline = Instant::now() + limits::DRAIN_GRACE;
                self.main_exit = Some(MainProcessExit {
                    code,
                    signal,
                    at_ms: now_ms(),
                    deadline,
                });
            } else if !self.handle_exec_exit(pid, code) {
                self.early_exits.push((pid, code));
                self.match_early_exits();
            }
        }
    }

    pub(super) fn is_over(&self) -> bool {
        self.main_exit.as_ref().is_some_and(|exited| {
            let silent = self.stdout.is_none() && self.stderr.is_none();
            (silent && self.execs.is_empty()) || Instant::now() >= exited.deadline
        })
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let drained = self.main_exit.as_ref().map(|exited| exited.deadline);
        let thaw = self.frozen.map(|(_, until)| until);
        let signal = self.early_signal.map(|(_, at)| at);
        [
            drained,
            thaw,
            signal,
            self.log_check,
            self.lease_check,
            self.next_exec_deadline(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    pub(super) fn enforce_deadlines(&mut self) {
        self.enforce_exec_deadlines(Instant::now());
        self.thaw_if(|(_, until)| until <= Instant::now());
        self.repeat_early_signal();
        if self.log_check.is_some_and(|at| at <= Instant::now()) {
            self.log.remove_surplus();
            self.await_log();
        }
        if self
            .lease_check
            .take_if(|at| *at <= Instant::now())
            .is_some()
            && self.main_exit.is_none()
        {
            self.enforce_lease();
            self.lease_check = Some(Instant::now() + Duration::from_millis(limits::LEASE_CHECK_MS));
        }
    }

    /// Stops the container if its lease is about to end. A late renewal cannot take the signal back.
    fn enforce_lease(&mut self) {
        if self.lease_kill_ms.is_none()
            && let Some(leased) = self.bundle.config.leased
            && let Some((0, kill_ms)) = lease::time_left(&self.bundle)
        {
            self.lease_kill_ms = Some(lease::uptime_ms() + kill_ms);
            // Once the replacement may be running, nothing more may be written: neither a last checkpoint nor a buffer.
            let flush_ms = match kill_ms {
                0 => 0,
                _ => kill_ms + limits::LEASE_KILL_MS,
            };
            self.fence
                .end_at(Instant::now() + Duration::from_millis(flush_ms));
            if kill_ms > 0 {
                // SIGKILL follows in any case.
                let _ = self.signal(leased.stop_signal);
            }
        }
        if self
            .lease_kill_ms
            .is_some_and(|at| at <= lease::uptime_ms())
        {
            if let Err(error) = self.cgroup.kill() {
                tracing::error!("cannot kill the container at the end of its lease: {error}");
            }
            self.fence.close();
        }
    }

    /// Records the exit, and then removes everything else. The record comes first, so that a power failure cannot
    /// lose it.
    pub(super) fn finish(mut self) -> i32 {
        while self.take_output(Stream::Stdout) || self.take_output(Stream::Stderr) {}
        if let Err(error) = self.log.finish() {
            tracing::error!("output was lost: {error}");
        }
        // Ignores errors, because a client that has disconnected needs no output.
        self.attached
            .retain_mut(|attachment| attachment.leave_unread_output().is_ok());
        let Some(exited) = self.main_exit.take() else {
            return 1;
        };
        self.fence.close();
        let exit = Exit {
            code: exited.code,
            signal: exited.signal,
            oom: self.cgroup.oom_kills() > 0,
            error: self.lease_kill_ms.map(|_| lease::LEASE_ENDED.to_owned()),
            started_at_ms: self.started.started_at_ms,
            finished_at_ms: exited.at_ms,
        };
        let directories = self.bundle.directories();
        let recorded = container_dirs::write_json(&directories.exit(), &exit, true);
        if let Err(error) = &recorded {
            tracing::error!(
                "cannot record the exit of the container: {}",
                crate::error::chain(error)
            );
        }
        if let Err(error) = self.cgroup.kill().and_then(|()| self.cgroup.remove()) {
            tracing::error!("cannot remove the cgroup {}: {error}", self.bundle.cgroup);
        }
        // If the engine wants to keep the root file system mounted, it has this lock until it has cloned the mount.
        let _ = std::fs::File::open(&directories.run).and_then(|lock| lock.lock_shared());
        remove_run_files(&directories);
        i32::from(recorded.is_err())
    }
}
