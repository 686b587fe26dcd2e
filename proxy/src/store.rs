//! Keeps the last table on the disk, so that a proxy serves after a reboot without an engine.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use host_ops::file;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::Table;
use crate::limits::TABLE_BYTES;
use crate::link::{Greeting, VERSION, unknown_version};

const FILE: &str = "table.json";

#[derive(Serialize, Deserialize)]
struct Stored {
    version: u32,
    table: Arc<Table>,
}

/// Returns the stored table, if there is a usable one.
pub(crate) fn load(directory: &Path) -> Option<Table> {
    file::remove_unfinished(directory);
    let path = directory.join(FILE);
    let read = || {
        let bytes = file::read_regular(&path, TABLE_BYTES)?;
        match serde_json::from_slice::<Greeting>(&bytes)?.version {
            VERSION => Ok(serde_json::from_slice::<Stored>(&bytes)?.table),
            version => Err(unknown_version(version)),
        }
    };
    let report = |error: &io::Error| {
        if error.kind() != io::ErrorKind::NotFound {
            let path = path.display();
            tracing::warn!("cannot read `{path}`: {error}; waiting for the engine");
        }
    };
    read().inspect_err(report).ok().map(Arc::unwrap_or_clone)
}

/// Saves tables until their sender is dropped. A slow disk skips tables, and never delays a change.
pub(crate) async fn save_each(directory: PathBuf, mut tables: watch::Receiver<Arc<Table>>) {
    while tables.changed().await.is_ok() {
        let (version, table) = (VERSION, tables.borrow_and_update().clone());
        let path = directory.join(FILE);
        let save = move || {
            let json = serde_json::to_vec(&Stored { version, table }).map_err(io::Error::from);
            if let Err(error) = json.and_then(|json| file::replace(&path, &json)) {
                tracing::warn!("cannot write `{}`: {error}", path.display());
            }
        };
        let _ = tokio::task::spawn_blocking(save).await;
    }
}
