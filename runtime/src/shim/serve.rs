//! Serves one container while it runs: a single loop around poll(2) that handles all events.

mod early_signal;
mod exit;
mod freeze;
mod requests;

use std::collections::BTreeMap;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixListener;
use std::time::{Duration, Instant};

use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;

use super::ShimEnds;
use super::attach::{Attachment, BufferedPipe};
use super::connection::{Connection, InitialRequest, Read};
use super::fence::Fence;
use crate::bundle::{Bundle, Failure};
use crate::cgroup::Cgroup;
use crate::confine::Process;
use crate::error::Error;
use crate::limits;
use crate::log::write::Writer;
use crate::protocol::socket;
use crate::status::{Started, Stream};

/// Maximum number of bytes per read. The buffer is on the stack, which must stay small because a host runs many shims.
const CHUNK: usize = 16 << 10;

/// A running container.
pub(super) struct Running {
    bundle: Bundle,
    process: Process,
    started: Started,
    cgroup: Cgroup,
    log: Writer,
    has_lost_output: bool,
    /// When to check again whether the log has room for more output.
    log_check: Option<Instant>,
    /// A stop signal that the main process has ignored, and when to look for its handler again.
    early_signal: Option<(i32, Instant)>,
    stdout: Option<OwnedFd>,
    stderr: Option<OwnedFd>,
    stdin: Option<BufferedPipe>,
    terminal: bool,
    listener: UnixListener,
    pub(super) api_socket: Option<UnixListener>,
    signals: SignalFd,
    connections: BTreeMap<u64, Connection>,
    attached: Vec<Attachment>,
    execs: Vec<requests::Exec>,
    /// The cgroups of commands that a child or the helper has outlived. The end of a later command removes them.
    busy_cgroups: Vec<Cgroup>,
    /// The last id of a connection or exec.
    counter: u64,
    main_exit: Option<exit::MainProcessExit>,
    /// When to read the lease next, if the container needs one.
    lease_check: Option<Instant>,
    /// When to kill the container, once it got its stop signal because its lease is ending. See [`crate::uptime_ms`].
    lease_kill_ms: Option<u64>,
    /// Closed when the lease ends.
    fence: Fence,
    /// The connection that has frozen the container, and when that ends.
    frozen: Option<(u64, Instant)>,
    /// Children that exited before it was known which exec they belong to: pid and exit code.
    early_exits: Vec<(u32, i32)>,
}

/// The owner of a polled descriptor.
#[derive(Clone, Copy)]
enum Source {
    Signals,
    Listener,
    Output(Stream),
    Input,
    Connection(u64),
    Attached(u64),
    AttachedInput(u64),
    Report(u64),
}

impl Running {
    pub(super) fn new(
        bundle: &Bundle,
        process: Process,
        started: Started,
        ends: ShimEnds,
        cgroup: Cgroup,
    ) -> Result<Running, Failure> {
        let directories = bundle.directories();
        let log = Writer::open(&bundle.logs, &bundle.config.log)?;
        let listener =
            listen(&directories.run).map_err(Error::file("cannot listen in", &directories.run))?;
        let signals = block_signals().map_err(Error::system("cannot watch for signals"))?;
        for end in [&ends.stdout, &ends.stderr].into_iter().flatten() {
            rustix::io::ioctl_fionbio(end, true).map_err(Error::system("cannot set up a pipe"))?;
        }
        let stdin = ends.stdin.map(BufferedPipe::new).transpose();
        Ok(Running {
            bundle: bundle.clone(),
            process,
            started,
            cgroup,
            log,
            has_lost_output: false,
            log_check: None,
            early_signal: None,
            stdout: ends.stdout,
            stderr: ends.stderr,
            stdin: stdin.map_err(Error::system("cannot set up a pipe"))?,
            terminal: ends.terminal,
            listener,
            api_socket: None,
            signals,
            connections: BTreeMap::new(),
            attached: Vec::new(),
            execs: Vec::new(),
            busy_cgroups: Vec::new(),
            counter: 0,
            main_exit: None,
            lease_check: bundle.config.leased.map(|_| Instant::now()),
            lease_kill_ms: None,
            // A container that has exited already has no mounts to list.
            fence: (bundle.config.leased)
                .and_then(|_| Fence::around(started.pid).ok())
                .unwrap_or_default(),
            frozen: None,
            early_exits: Vec::new(),
        })
    }

    pub(super) fn started(&self) -> Started {
        self.started
    }

    /// Runs until the container has exited and its output is on disk. Returns the shim's exit code.
    pub(super) fn serve(mut self) -> i32 {
        host_ops::memory::release();
        // A child may have exited before signals were watched.
        self.reap();
        while !self.is_over() {
            let ready = self.wait();
            for (source, events) in ready {
                self.handle(source, events);
            }
            self.enforce_deadlines();
        }
        self.finish()
    }

    /// Waits for the next event or deadline.
    fn wait(&self) -> Vec<(Source, PollFlags)> {
        let sources = self.sources();
        let mut fds: Vec<PollFd<'_>> = sources
            .iter()
            .map(|(_, fd, flags)| PollFd::from_borrowed_fd(*fd, *flags))
            .collect();
        let timeout = self.next_deadline().map(|at| {
            let left = at.saturating_duration_since(Instant::now()) + Duration::from_millis(1);
            Timespec {
                tv_sec: left.as_secs().cast_signed(),
                tv_nsec: left.subsec_nanos().into(),
            }
        });
        match poll(&mut fds, timeout.as_ref()) {
            Ok(_) | Err(Errno::INTR) => {}
            Err(error) => tracing::error!("poll: {error}"),
        }
        let events = fds.iter().map(PollFd::revents);
        let all = sources.iter().map(|(source, ..)| *source).zip(events);
        all.filter(|(_, events)| !events.is_empty()).collect()
    }

    fn sources(&self) -> Vec<(Source, BorrowedFd<'_>, PollFlags)> {
        let (read, write) = (PollFlags::IN, PollFlags::OUT);
        let mut all = vec![(Source::Signals, self.signals.as_fd(), read)];
        if self.connections.len() < limits::CONNECTIONS {
            all.push((Source::Listener, self.listener.as_fd(), read));
        }
        let awaits_collector = self.log_check.is_some() && self.main_exit.is_none();
        if !awaits_collector && !self.attached.iter().any(Attachment::blocks_container) {
            for (stream, end) in [
                (Stream::Stdout, &self.stdout),
                (Stream::Stderr, &self.stderr),
            ] {
                all.extend(
                    end.as_ref()
                        .map(|end| (Source::Output(stream), end.as_fd(), read)),
                );
            }
        }
        let input_waits = self.stdin.as_ref().filter(|stdin| stdin.has_buffered());
        all.extend(input_waits.map(|stdin| (Source::Input, stdin.fd(), write)));
        all.extend(
            self.connections
                .iter()
                .map(|(id, c)| (Source::Connection(*id), c.fd(), read)),
        );
        for attachment in &self.attached {
            let id = attachment.connection;
            all.extend(
                attachment
                    .full_pipes()
                    .map(|fd| (Source::Attached(id), fd, write)),
            );
            // Reads no further input while the container has not accepted the previous one.
            if input_waits.is_none() {
                let input = attachment.stdin.as_ref();
                all.extend(input.map(|fd| (Source::AttachedInput(id), fd.as_fd(), read)));
            }
        }
        let reports = self
            .execs
            .iter()
            .filter_map(|e| Some((Source::Report(e.id), e.report.as_ref()?.as_fd(), read)));
        all.extend(reports);
        all
    }

    fn handle(&mut self, source: Source, _: PollFlags) {
        match source {
            Source::Signals => {
                while matches!(self.signals.read_signal(), Ok(Some(_))) {}
                self.reap();
            }
            Source::Listener => self.accept(),
            Source::Output(stream) => drop(self.take_output(stream)),
            Source::Input => {
                if self
                    .stdin
                    .as_mut()
                    .is_some_and(|stdin| stdin.flush().is_err())
                {
                    self.stdin = None;
                }
            }
            Source::Connection(id) => self.read_connection(id),
            Source::Attached(id) => {
                self.attached
                    .retain_mut(|a| a.connection != id || a.flush().is_ok());
            }
            Source::AttachedInput(id) => self.take_input(id),
            Source::Report(id) => self.read_report(id),
        }
    }

    fn accept(&mut self) {
        if let Ok((stream, _)) = self.listener.accept()
            && let Ok(connection) = Connection::new(stream)
        {
            self.counter += 1;
            self.connections.insert(self.counter, connection);
        }
    }

    /// Handles the initial request before anything else, so that the client misses no output.
    pub(super) fn handle_initial_request(&mut self, initial: InitialRequest) {
        self.counter += 1;
        self.connections.insert(self.counter, initial.connection);
        self.request(self.counter, initial.request, initial.fds);
    }

    fn read_connection(&mut self, id: u64) {
        let Some(connection) = self.connections.get_mut(&id) else {
            return;
        };
        match connection.read() {
            Read::More => {}
            Read::Request(request, fds) => self.request(id, request, fds),
            Read::Gone => {
                self.connections.remove(&id);
                let ends_input = |attachment: &Attachment| {
                    attachment.connection == id
                        && attachment.stdin.is_some()
                        && !attachment.keeps_stdin
                };
                if !self.terminal && self.attached.iter().any(ends_input) {
                    self.stdin = None;
                }
                self.attached
                    .retain(|attachment| attachment.connection != id);
                self.kill_execs_of(id);
                self.thaw_if(|(connection, _)| connection == id);
            }
        }
    }

    /// Reads available output of one stream. Returns false if there is none, or if the stream has ended.
    fn take_output(&mut self, stream: Stream) -> bool {
        let end = match stream {
            Stream::Stdout => &mut self.stdout,
            Stream::Stderr => &mut self.stderr,
        };
        let Some(fd) = end else { return false };
        let mut chunk = [0; CHUNK];
        let count = match rustix::io::read(fd, &mut chunk) {
            Err(Errno::AGAIN | Errno::INTR) => return false,
            // A terminal returns EIO when the other end is closed.
            Ok(0) | Err(_) => {
                *end = None;
                return false;
            }
            Ok(count) => count,
        };
        if let Err(error) = self.log.write(stream, &chunk[..count])
            && !std::mem::replace(&mut self.has_lost_output, true)
        {
            // A full disk must not stop the container. The shim's log is in memory, so it mentions the loss only once.
            tracing::error!("output was lost: {error}");
        }
        self.await_log();
        self.attached
            .retain_mut(|attachment| attachment.write(stream, &chunk[..count]).is_ok());
        true
    }

    /// Stops reading output while the log has no room for more unsent lines.
    fn await_log(&mut self) {
        let next = || Instant::now() + Duration::from_millis(limits::BLOCKED_LOG_CHECK_MS);
        self.log_check = self.log.is_blocked().then(next);
    }

    /// Forwards input of an attached client. When the client closes its input, the container's input also ends,
    /// except on a terminal, where the end is a control character.
    fn take_input(&mut self, id: u64) {
        let Some(attachment) = self.attached.iter_mut().find(|a| a.connection == id) else {
            return;
        };
        let Some(from) = &attachment.stdin else {
            return;
        };
        let mut chunk = [0; CHUNK];
        let count = match rustix::io::read(from, &mut chunk) {
            Err(Errno::AGAIN | Errno::INTR) => return,
            Ok(0) | Err(_) => {
                attachment.stdin = None;
                if !self.terminal && !attachment.keeps_stdin {
                    self.stdin = None;
                }
                return;
            }
            Ok(count) => count,
        };
        if self.terminal {
            // The terminal discards input beyond the length of its line buffer, as usual.
            let _ = self
                .stdout
                .as_ref()
                .map(|master| rustix::io::write(master, &chunk[..count]));
        } else if self
            .stdin
            .as_mut()
            .is_some_and(|stdin| stdin.write(&chunk[..count]).is_err())
        {
            self.stdin = None;
        }
    }
}

/// Creates the control socket. It gets its final name at once, because the engine may connect as soon as it exists.
fn listen(run: &std::path::Path) -> io::Result<UnixListener> {
    let directory = std::fs::File::open(run)?;
    let path = socket::short_socket_path(&directory, "ctl.sock");
    match std::fs::remove_file(&path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let listener = UnixListener::bind(&path)?;
    listener.set_nonblocking(true)?;
    // Not necessary, because the directory has mode 0700, but safer.
    std::fs::set_permissions(&path, std::os::unix::fs::PermissionsExt::from_mode(0o600))?;
    Ok(listener)
}

/// Watches signals. Runs after the start, because the container would inherit blocked signals. Ignores requests to
/// stop, so that a service manager which stops the engine's process group does not stop every container.
fn block_signals() -> nix::Result<SignalFd> {
    let mut set = SigSet::empty();
    for signal in [
        Signal::SIGCHLD,
        Signal::SIGTERM,
        Signal::SIGINT,
        Signal::SIGHUP,
    ] {
        set.add(signal);
    }
    set.thread_block()?;
    SignalFd::with_flags(&set, SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC)
}
