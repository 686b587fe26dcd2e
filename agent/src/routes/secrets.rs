//! The certificates, passwords and error pages of routes. A copy stays on the disk, so that a node serves after a reboot without a manager.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use api::limits::MAX_BLOB_BYTES;
use cluster::routes::Orders;
use host_ops::file;
use tokio::task::block_in_place;
use tokio::time::{Instant, timeout_at};
use tonic::transport::Channel;

use crate::limits::ROUTE_SECRETS_TIME;

/// The contents that some orders need, by their digests.
#[derive(Clone)]
pub(super) struct Secrets {
    directory: PathBuf,
    manager: Channel,
    pub(super) texts: BTreeMap<String, Arc<str>>,
    pub(super) is_complete: bool,
}

impl Secrets {
    pub(super) fn new(directory: PathBuf, manager: Channel) -> Self {
        Self {
            directory,
            manager,
            texts: BTreeMap::new(),
            is_complete: true,
        }
    }

    /// Gets the secrets of these orders after a pause, and drops all others.
    pub(super) async fn load(
        mut self,
        orders: Arc<Orders>,
        pause: Duration,
    ) -> (Arc<Orders>, Self) {
        if !pause.is_zero() {
            // No event says that a manager has a blob again.
            tokio::time::sleep(pause).await;
        }
        // The digests become names of files.
        let is_digest =
            |text: &&String| text.len() == 64 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        let needed = BTreeSet::from_iter(orders.digests().filter(is_digest));
        let (mut known, deadline) = (
            std::mem::take(&mut self.texts),
            Instant::now() + ROUTE_SECRETS_TIME,
        );
        for digest in &needed {
            let text = match known.remove(*digest) {
                Some(text) => Some(text),
                None => self.read(digest, deadline).await,
            };
            self.texts
                .extend(text.map(|text| ((*digest).clone(), text)));
        }
        self.is_complete = self.texts.len() == needed.len();
        if self.is_complete {
            block_in_place(|| remove_others(&self.directory, &needed));
        }
        (orders.clone(), self)
    }

    async fn read(&self, digest: &str, deadline: Instant) -> Option<Arc<str>> {
        let path = self.directory.join(digest);
        let mut content = block_in_place(|| file::read_regular(&path, MAX_BLOB_BYTES)).ok();
        if content.is_none() {
            let fetched = timeout_at(deadline, crate::blobs::fetch(&self.manager, digest)).await;
            let fetched = content.insert(
                fetched
                    .ok()?
                    .inspect_err(|error| tracing::debug!("{}", error.message))
                    .ok()?,
            );
            if let Err(error) = block_in_place(|| self.save(&path, fetched)) {
                tracing::warn!(
                    "cannot keep a secret of routes in `{}`: {error}",
                    self.directory.display()
                );
            }
        }
        content.map(|content| String::from_utf8_lossy(&content).into())
    }

    fn save(&self, path: &Path, content: &[u8]) -> io::Result<()> {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.directory)?;
        file::replace(path, content)
    }
}

/// A file that stays is removed after the next change.
fn remove_others(directory: &Path, needed: &BTreeSet<&String>) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        if !needed.contains(&entry.file_name().to_string_lossy().into_owned()) {
            let _ = fs::remove_file(entry.path());
        }
    }
    if needed.is_empty() {
        let _ = fs::remove_dir(directory);
    }
}
