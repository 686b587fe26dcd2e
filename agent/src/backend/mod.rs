//! The interface between the agent and what runs containers: the built-in runtime (`native`), or a Docker daemon (`docker`).
//!
//! Its types (`ContainerConfig`, `Exit`, ...) are those of the `runtime` crate. Images, volumes, networks, health checks and
//! restarts are outside of the trait: orc provides them for every back end. A back end refuses in `create` what it cannot honour,
//! and leaves out the calls that it does not have.

pub(crate) mod docker;
mod exec_events;
mod native;

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;

use futures_util::{Stream, TryStreamExt};
use images::CommitOptions;
use images::copy::Tree;
use runtime::{
    AttachInput, ContainerConfig, ExecConfig, Exit, Found, LogCopy, LogLine, LogQuery, LogSearch,
    PreStartCommand, ProcessStatus, Result, Started, Stats, TtySize,
};
use tokio::io::{AsyncRead, AsyncWrite};

pub(crate) use self::native::Native;

/// The back end of this agent.
pub(crate) type Containers = Arc<dyn Backend>;
/// The exit of a container, as a future that does not borrow the back end.
pub(crate) type ExitFuture = Pin<Box<dyn Future<Output = Result<Exit>> + Send>>;
/// The lines of a container's log.
pub(crate) type Lines = Pin<Box<dyn Stream<Item = Result<LogLine>> + Send>>;
/// The standard input of a process.
pub(crate) type Input = Box<dyn AsyncWrite + Send + Unpin>;
/// The output of a process.
pub(crate) type Output = Box<dyn AsyncRead + Send + Unpin>;

/// Runs containers on this node. Containers outlive the agent: `list` returns those of an earlier
/// one.
#[tonic::async_trait]
pub(crate) trait Backend: Send + Sync {
    /// Returns all containers of this engine, sorted by id.
    async fn list(&self) -> Result<Vec<Found>>;

    /// Returns the configuration of a container, if it exists.
    async fn config(&self, id: &str) -> Result<Option<ContainerConfig>>;

    /// Returns whether the containers are subject to the node's [`runtime::Ceilings`].
    fn has_ceilings(&self) -> bool {
        false
    }

    /// Returns whether a container is kept from seeing the files that a restore has left at the top of a bind mount.
    fn hides_restore_directories(&self) -> bool {
        true
    }

    /// Returns whether containers can name this OCI runtime.
    async fn has_oci_runtime(&self, name: &str) -> bool;

    /// Creates a network namespace for a container, if it cannot join an ordinary one of orc. Returns its path. Can be repeated.
    async fn hold_netns(
        &self,
        id: &str,
        hostname: &str,
        users: Option<runtime::UserNamespace>,
    ) -> Result<Option<std::path::PathBuf>>;

    /// Reverses [`Backend::hold_netns`].
    async fn release_netns(&self, id: &str) -> Result<()>;

    /// Creates a container with a writable layer, and provides its image. Can be repeated while the container is stopped.
    async fn create(&self, config: ContainerConfig) -> Result<()>;

    /// Checks that a start of the container will find what it needs on the host and in the image.
    async fn check(&self, id: &str, has_final_mounts: bool) -> Result<()>;

    /// Starts the container's program, in the same writable layer if it has run before.
    async fn start(&self, id: &str) -> Result<Started>;

    /// Waits until the container exits; immediately if it already has.
    fn wait_exit(&self, id: &str) -> Result<ExitFuture>;

    /// Waits until the container's main process is dead, which may be known before its exit status.
    async fn wait_main_process(&self, id: &str) -> Result<()> {
        self.wait_exit(id)?.await.map(drop)
    }

    /// Sends a signal to the container's main process.
    async fn signal(&self, id: &str, signal: i32) -> Result<()>;

    /// Sends a stop signal. Unpauses a paused container, so that it can react.
    async fn send_stop_signal(&self, id: &str, signal: i32) -> Result<()> {
        self.signal(id, signal).await?;
        self.unpause(id).await
    }

    /// Kills every process of the container. A stopped container is not an error.
    async fn kill_all(&self, id: &str) -> Result<()>;

    async fn pause(&self, id: &str) -> Result<()>;

    async fn unpause(&self, id: &str) -> Result<()>;

    /// Returns whether the container is paused. Commands in it would not run either.
    fn is_paused(&self, id: &str) -> bool;

    /// Waits until no backup has frozen the container, and keeps it so while the result is held.
    async fn moving(&self, _id: &str) -> runtime::Moving {
        None
    }

    /// Returns the right to freeze the container. The freeze must end even if the engine dies.
    async fn prepare_freeze(&self, _id: &str) -> Result<runtime::Frozen> {
        Err(lacks(
            "freeze containers; use `consistency: live` or a dump",
        ))
    }

    /// Removes the container, and kills it first if it runs. A missing container is not an error.
    async fn remove(&self, id: &str) -> Result<()>;

    /// Runs a `pre_start` command in a separate container before this one starts.
    async fn run_pre_start(&self, id: &str, _before: PreStartCommand) -> Result<Exit> {
        Err(unsupported(id, "`pre_start`"))
    }

    /// Kills the command of [`Backend::run_pre_start`], if there is one.
    async fn stop_pre_start(&self, _id: &str) -> Result<()> {
        Ok(())
    }

    /// Starts another process in a running container. Dropping the returned value kills it, unless it is detached.
    async fn exec(&self, id: &str, config: ExecConfig) -> Result<Box<dyn Command>>;

    /// Connects to the streams of the main process. With `before_start`, the container must not run yet,
    /// so that no output is missed.
    async fn attach(
        &self,
        id: &str,
        stdin: AttachInput,
        size: Option<TtySize>,
        before_start: bool,
    ) -> Result<Attached>;

    /// Returns the listener behind the `api_sockets` of a running container, if it has any.
    async fn api_socket(&self, _id: &str) -> Result<Option<std::os::unix::net::UnixListener>> {
        Ok(None)
    }

    /// Changes the size of the main process's terminal.
    async fn resize(&self, id: &str, size: TtySize) -> Result<()>;

    /// Returns the container's output, also after it exited.
    fn logs(&self, id: &str, query: LogQuery) -> Lines;

    /// Returns the lines of that output which a search finds.
    fn search_log(&self, id: &str, query: LogQuery, mut search: LogSearch) -> Lines {
        let found = move |record| std::future::ready(Ok(search.take(ended(record))));
        Box::pin(self.logs(id, query).try_filter_map(found))
    }

    /// Puts the log of a stopped container into an empty directory.
    async fn copy_log(&self, id: &str, to: LogCopy) -> Result<()> {
        let query = LogQuery {
            tail: Some(crate::limits::COPIED_LINES),
            ..LogQuery::default()
        };
        to.write(self.logs(id, query).map_ok(ended)).await
    }

    async fn processes(&self, id: &str) -> Result<Vec<ProcessStatus>>;

    /// Returns the usage of those containers that run.
    async fn stats(&self, ids: Vec<String>) -> BTreeMap<String, Stats>;

    /// Returns the container's files, whether it runs or not.
    async fn files(&self, id: &str) -> Result<Box<dyn Files>>;

    /// Returns the owner that files need to belong to the container's user. `root` is the top of [`Backend::files`].
    async fn owner_of_files(&self, id: &str, root: std::os::fd::OwnedFd) -> Result<(u32, u32)>;

    /// Changes the limits of a container, whether it runs or not.
    async fn set_limits(&self, _id: &str, _limits: runtime::Resources) -> Result<()> {
        Err(lacks("change the limits of containers"))
    }

    /// Creates an image from the container and returns its id.
    async fn commit(&self, _id: &str, _changes: CommitOptions, _pause: bool) -> Result<String> {
        Err(lacks("commit containers"))
    }

    /// Returns the files in which the container differs from its image.
    async fn changes(&self, _id: &str) -> Result<Vec<runtime::Change>> {
        Err(lacks("list changed files"))
    }
}

/// Marks a last line without a line feed as whole. Docker shows it like a part of a long line, but those have the full size.
fn ended(mut record: LogLine) -> LogLine {
    record.partial &= record.bytes.len() >= runtime::limits::LOG_LINE_BYTES;
    record
}

/// Creates the error for a container that only the built-in back end can run.
fn unsupported(id: &str, what: &str) -> runtime::Error {
    runtime::Error::Invalid {
        id: id.to_owned(),
        reason: format!("this node's backend does not support {what}"),
    }
}

fn lacks(ability: &str) -> runtime::Error {
    runtime::Error::Host {
        reason: format!("this node's backend cannot {ability}"),
    }
}

/// An event of a command.
#[derive(Debug)]
pub(crate) enum ExecEvent {
    Stdout(Vec<u8>),
    Stderr(Vec<u8>),
    /// The exit code, which is always the last event.
    Ended(i32),
}

/// A command that runs in a container.
#[tonic::async_trait]
pub(crate) trait Command: Send {
    /// Returns the command's standard input, if it was requested. Only the first call returns it.
    fn stdin(&mut self) -> Option<Input>;

    /// Returns the next event. Cancel safe.
    async fn next(&mut self) -> Result<ExecEvent>;

    /// Changes the size of its terminal.
    fn resize(&self, size: TtySize) -> Result<()>;

    /// Sends a signal. Does nothing if the command has exited.
    fn signal(&self, number: i32);
}

/// The streams of a container's main process.
pub(crate) struct Attached {
    pub(crate) stdin: Option<Input>,
    pub(crate) stdout: Output,
    /// Always empty with a terminal.
    pub(crate) stderr: Output,
    /// The connection that the streams belong to; it must be dropped last.
    pub(crate) _connection: Box<dyn Send>,
}

/// The files of a container, valid while this value is held.
pub(crate) trait Files: Send {
    fn tree(&self) -> &Tree;
}

impl Files for Tree {
    fn tree(&self) -> &Tree {
        self
    }
}
