//! The interface between the agent and what runs containers: one trait, and its built-in
//! implementation in `native`.
//!
//! Its types (`ContainerConfig`, `Exit`, ...) are those of the `runtime` crate. Another
//! implementation, such as one that drives Docker, translates them, and the rest of the agent stays
//! the same. Images, volumes and networks are not part of this interface: orc provides them for
//! every back end.

mod exec_events;
mod native;

use std::io::{Read, Write};
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;

use futures_util::Stream;
use images::CommitOptions;
use images::copy::PackOptions;
use runtime::{
    AttachInput, ContainerConfig, ExecConfig, Exit, Found, LogLine, LogQuery, PreStartCommand,
    ProcessStatus, Result, Started, Stats, TtySize,
};
use tokio::io::{AsyncRead, AsyncWrite};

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

    /// Creates a container with a writable layer. Can be repeated while the container is stopped.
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

    /// Removes the container, and kills it first if it runs. A missing container is not an error.
    async fn remove(&self, id: &str) -> Result<()>;

    /// Runs a `pre_start` command in a separate container before this one starts.
    async fn run_pre_start(&self, id: &str, before: PreStartCommand) -> Result<Exit>;

    /// Kills the command of [`Backend::run_pre_start`], if there is one.
    async fn stop_pre_start(&self, id: &str) -> Result<()>;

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
    async fn api_socket(&self, id: &str) -> Result<Option<std::os::unix::net::UnixListener>>;

    /// Changes the size of the main process's terminal.
    async fn resize(&self, id: &str, size: TtySize) -> Result<()>;

    /// Returns the container's output, also after it exited.
    fn logs(&self, id: &str, query: LogQuery) -> Lines;

    async fn processes(&self, id: &str) -> Result<Vec<ProcessStatus>>;

    async fn stats(&self, id: &str) -> Result<Stats>;

    /// Returns the container's files, whether it runs or not.
    async fn files(&self, id: &str) -> Result<Box<dyn Files>>;

    /// Creates an image from the container and returns its id.
    async fn commit(&self, id: &str, changes: CommitOptions, pause: bool) -> Result<String>;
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

/// The files of a container, valid while this value is held. Both methods block.
pub(crate) trait Files: Send {
    /// Writes an archive of the file or directory at a path.
    fn pack(&self, path: &Path, packing: PackOptions, to: &mut dyn Write) -> images::Result<()>;

    /// Unpacks an archive at a path; see [`images::copy::Tree::unpack`].
    fn unpack(
        &self,
        path: &Path,
        content: bool,
        owner: Option<(u32, u32)>,
        archive: &mut dyn Read,
    ) -> images::Result<()>;
}
