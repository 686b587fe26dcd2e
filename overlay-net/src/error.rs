//! The errors of this crate: the failed action and its cause.

use std::io;

/// A result of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// An error of this crate.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A system call or a netlink request failed.
    #[error("cannot {action}{}", hint(action, source))]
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
    /// The host lacks something that it may get later, such as a parent interface.
    #[error("{0}")]
    Unavailable(String),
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

fn hint(action: &str, source: &io::Error) -> String {
    use libc::{EAFNOSUPPORT, ENOENT, EOPNOTSUPP, EPROTONOSUPPORT};
    let options = crate::nft::kernel::options_for(action).join(" or ");
    match source.raw_os_error() {
        Some(ENOENT | EOPNOTSUPP | EAFNOSUPPORT | EPROTONOSUPPORT) if !options.is_empty() => {
            format!(" (this kernel lacks {options}, or cannot load its module)")
        }
        _ if source.kind() == io::ErrorKind::PermissionDenied => {
            " (networks need root, or CAP_NET_ADMIN and CAP_SYS_ADMIN)".to_owned()
        }
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_part_of_the_kernel_is_named_by_its_option() {
        for (action, number, expect) in [
            (
                "add `ct state established accept` to a",
                libc::ENOENT,
                Some("NFT_CT"),
            ),
            (
                "add `ip saddr @out4 masquerade` to a",
                libc::ENOENT,
                Some("NFT_MASQ"),
            ),
            (
                "create the interface eth0 and its port a",
                libc::EOPNOTSUPP,
                Some("VETH"),
            ),
            ("add `ip saddr @out4 masquerade` to a", libc::ENOMEM, None),
            ("remove elements", libc::ENOENT, None),
        ] {
            let text = Error::system(action, io::Error::from_raw_os_error(number)).to_string();
            let named = text
                .split_once("lacks CONFIG_")
                .and_then(|(_, rest)| rest.split(',').next());
            assert_eq!(named, expect, "{text}");
        }
    }
}
