//! Removes what an engine left behind that was killed during a build.

use std::path::Path;

use overlay_net::Net;
use runtime::Runtime;

use super::Builder;
use super::network::NETWORK;
use crate::chain;

/// Directory with one empty file per running container or network namespace, named after it.
const RUNNING: &str = "running";

/// Records that a container or network namespace exists, until this is dropped.
pub(super) struct Running(std::path::PathBuf);

impl Drop for Running {
    fn drop(&mut self) {
        // The next start of the agent tries it again.
        let _ = std::fs::remove_file(&self.0);
    }
}

impl Builder {
    pub(super) fn record(&self, id: &str) -> std::io::Result<Running> {
        let directory = self.directory.join(RUNNING);
        std::fs::create_dir_all(&directory)?;
        let file = directory.join(id);
        std::fs::write(&file, "")?;
        Ok(Running(file))
    }
}

/// Ends interrupted steps, and removes temporary files. Must be called before the first build.
pub(crate) async fn remove_leftovers(directory: &Path, runtime: &Runtime, net: &Net) {
    for entry in std::fs::read_dir(directory.join(RUNNING))
        .into_iter()
        .flatten()
        .flatten()
    {
        let id = entry.file_name().to_string_lossy().into_owned();
        let step = runtime.remove(&id).await;
        if let Err(error) = &step {
            tracing::warn!("cannot remove an interrupted build step: {}", chain(error));
        }
        // The step has kept the layers of earlier steps in use.
        if let Err(error) = runtime.images().remove_unsynced() {
            tracing::warn!("cannot remove the layers of a build: {}", chain(&error));
        }
        let network = net.remove_netns(&id).await;
        if let Err(error) = &network {
            tracing::warn!("cannot remove the network of a build: {}", chain(error));
        }
        if step.is_ok() && network.is_ok() {
            drop(Running(entry.path()));
        }
    }
    let has_network = net
        .inventory()
        .await
        .is_ok_and(|found| found.networks.iter().any(|id| id == NETWORK));
    if has_network && let Err(error) = net.remove_network(NETWORK).await {
        tracing::warn!("cannot remove the network of builds: {}", chain(&error));
    }
    let temporary = directory.join("tmp");
    if temporary.exists()
        && let Err(error) = std::fs::remove_dir_all(&temporary)
    {
        tracing::warn!("cannot remove the temporary files of builds: {error}");
    }
}
