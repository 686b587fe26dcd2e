//! Contexts that are not directories on this host.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use api::node::{OpenContextRequest, OpenedContext};
use tonic::Streaming;

use crate::client::{Client, refusal};
use crate::failure::{Failure, Outcome};

const LAYOUT: &str = "oci-layout://";

/// Returns a context as the engine expects it. Relative paths start at `directory`.
#[must_use]
pub fn absolute_context(context: &str, directory: &Path) -> String {
    match context.strip_prefix(LAYOUT) {
        Some(path) => format!("{LAYOUT}{}", directory.join(path).display()),
        None if context.contains("://") || is_remote(context) => context.to_owned(),
        None => directory.join(context).display().to_string(),
    }
}

/// Returns whether a context is a URL. `docker-image://NAME` is an image of the engine.
#[must_use]
pub fn is_remote(context: &str) -> bool {
    let is_address = context.contains("://")
        && !context.starts_with("docker-image://")
        && !context.starts_with(LAYOUT);
    // The short form of SSH addresses.
    let is_short = || {
        let parts = context
            .split_once('@')
            .and_then(|(user, rest)| Some((user, rest.split_once(':')?)));
        parts.is_some_and(|(user, (host, _))| !user.contains('/') && !host.contains('/'))
    };
    is_address || is_short()
}

impl Client {
    /// Lets the engine fetch a context. Returns the directory with its files, which exists as long as the stream.
    pub(super) async fn open_context(
        &mut self,
        source: String,
        ssh: BTreeMap<String, String>,
    ) -> Outcome<(PathBuf, Streaming<OpenedContext>)> {
        let doing = format!("cannot open context `{source}`");
        let ssh = ssh.into_iter().collect();
        let reply = self
            .node
            .open_context(self.request(OpenContextRequest { source, ssh }))
            .await;
        let failed = |status: tonic::Status| refusal(&doing, &status);
        let mut stream = reply.map_err(failed)?.into_inner();
        match stream.message().await.map_err(failed)? {
            Some(opened) => Ok((opened.directory.into(), stream)),
            None => Err(Failure::new(doing)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_distinguished_from_directories() {
        for (context, expected) in [
            ("https://host.example/shop.git#main:api", true),
            ("git@host.example:team/shop", true),
            ("docker-image://alpine", false),
            ("/srv/shop", false),
            ("./a@b/c:d", false),
        ] {
            assert_eq!(is_remote(context), expected, "{context}");
        }
    }
}
