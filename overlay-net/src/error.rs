//! The errors of this crate: the failed action and its cause.

use std::io;

/// A result of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// An error of this crate.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A system call or a netlink request failed.
    #[error("cannot {action}{}", hint(source))]
    System {
        /// The action that failed, and its object.
        action: String,
        /// The error of the kernel.
        #[source]
        source: io::Error,
    },
    /// The request is inconsistent, or refers to something that does not exist.
    #[error("{0}")]
    Invalid(String),
    /// The worker thread ended, because this `Net` was closed.
    #[error("the network worker has ended")]
    Closed,
}

impl Error {
    /// Returns the message together with the system's.
    pub(crate) fn with_cause(&self) -> String {
        match std::error::Error::source(self) {
            Some(source) => format!("{self}: {source}"),
            None => self.to_string(),
        }
    }

    /// Creates an error from the failed action and the error of the kernel.
    pub(crate) fn system(action: impl Into<String>, source: impl Into<io::Error>) -> Error {
        Error::System {
            action: action.into(),
            source: source.into(),
        }
    }
}

fn hint(source: &io::Error) -> &'static str {
    match source.kind() {
        io::ErrorKind::PermissionDenied => {
            " (networks need root, or CAP_NET_ADMIN and CAP_SYS_ADMIN)"
        }
        io::ErrorKind::Unsupported => " (this kernel lacks nftables, bridge or veth support)",
        _ => "",
    }
}
