//! The error type of this crate.

use std::io;
use std::path::{Path, PathBuf};

use super::{Digest, LOGIN_ADVICE, Reference};

pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Printed together with its sources, an error reads as one sentence.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("invalid image reference `{reference}`: {reason}")]
    Reference {
        reference: String,
        reason: &'static str,
    },
    #[error("invalid digest `{digest}`: it must be `sha256:` and 64 lower-case hexadecimal digits")]
    Digest { digest: String },
    #[error("image `{reference}` is not on this machine, and its pull policy is `never`")]
    NotPresent { reference: String },
    #[error("no such image: `{reference}`")]
    NotFound { reference: String },
    #[error("`{reference}` matches more than one image id")]
    Ambiguous { reference: String },
    #[error("image `{reference}` is used by container `{container}`")]
    InUse {
        reference: String,
        container: String,
    },
    #[error("cannot pull `{reference}` from {registry}: {reason}")]
    Registry {
        reference: String,
        registry: String,
        reason: String,
        /// Whether the registry has answered that the image does not exist.
        is_missing: bool,
    },
    #[error("cannot push `{reference}`: {reason}")]
    Push { reference: String, reason: String },
    #[error("cannot download `{url}`: {reason}")]
    Download { url: String, reason: String },
    #[error("cannot log in to {registry}: {reason}")]
    Login { registry: String, reason: String },
    #[error("cannot read credentials for {registry} from `{}`: {reason}", file.display())]
    Credentials {
        registry: String,
        file: PathBuf,
        reason: String,
    },
    #[error("{what}: expected {expected}, got {actual}")]
    Mismatch {
        what: &'static str,
        expected: Digest,
        actual: Digest,
    },
    /// Data from outside that breaks its specification.
    #[error("{what}: {reason}")]
    Malformed { what: String, reason: String },
    #[error("{what} exceeds the limit of {limit}")]
    Limit { what: String, limit: u64 },
    /// A layer that tries to write outside of its image, or that is crafted to break programs that read it.
    #[error("refused layer {layer}: {}", list_rejected(.rejected, *.more))]
    Hostile {
        layer: Digest,
        rejected: Vec<RejectedEntry>,
        more: u64,
    },
    #[error("layer {layer}")]
    Layer {
        layer: Digest,
        #[source]
        source: Box<Error>,
    },
    #[error(
        "the files of `{reference}` come from the built-in image `orc/demo`, which cannot leave this host"
    )]
    NoArchive { reference: String },
    #[error("image `{reference}` is built in and not available from a registry")]
    BuiltIn { reference: String },
    #[error("image store `{}` is in use by another process", path.display())]
    Busy { path: PathBuf },
    #[error(
        "`storage_opt.size` needs a file system with project quotas, mounted with `prjquota`, at `{}`",
        path.display()
    )]
    NoQuota { path: PathBuf, source: io::Error },
    #[error("{doing} `{}`", path.display())]
    File {
        doing: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    #[error("{doing}")]
    Io {
        doing: &'static str,
        source: io::Error,
    },
}

/// An entry of a layer that was not unpacked, and why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RejectedEntry {
    /// The path in the archive, with unprintable characters escaped.
    pub path: String,
    pub reason: String,
}

impl Error {
    /// Returns whether an image is known not to exist, unlike one whose registry does not answer.
    #[must_use]
    pub fn is_missing_image(&self) -> bool {
        match self {
            Self::NotPresent { .. } | Self::NotFound { .. } => true,
            Self::Registry { is_missing, .. } => *is_missing,
            _ => false,
        }
    }

    /// Returns the message and a hint, if a registry has refused the credentials of a push or a login.
    #[must_use]
    pub fn login_hint(&self) -> Option<(String, String)> {
        let hint = match self {
            Self::Push { reference, .. } => {
                let name = reference.parse::<Reference>().ok()?;
                format!("run `orc login {}`", name.registry())
            }
            Self::Login { .. } => "check the username and password".to_owned(),
            _ => return None,
        };
        Some((chain(self).strip_suffix(LOGIN_ADVICE)?.to_owned(), hint))
    }

    /// Returns whether the disk of this host is the cause, and not the source of an image.
    #[must_use]
    pub fn is_out_of_space(&self) -> bool {
        match self {
            Self::Layer { source, .. } => source.is_out_of_space(),
            Self::File { source, .. } | Self::Io { source, .. } => {
                matches!(
                    source.kind(),
                    io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
                )
            }
            _ => false,
        }
    }

    /// Returns a closure for `map_err` after an operation on `path`. `doing` is a phrase such as "cannot write".
    pub(crate) fn file<'a, E: Into<io::Error>>(
        doing: &'static str,
        path: &'a Path,
    ) -> impl FnOnce(E) -> Error + 'a {
        move |source| Error::File {
            doing,
            path: path.to_owned(),
            source: source.into(),
        }
    }

    pub(crate) fn io<E: Into<io::Error>>(doing: &'static str) -> impl FnOnce(E) -> Error {
        move |source| Error::Io {
            doing,
            source: source.into(),
        }
    }

    pub(crate) fn malformed(what: impl Into<String>, reason: impl ToString) -> Error {
        Error::Malformed {
            what: what.into(),
            reason: reason.to_string(),
        }
    }
}

fn list_rejected(rejected: &[RejectedEntry], more: u64) -> String {
    let mut text = rejected
        .iter()
        .map(|r| format!("`{}`: {}", r.path, r.reason))
        .collect::<Vec<_>>()
        .join("; ");
    if more > 0 {
        text.push_str(&format!("; and {more} more"));
    }
    text
}

/// Returns the error and its sources as one line, for places that store only text.
#[must_use]
pub fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(source) = next {
        text.push_str(": ");
        text.push_str(&source.to_string());
        next = source.source();
    }
    text
}
