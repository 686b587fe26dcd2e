//! Checks the ssh signature of a fetched commit, or of the tag that leads to it.

use std::path::Path;

use cluster::{Commit, short_commit};

use super::error::{CheckError, SET};
use super::program::{self, git, printable};
use super::refs::{TAGS, Target};
use super::repository::NEWEST;
use crate::limits::FETCH_TIMEOUT;
use crate::snapshot::Store;

/// Only keys for ssh count. The others would be looked up in the key rings of the engine's user.
const SETTINGS: [&str; 8] = [
    "-c",
    "gpg.ssh.allowedSignersFile=signers",
    "-c",
    "gpg.openpgp.program=false",
    "-c",
    "gpg.x509.program=false",
    "-c",
    "gpg.minTrustLevel=fully",
];

/// Fails unless one of the signers has signed the commit or its tag.
pub(super) async fn check(
    store: &Store,
    target: &Target,
    commit: &Commit,
    signers: &[u8],
) -> Result<(), CheckError> {
    let Store::Repository(copy) = store else {
        return Err(CheckError::new("a plain directory has no signatures"));
    };
    std::fs::write(copy.path().join("signers"), signers)?;
    let mut candidates = vec![(
        "verify-commit",
        commit.id.as_str(),
        format!("commit {}", short_commit(&commit.id)),
    )];
    // A signature covers the name in the tag, and not that of its ref. An old release must not pass as a new one.
    if let Some(name) = target.name.strip_prefix(TAGS)
        && run(copy.path(), &["for-each-ref", "--format=%(tag)", NEWEST])
            .await?
            .trim_end()
            == name
    {
        candidates.insert(
            0,
            ("verify-tag", NEWEST, format!("tag `{}`", printable(name))),
        );
    }
    let mut problem = None;
    for (verb, object, subject) in &candidates {
        let Err(error) = run(copy.path(), &[verb, object]).await else {
            return Ok(());
        };
        if error.message.contains("cannot run ssh-keygen") {
            return Err(CheckError::new("the program `ssh-keygen` is missing")
                .hint("install the package `openssh-client`"));
        }
        let key = error
            .message
            .split_whitespace()
            .find(|word| word.starts_with("SHA256:"));
        problem = problem.or(key.map(|key| {
            format!(
                "{subject} is signed with the key {}, which is not among the signers",
                printable(key)
            )
        }));
    }
    let message =
        problem.unwrap_or_else(|| format!("{} has no valid ssh signature", candidates[0].2));
    Err(CheckError::new(message).hint(format!(
        "push a commit that a listed key has signed, or change the list with `{SET} --signers FILE`"
    )))
}

async fn run(directory: &Path, args: &[&str]) -> Result<String, CheckError> {
    program::run(
        git(directory, &[&SETTINGS, args].concat()),
        FETCH_TIMEOUT,
        |messages| CheckError::new(messages),
    )
    .await
}
