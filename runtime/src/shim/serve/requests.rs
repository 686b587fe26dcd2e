//! Handles requests from the control socket.

use std::fs::File;
use std::io::Read;
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use super::Running;
use crate::bundle::Failure;
use crate::cgroup::{self, Cgroup};
use crate::config::{ExecConfig, TtySize};
use crate::init::send_signal;
use crate::limits;
use crate::process::open_root;
use crate::protocol::{Reply, Request};
use crate::shim::attach::Attachment;
use crate::shim::{api_socket, exec, process_config};

/// A command in the container that has not exited.
pub(super) struct Exec {
    pub(super) id: u64,
    /// The connection that gets the replies.
    connection: u64,
    /// Whether the command continues if the client disconnects.
    detached: bool,
    /// The pipe for the report. `None` after its end.
    pub(super) report: Option<OwnedFd>,
    text: Vec<u8>,
    /// The helper's pid. `None` after it was reaped, because the pid may then be reused.
    helper: Option<u32>,
    /// The command's pid. `None` until the helper has reported it.
    pid: Option<u32>,
    cgroup: Cgroup,
    deadline: Option<Instant>,
}

impl Running {
    pub(super) fn request(&mut self, connection: u64, request: Request, fds: Vec<OwnedFd>) {
        let done = match request {
            Request::Signal { signal } => {
                self.signal(signal).map(|()| self.note_early_signal(signal))
            }
            Request::Resize(size) => self.resize(size),
            Request::Freeze { ms } => self.freeze(connection, ms),
            Request::ApiSocket => api_socket::send(self.api_socket.as_ref(), fds)
                .map_err(|error| Failure::new(format!("cannot pass on its socket: {error}"))),
            Request::Attach {
                stdin,
                lossless,
                size,
                keeps_stdin,
            } => self.attach(connection, fds, (stdin, keeps_stdin), lossless, size),
            Request::Exec(config) => match self.exec(connection, &config, fds) {
                // The reply follows when the command runs or has failed.
                Ok(()) => return,
                Err(failure) => Err(failure),
            },
        };
        self.reply(
            connection,
            &match done {
                Ok(()) => Reply::Done,
                Err(Failure { code, reason, .. }) => Reply::Failed { reason, code },
            },
        );
    }

    pub(super) fn reply(&self, connection: u64, reply: &Reply) {
        if let Some(connection) = self.connections.get(&connection) {
            connection.reply(reply);
        }
    }

    /// Sends a signal to the main process. Its pid cannot have been reused, because it is a child of this process.
    pub(super) fn signal(&self, signal: i32) -> Result<(), Failure> {
        if self.main_exit.is_some() {
            return Err(Failure::new("its main process has exited"));
        }
        send_signal(self.started.pid, signal)
            .map_err(|error| Failure::new(format!("cannot send signal {signal}: {error}")))
    }

    fn resize(&self, size: TtySize) -> Result<(), Failure> {
        match self.stdout.as_ref().filter(|_| self.terminal) {
            Some(terminal) => crate::session::set_size(terminal, size).map_err(|error| {
                Failure::new(format!("cannot change the size of its terminal: {error}"))
            }),
            None => Err(Failure::new("it has no terminal")),
        }
    }

    fn attach(
        &mut self,
        connection: u64,
        fds: Vec<OwnedFd>,
        (stdin, keeps_stdin): (bool, bool),
        lossless: bool,
        size: Option<TtySize>,
    ) -> Result<(), Failure> {
        if stdin && self.stdin.is_none() && !self.terminal {
            return Err(Failure::new("its standard input is not open"));
        }
        let mut attachment = Attachment::new(connection, fds, stdin, lossless)
            .map_err(|error| Failure::new(format!("cannot attach: {error}")))?;
        attachment.keeps_stdin = keeps_stdin;
        self.attached.push(attachment);
        if let Some(size) = size {
            // Fails without a terminal, which is not an error here.
            let _ = self.resize(size);
        }
        Ok(())
    }

    fn exec(
        &mut self,
        connection: u64,
        config: &ExecConfig,
        fds: Vec<OwnedFd>,
    ) -> Result<(), Failure> {
        if self.main_exit.is_some() {
            return Err(Failure::new("its main process has exited"));
        }
        if self.execs.len() >= limits::EXECS {
            return Err(Failure::new(format!(
                "it already runs {} commands",
                limits::EXECS
            )));
        }
        let stdio: exec::Stdio = fds
            .try_into()
            .map_err(|_| Failure::new("exec needs three descriptors"))?;
        let init = self.started.pid;
        let failed = |what: &str, error: std::io::Error| Failure::new(format!("{what}: {error}"));
        let root = open_root(init).map_err(|e| failed("cannot open its root directory", e))?;
        let process = process_config::exec_process(&self.bundle, &self.process, config, &root)?;
        drop(root);
        exec::chown_stdio(&stdio, &process);
        self.counter += 1;
        let id = self.counter;
        let cgroup = self
            .cgroup
            .create_child(&format!("exec-{id}"))
            .map_err(|e| failed("cannot create a cgroup for the command", e))?;
        let cgroups = [&self.cgroup, &cgroup];
        let spawned = exec::spawn(
            init,
            &cgroups,
            (&self.process, &process),
            &stdio,
            config.tty.is_some(),
        );
        let spawned = spawned.map_err(|error| {
            cgroup.remove_if_empty();
            failed("cannot start a process in the container", error)
        })?;
        let deadline = config
            .timeout_ms
            .map(|ms| Instant::now() + Duration::from_millis(ms));
        let (report, helper) = (Some(spawned.report), Some(spawned.helper));
        self.execs.push(Exec {
            id,
            connection,
            detached: config.detached,
            report,
            text: Vec::new(),
            helper,
            pid: None,
            cgroup,
            deadline,
        });
        Ok(())
    }

    /// Continues reading an exec's report. At its end, the command runs or has failed.
    pub(super) fn read_report(&mut self, id: u64) {
        let Some(exec) = self.execs.iter_mut().find(|exec| exec.id == id) else {
            return;
        };
        let Some(report) = exec.report.take() else {
            return;
        };
        let mut report = File::from(report);
        let mut chunk = [0; 4096];
        match report.read(&mut chunk) {
            Ok(count) if count > 0 && exec.text.len() < limits::MESSAGE_BYTES => {
                exec.text.extend_from_slice(&chunk[..count]);
                exec.report = Some(report.into());
                exec.update_pid();
            }
            _ => {
                let (reply, failed) = exec.outcome();
                let connection = exec.connection;
                self.reply(connection, &reply);
                if failed {
                    self.remove_exec(id, None);
                }
            }
        }
        self.match_early_exits();
    }

    /// Handles the exit of a child. Returns false if it does not belong to an exec.
    pub(super) fn handle_exec_exit(&mut self, pid: u32, code: i32) -> bool {
        if let Some(exec) = self.execs.iter_mut().find(|exec| exec.helper == Some(pid)) {
            exec.helper = None;
            return true;
        }
        let Some(exec) = self.execs.iter().find(|exec| exec.pid == Some(pid)) else {
            return false;
        };
        // The command may exit before its report was read. The report must be handled first.
        let (id, unread) = (exec.id, exec.report.is_some());
        if unread {
            self.early_exits.push((pid, code));
            return true;
        }
        self.remove_exec(id, Some(code));
        true
    }

    /// Handles children that exited before it was known which exec they belong to.
    pub(super) fn match_early_exits(&mut self) {
        for (pid, code) in std::mem::take(&mut self.early_exits) {
            // Forgets children of execs that no longer exist, and orphans.
            let pending = self.execs.iter().any(|exec| exec.pid.is_none());
            if !self.handle_exec_exit(pid, code) && pending {
                self.early_exits.push((pid, code));
            }
        }
    }

    fn remove_exec(&mut self, id: u64, code: Option<i32>) {
        let Some(at) = self.execs.iter().position(|exec| exec.id == id) else {
            return;
        };
        let exec = self.execs.swap_remove(at);
        self.busy_cgroups.push(exec.cgroup);
        self.busy_cgroups.retain(|cgroup| !cgroup.remove_if_empty());
        if let Some(code) = code {
            self.reply(exec.connection, &Reply::Exited { code });
        }
    }

    /// Kills the commands of a client that has disconnected.
    pub(super) fn kill_execs_of(&mut self, connection: u64) {
        for exec in self
            .execs
            .iter_mut()
            .filter(|exec| exec.connection == connection && !exec.detached)
        {
            exec.kill();
        }
    }

    pub(super) fn next_exec_deadline(&self) -> Option<Instant> {
        self.execs.iter().filter_map(|exec| exec.deadline).min()
    }

    pub(super) fn enforce_exec_deadlines(&mut self, now: Instant) {
        for exec in self
            .execs
            .iter_mut()
            .filter(|exec| exec.deadline.is_some_and(|at| at <= now))
        {
            exec.deadline = None;
            exec.kill();
        }
    }
}

impl Exec {
    fn kill(&mut self) {
        let killed = match self.pid {
            _ if !self.cgroup.is_unavailable() => self.cgroup.kill(),
            Some(pid) => cgroup::kill_all(|| Ok(cgroup::family::of_session(pid))),
            // The pid is about to be reported.
            None => return self.deadline = Some(Instant::now() + limits::CGROUP_RETRY),
        };
        if let Err(error) = killed {
            tracing::error!("cannot kill a command: {error}");
        }
    }

    fn update_pid(&mut self) {
        self.pid = self.pid.or_else(|| exec::parse_report(&self.text).0);
    }

    /// Returns the reply after the end of the report, and whether the command failed to run.
    fn outcome(&self) -> (Reply, bool) {
        let failure = match exec::parse_report(&self.text) {
            (Some(pid), None) => return (Reply::Started { pid }, false),
            (None, None) => Failure::new("the command's process exited without a report"),
            (_, Some(failure)) => failure,
        };
        (
            Reply::Failed {
                reason: failure.reason,
                code: failure.code,
            },
            true,
        )
    }
}
