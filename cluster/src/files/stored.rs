//! Secrets and configs that users create by hand (`orc secret create`), for services that declare them as `external`.

use serde::{Deserialize, Serialize};

use crate::Timestamp;

/// The content of a secret or config.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredFile {
    /// The SHA-256 digest of the content, in hexadecimal digits.
    pub digest: String,
    /// The size in bytes.
    pub size: u64,
    /// When it was created.
    pub created_at: Timestamp,
}

/// The kinds of stored files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKind {
    /// A secret.
    Secret,
    /// A config.
    Config,
    /// The URL of a receiver of notifications. It often contains a password.
    Receiver,
    /// A [`crate::RegistryLogin`], named by its [`crate::LoginScope`].
    Login,
}

impl FileKind {
    /// Returns the key of a file in `State::files`, like `secret/password`. In the spec of a service, it stands for the
    /// digest until the spec is applied.
    #[must_use]
    pub fn key(self, name: &str) -> String {
        format!("{self}/{name}")
    }

    /// Returns the name in a key of this kind.
    #[must_use]
    pub fn name_in(self, key: &str) -> Option<&str> {
        let (kind, name) = key.split_once('/')?;
        (kind == self.to_string()).then_some(name)
    }
}

impl std::fmt::Display for FileKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Secret => "secret",
            Self::Config => "config",
            Self::Receiver => "receiver",
            Self::Login => "login",
        })
    }
}

/// A spec as it was before its external secrets and configs were looked up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExternalFiles {
    /// Its hash.
    pub hash: String,
    /// The index of each in `files`, with its [`FileKind::key`].
    pub keys: Vec<(usize, String)>,
}
