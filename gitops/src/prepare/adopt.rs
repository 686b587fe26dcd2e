//! Lets a source take over only those mounts of `orc up` that contain nothing but committed files.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use api::node::{HostEntry, HostFileRequest};
use client::failure::{Failure, Outcome};
use client::limits::MOUNTED_BYTES;
use client::{Client, Reply};
use cluster::compose_spec::Files;
use cluster::{Home, Place, hidden_homes};

use super::Prepared;
use crate::files::CommitFiles;
use crate::limits::HOST_FILE_TIMEOUT;

impl Prepared {
    /// Allows the request to replace paths of a node at which no container has written anything. Refuses to
    /// replace read-only ones with uncommitted files.
    pub(crate) async fn release_unchanged(&mut self, homes: &[Home], client: &Client) -> Outcome {
        let put = &mut self.request.put;
        let hidden = Vec::from_iter(hidden_homes(homes, &put.spec));
        for home in homes {
            let mount = (home.service.clone(), home.target.clone());
            let (Place::Host(old), Some(new)) = (&home.place, self.mounts.paths.get(&mount)) else {
                continue;
            };
            let found = list(client.on(home.node), old).await;
            if home.is_written {
                let is_same = |found: Vec<_>| is_committed(&found, new, &self.files);
                if hidden.contains(&home)
                    && tokio::task::block_in_place(|| found.is_ok_and(is_same))
                {
                    put.without_data.insert(home.place.clone());
                }
                continue;
            }
            let forget = format!("run `orc volume forget {old}`");
            let found = found.map_err(|failure| {
                failure.hint(format!("if the commit has all its files, {forget}"))
            })?;
            let mut files = found
                .iter()
                .filter(|entry| !entry.is_directory && !below(new, entry).ends_with(".git"));
            if let Some(lacking) = files.find(|file| self.files.find(&below(new, file)).is_err()) {
                let (service, path) = (&home.service, below(old.as_ref(), lacking));
                return Err(Failure::new(format!(
                    "service `{service}` mounts `{}`, which the commit lacks",
                    path.display()
                ))
                .hint(format!("commit it, write an absolute path, or {forget}")));
            }
        }
        Ok(())
    }
}

/// Returns all that a node has at a path.
async fn list(mut node: Client, path: &str) -> Outcome<Vec<HostEntry>> {
    let doing = format!("cannot compare `{path}` with the commit");
    let request = node.request(HostFileRequest {
        path: path.to_owned(),
    });
    let reply = tokio::time::timeout(HOST_FILE_TIMEOUT, node.node.list_host_files(request)).await;
    let reply = reply.map_err(|_| Failure::new(format!("{doing}: its node does not respond")))?;
    Ok(reply.or_refused(&doing)?.entries)
}

fn below(root: &Path, entry: &HostEntry) -> PathBuf {
    root.iter()
        .chain(Path::new(OsStr::from_bytes(&entry.path)))
        .collect()
}

/// Returns whether the commit has the same files at `new`. Without any, a service may still write there when it stops.
fn is_committed(found: &[HostEntry], new: &Path, files: &CommitFiles) -> bool {
    let is_same = |entry: &HostEntry| match (below(new, entry), &entry.sha256) {
        (path, None) => entry.is_directory && files.find(&path).is_ok(),
        (path, Some(sum)) => files
            .read(&path, MOUNTED_BYTES as usize)
            .is_ok_and(|content| crate::sha256(&content) == *sum),
    };
    let is_content = |entry: &HostEntry| {
        let path = below(new, entry);
        !entry.is_directory && !path.ends_with(".gitignore") && !path.ends_with(".gitkeep")
    };
    found.iter().all(is_same) && found.iter().any(is_content)
}
