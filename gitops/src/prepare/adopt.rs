//! Lets a source take over only those mounts of `orc up` that contain nothing but committed files.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use client::Client;
use client::failure::{Failure, Outcome};
use cluster::compose_spec::Files;
use cluster::{Place, hidden_homes};

use super::Prepared;
use crate::files::CommitFiles;
use client::limits::MOUNTED_BYTES;

impl Prepared {
    /// Allows the request to replace paths of this host at which no container has written anything. Refuses to
    /// replace read-only ones with uncommitted files.
    pub(super) async fn release_unchanged(&mut self, client: &mut Client) -> Outcome {
        if self.mounts.paths.is_empty() {
            return Ok(());
        }
        let (resources, put) = (client.resources().await?, &mut self.request.put);
        let homes = resources
            .homes
            .get(&put.spec.name)
            .map_or(&[][..], Vec::as_slice);
        for home in hidden_homes(homes, &put.spec) {
            if let (Place::Host(old), Some(new)) = (&home.place, self.mounts.paths.get(&(home.service.clone(), home.target.clone())))
                && home.node == client.node_id().await?
                // A service may write to an empty directory when it stops.
                && tokio::task::block_in_place(|| count_committed(Path::new(old), new, &self.files)).is_ok_and(|count| count > 0)
            {
                put.without_data.insert(home.place.clone());
            }
        }
        for home in homes.iter().filter(|home| !home.is_written) {
            let new = self
                .mounts
                .paths
                .get(&(home.service.clone(), home.target.clone()));
            let (Place::Host(old), Some(new)) = (&home.place, new) else {
                continue;
            };
            let lacking = match home.node == client.node_id().await? {
                true => tokio::task::block_in_place(|| {
                    find_uncommitted(Path::new(old), new, &self.files)
                }),
                false => self.files.find(new).is_err().then(|| old.into()),
            };
            if let Some(path) = lacking {
                let (service, path) = (&home.service, path.display());
                return Err(Failure::new(format!(
                    "service `{service}` mounts `{path}`, which the commit lacks"
                ))
                .hint(format!(
                    "commit it, write an absolute path, or run `orc volume forget {old}`"
                )));
            }
        }
        Ok(())
    }
}

/// Returns a file at a path of the host that the commit lacks.
fn find_uncommitted(old: &Path, new: &Path, files: &CommitFiles) -> Option<PathBuf> {
    if !fs::symlink_metadata(old).ok()?.is_dir() {
        return files.find(new).is_err().then(|| old.to_owned());
    }
    let names = fs::read_dir(old)
        .ok()?
        .flatten()
        .map(|entry| entry.file_name());
    names
        .filter(|name| name != ".git")
        .find_map(|name| find_uncommitted(&old.join(&name), &new.join(&name), files))
}

/// Counts the files at a path of the host. Fails if one differs from the commit.
fn count_committed(old: &Path, new: &Path, files: &CommitFiles) -> io::Result<usize> {
    let (found, (_, entry)) = (fs::symlink_metadata(old)?, files.find(new)?);
    if found.is_dir() {
        let names = fs::read_dir(old)?.map(|entry| entry.map(|entry| entry.file_name()));
        return names
            .map(|name| {
                name.and_then(|name| count_committed(&old.join(&name), &new.join(&name), files))
            })
            .sum();
    }
    match found.is_file()
        && found.len() == entry.size
        && fs::read(old)? == files.read(new, MOUNTED_BYTES as usize)?
    {
        true => Ok(usize::from(
            !old.ends_with(".gitignore") && !old.ends_with(".gitkeep"),
        )),
        false => Err(io::ErrorKind::InvalidData.into()),
    }
}
