//! Brings the stacks of this machine into the cluster that it has joined. Their containers keep running.
//!
//! The stacks are in a file from the moment the engine becomes a node until the manager has them. So a crash loses
//! nothing. The agent's session begins later, or the manager would tell the agent to remove unknown containers.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::convert::to_json;
use api::dispatch::ImportPart;
use api::dispatch::import_part::Kind;
use client::failure::{Context, Failure, Outcome};
use cluster::Import;
use tonic::transport::Channel;

/// The delay before the next attempt after the manager could not be reached.
const RETRY: Duration = Duration::from_secs(1);

/// Saves the stacks before the engine becomes a node.
pub(super) fn save(data: &Path, import: &Import) -> Outcome {
    let path = path(data);
    host_ops::file::replace(&path, &to_json(import))
        .doing(|| format!("cannot write `{}`", path.display()))
}

/// Sends the saved stacks to the manager, and removes the state of the former single machine. Does nothing if that is
/// done already.
pub(crate) async fn send(data: &Path, manager: &Channel) -> Outcome {
    let path = path(data);
    let former = data.join("manager");
    let json = match fs::read(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return remove_directory(&former),
        result => result.doing(|| format!("cannot read `{}`", path.display()))?,
    };
    let import: Import = serde_json::from_slice(&json).map_err(|error| {
        Failure::new(format!("`{}` is damaged", path.display())).because(&error)
    })?;
    let mut parts = Vec::new();
    for digest in import.digests().collect::<BTreeSet<_>>() {
        let content = manager::read_blob(&former, digest);
        let content = content.doing(|| format!("cannot read secret or config {digest}"))?;
        parts.push(Kind::Blob(content));
    }
    parts.push(Kind::ImportJson(json));
    while let Err(status) = send_once(&parts, manager).await {
        tracing::warn!("cannot bring this machine's stacks into the cluster: {status}");
        // The manager may start again at any time, and cannot announce it.
        tokio::time::sleep(RETRY).await;
    }
    fs::remove_file(&path).doing(|| format!("cannot remove `{}`", path.display()))?;
    remove_directory(&former)
}

async fn send_once(parts: &[Kind], manager: &Channel) -> Result<(), tonic::Status> {
    let parts: Vec<_> = parts
        .iter()
        .cloned()
        .map(|kind| ImportPart { kind: Some(kind) })
        .collect();
    let mut dispatch = api::dispatch_client(manager.clone());
    dispatch.import(tokio_stream::iter(parts)).await.map(drop)
}

pub(crate) fn remove_directory(path: &Path) -> Outcome {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(Failure::new(format!("cannot remove `{}`", path.display())).because(&error))
        }
        _ => Ok(()),
    }
}

fn path(data: &Path) -> PathBuf {
    data.join("import.json")
}
