//! The error type of this crate. It says what failed, for which object, and why.

use std::io;
use std::path::{Path, PathBuf};

pub(crate) use images::chain;

pub type Result<T, E = Error> = std::result::Result<T, E>;

/// An error whose text, followed by those of its sources, reads as one sentence.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{doing} `{}`", path.display())]
    File {
        doing: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    #[error("{doing}")]
    System { doing: String, source: io::Error },
    #[error("no such container: `{id}`")]
    NotFound { id: String },
    #[error("container `{id}` is not running")]
    NotRunning { id: String },
    #[error("container `{id}` is already running")]
    AlreadyRunning { id: String },
    /// Another back end held the container's network namespace in a process that has ended.
    #[error("the network of container `{id}` has ended")]
    NetnsGone { id: String },
    #[error("cannot create container `{id}`: {reason}")]
    Invalid { id: String, reason: String },
    /// The container's program could not be executed. [`crate::Exit`] has the same code and reason.
    #[error("{reason}")]
    Command { code: i32, reason: String },
    /// The shim failed before it could execute the container's program, or did not report in time.
    #[error("container `{id}` did not start: {reason}")]
    Start { id: String, reason: String },
    /// Another container holds the [`crate::DirectoryLock`].
    #[error("{reason}")]
    InUse { reason: String },
    /// The host or the image lacks something that a container needs.
    #[error("{reason}")]
    Host { reason: String },
    #[error("`{}` is damaged: {reason}", path.display())]
    Damaged { path: PathBuf, reason: String },
    #[error("container `{id}`: {reason}")]
    Protocol { id: String, reason: String },
    #[error("image of container `{id}`")]
    Image {
        id: String,
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
}

impl Error {
    /// Returns a closure for `map_err` on an operation on a path; `doing` is a phrase such as "cannot write".
    pub(crate) fn file<E: Into<io::Error>>(
        doing: &'static str,
        path: &Path,
    ) -> impl FnOnce(E) -> Error {
        move |source| Error::File {
            doing,
            path: path.to_owned(),
            source: source.into(),
        }
    }

    /// Returns a closure for `map_err` on operations without a path.
    pub(crate) fn system<E: Into<io::Error>>(doing: impl Into<String>) -> impl FnOnce(E) -> Error {
        move |source| Error::System {
            doing: doing.into(),
            source: source.into(),
        }
    }

    /// Returns the exit code that a shell would report: 127 for a missing command, 126 for one that cannot be executed.
    pub fn exit_code(&self) -> Option<i32> {
        match self {
            Error::Command { code, .. } => Some(*code),
            _ => None,
        }
    }
}
