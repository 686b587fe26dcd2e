//! Removes images, and the blobs and layers that nothing uses.

use std::collections::BTreeSet;
use std::fs;

use super::index::Index;
use super::locks::locked;
use super::{ImageStore, find};
use crate::snapshot;
use crate::{Digest, Error, Result, Variant};

/// A result of [`ImageStore::remove_all`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Removed {
    /// The removed names, normalized.
    pub untagged: Vec<String>,
    /// The image's id, if the image itself was removed as well.
    pub deleted: Option<String>,
}

/// Counts running pulls and loads. No sweep may run meanwhile, because their blobs and layers do not belong to an
/// image yet.
#[derive(Debug, Default)]
pub(super) struct Activity {
    running: usize,
    sweep_wanted: bool,
}

/// Prevents sweeps while parts of an image are added to the store.
#[derive(Debug)]
pub(crate) struct IngestGuard {
    store: ImageStore,
}

impl Drop for IngestGuard {
    fn drop(&mut self) {
        let sweep = {
            let mut activity = locked(&self.store.inner.activity);
            activity.running -= 1;
            activity.running == 0 && std::mem::take(&mut activity.sweep_wanted)
        };
        if sweep && let Err(error) = self.store.sweep() {
            tracing::warn!(%error, "cannot remove unused image data");
        }
    }
}

impl ImageStore {
    /// Removes names, also from their unused variants. Removes an image and its layers as well if this was its last name, or
    /// if it was selected by id. The index is written once.
    ///
    /// Returns a result for each name: [`Error::NotFound`], or [`Error::InUse`] if a container uses the image and `force`
    /// is not set. With `force`, the layers are removed by the first sweep after the container was removed.
    ///
    /// # Errors
    /// An I/O error.
    pub fn remove_all(
        &self,
        references_or_ids: &[impl AsRef<str>],
        force: bool,
    ) -> Result<Vec<Result<Removed>>> {
        let used = match force {
            true => Vec::new(),
            false => snapshot::layers_in_use(&self.inner.data_dir)?,
        };
        let given = references_or_ids.iter().map(AsRef::as_ref);
        let names = Vec::from_iter(given.map(|text| (text, self.stored_as(text))));
        let (results, has_deleted) = self.change_index(|index| {
            let before = index.images.len();
            let remove = |name| self.remove_from(index, name, &used);
            let results = Vec::from_iter(names.into_iter().map(remove));
            Ok((results, index.images.len() < before))
        })?;
        if has_deleted {
            self.sweep()?;
        }
        Ok(results)
    }

    /// Does the same for one name.
    #[cfg(test)]
    pub(crate) fn remove(&self, reference_or_id: &str, force: bool) -> Result<Removed> {
        self.remove_all(&[reference_or_id], force)?.remove(0)
    }

    /// `used` are the top layers of containers, each with its container. A failure changes nothing.
    fn remove_from(
        &self,
        index: &mut Index,
        (reference_or_id, stored): (&str, &str),
        used: &[(String, String)],
    ) -> Result<Removed> {
        let (id, name) = find(index, stored)?.ok_or_else(|| Error::NotFound {
            reference: reference_or_id.to_owned(),
        })?;
        let names = index.names_of(&id);
        let mut untagged = match name {
            Some(name) if names.len() > 1 => vec![name],
            _ => names.clone(),
        };
        let is_last = untagged.len() == names.len();
        let user = |index: &Index, id: &Digest| {
            let top = index.images.get(id)?.layers.last()?;
            let (_, container) = used.iter().find(|(chain, _)| chain == top.chain.hex())?;
            Some(container.clone())
        };
        if is_last && let Some(container) = user(index, &id) {
            let reference = familiar_name(reference_or_id);
            return Err(Error::InUse {
                reference,
                container,
            });
        }
        let (kept, variants) = (
            self.kept_in(index),
            untagged.iter().flat_map(|name| index.variants(name)),
        );
        let is_unused =
            |other: &Digest| *other == id || !kept.contains(other) && user(index, other).is_none();
        let variants = variants.filter(|(_, name)| is_unused(&name.id));
        let (texts, mut ids): (Vec<_>, Vec<_>) = variants
            .map(|(text, name)| (text.clone(), name.id.clone()))
            .unzip();
        untagged.extend(texts);
        untagged.dedup();
        for name in &untagged {
            index.names.remove(name);
        }
        ids.push(id.clone());
        ids.retain(|id| index.names_of(id).is_empty());
        index.images.retain(|id, _| !ids.contains(id));
        let deleted = ids.contains(&id).then(|| id.to_string());
        Ok(Removed { untagged, deleted })
    }

    /// Prevents sweeps until the returned guard is dropped. Must be called before parts of a new image are added.
    pub(crate) fn begin_ingest(&self) -> IngestGuard {
        locked(&self.inner.activity).running += 1;
        IngestGuard {
            store: self.clone(),
        }
    }

    /// Removes blobs and layers that neither an image nor a container uses.
    pub(super) fn sweep(&self) -> Result<()> {
        {
            let mut activity = locked(&self.inner.activity);
            if activity.running > 0 {
                activity.sweep_wanted = true;
                return Ok(());
            }
            // No pull can start while this lock is held. Moving and unlinking files is fast.
            let blobs = locked(&self.inner.index).blobs();
            self.inner.blobs.sweep(|digest| blobs.contains(digest))?;
            self.move_unused_layers()?;
        }
        self.delete_moved_layers()
    }

    /// Removes the layers and blobs that a power failure may have left incomplete. No pull or build may be running.
    ///
    /// # Errors
    /// An I/O error.
    pub fn remove_unsynced(&self) -> Result<()> {
        let committed = locked(&self.inner.index).blobs();
        self.inner
            .blobs
            .remove_damaged(|digest| committed.contains(digest))?;
        self.move_unused_layers()?;
        self.delete_moved_layers()
    }

    /// Moves unused layers to `tmp`, where [`ImageStore::delete_moved_layers`] deletes them.
    fn move_unused_layers(&self) -> Result<()> {
        let used: BTreeSet<Digest> = snapshot::layers_in_use(&self.inner.data_dir)?
            .into_iter()
            .filter_map(|(layer, _)| format!("sha256:{layer}").parse().ok())
            .collect();
        let chains = locked(&self.inner.index).chains();
        self.inner
            .layers
            .sweep(|chain| chains.contains(chain) || used.contains(chain))
    }

    /// Deletes the layers that sweeps have moved to `tmp`, which may take a while. Other files in `tmp` may belong
    /// to a pull.
    fn delete_moved_layers(&self) -> Result<()> {
        let tmp = &self.inner.tmp;
        for entry in fs::read_dir(tmp).map_err(Error::file("cannot list", tmp))? {
            let entry = entry.map_err(Error::file("cannot list", tmp))?;
            if entry.file_name().to_string_lossy().starts_with("gone-") {
                let removed = match entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                    true => fs::remove_dir_all(entry.path()),
                    false => fs::remove_file(entry.path()),
                };
                match removed {
                    // Another sweep has deleted it.
                    Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
                    other => other.map_err(Error::file("cannot remove", &entry.path()))?,
                }
            }
        }
        Ok(())
    }
}

fn familiar_name(text: &str) -> String {
    text.parse::<Variant>()
        .map_or_else(|_| text.to_owned(), |reference| reference.familiar())
}
