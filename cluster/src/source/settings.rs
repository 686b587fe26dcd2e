//! The options of a source, and the result of checking it.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::{Timestamp, age};

/// The options of a source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceSettings {
    /// The URL of a repository, without a password, or the absolute path of a plain directory.
    pub url: String,
    /// A branch, a tag, a commit id or `semver:RANGE`; `None` means the default branch of the repository.
    pub reference: Option<String>,
    /// The followed directory, relative to the root of the repository; empty means the root.
    pub path: String,
    /// Variables for all of its Compose files (`--env`).
    pub env: BTreeMap<String, String>,
    /// The digests of the values of further variables (`--env-file`), which are blobs like secrets.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub secret_env: BTreeMap<String, String>,
    /// Whether attributes that give access to a node are rejected.
    pub restricted: bool,
    /// Whether it may take over stacks from `orc up`.
    pub adopt: bool,
    /// Milliseconds between two checks.
    pub interval_ms: u64,
    /// How the engine and the server recognise each other.
    pub credentials: SourceCredentials,
    /// The node that has the files of a local source.
    pub home: Option<SourceHome>,
    /// The secret of its webhook; empty if it has none.
    pub webhook_secret: String,
    /// The address on which the engine listens for webhooks of all sources; `None` if this source needs none.
    pub webhook_listener: Option<SocketAddr>,
}

impl SourceSettings {
    /// Returns the digests of its credentials and secret variables.
    pub fn digests(&self) -> impl Iterator<Item = &str> {
        let variables = self.secret_env.values().map(String::as_str);
        self.credentials.digests().chain(variables)
    }
}

/// The credentials of a source. Their contents are blobs, like those of secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SourceCredentials {
    /// The user that the token belongs to.
    pub user: Option<String>,
    /// The digest of a token or password for https.
    pub token: Option<String>,
    /// The digest of the certificates that replace those of the host.
    pub ca: Option<String>,
    /// The digest of a private key for ssh.
    pub key: Option<String>,
    /// The public half of that key: `TYPE BASE64`.
    pub public_key: Option<String>,
    /// The public key of the ssh server: `TYPE BASE64`.
    pub host_key: Option<String>,
    /// The digest of the age keys for files that SOPS has encrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub age_key: Option<String>,
    /// The digest of the keys whose signatures count, in the format of `ssh-keygen`'s allowed signers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signers: Option<String>,
}

impl SourceCredentials {
    /// Returns the digests of their blobs.
    pub fn digests(&self) -> impl Iterator<Item = &str> {
        let all = [
            &self.token,
            &self.ca,
            &self.key,
            &self.age_key,
            &self.signers,
        ];
        all.into_iter().filter_map(Option::as_deref)
    }
}

/// The node on which a local source was added.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceHome {
    /// The id of its engine, which stays the same when the node joins a cluster.
    pub engine: String,
    /// Its name at that time.
    pub node: String,
}

/// The last check of a source. Only the engine's memory has it, because polling must not write to the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceCheck {
    /// When it was last checked; 0 if the engine has not done so since it started.
    pub at_ms: u64,
    /// Why the check failed; empty if it succeeded.
    pub error: String,
    /// The time of the first of the checks that failed in a row.
    pub failing_since_ms: u64,
    /// The time of the next check.
    pub next_at_ms: u64,
}

impl SourceCheck {
    /// Returns why the source cannot be checked.
    #[must_use]
    pub fn problem(&self, now: Timestamp) -> Option<String> {
        let since = age(now.ms_since(Timestamp(self.failing_since_ms)) / 1000);
        let next = age(Timestamp(self.next_at_ms).ms_since(now).div_ceil(1000));
        let error = &self.error;
        (!error.is_empty()).then(|| format!("failing for {since}, next attempt in {next}: {error}"))
    }
}
