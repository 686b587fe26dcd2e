//! Protects the images that a caller needs later, and removes those that it has given up.

use std::collections::{BTreeMap, BTreeSet};

use tokio::sync::watch;

use super::index::Index;
use super::locks::locked;
use super::{ImageStore, find};
use crate::{Digest, Result};

/// An image in the index. Unlike a summary, it needs no file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Entry {
    /// Its names, each with the digest that a registry has returned for it.
    pub names: Vec<(String, Option<String>)>,
    /// When it last got one of these names, in milliseconds since 1970.
    pub named_at_ms: u64,
}

impl ImageStore {
    /// Sets the images, by id or name, that no prune and no limit of the cache removes.
    pub fn keep(&self, references: Vec<String>) {
        *locked(&self.inner.kept) = references;
    }

    /// Returns the ids of these images.
    #[must_use]
    pub fn kept(&self) -> BTreeSet<String> {
        let index = locked(&self.inner.index);
        self.kept_in(&index).iter().map(Digest::to_string).collect()
    }

    pub(super) fn kept_in(&self, index: &Index) -> BTreeSet<Digest> {
        let kept = locked(&self.inner.kept);
        let found = kept.iter().filter_map(|text| find(index, text).ok()?);
        found.map(|(id, _)| id).collect()
    }

    /// Returns the id for a name or an id, without reading a file.
    #[must_use]
    pub fn id_of(&self, reference: &str) -> Option<String> {
        let text = self.stored_as(reference);
        let (id, _) = find(&locked(&self.inner.index), text).ok()??;
        Some(id.to_string())
    }

    /// Returns all images by their ids.
    #[must_use]
    pub fn entries(&self) -> BTreeMap<String, Entry> {
        let index = locked(&self.inner.index);
        let ids = index.images.keys();
        let mut entries = BTreeMap::from_iter(ids.map(|id| (id.to_string(), Entry::default())));
        for (text, name) in &index.names {
            if let Some(entry) = entries.get_mut(&name.id.to_string()) {
                let digest = name.digest.as_ref().map(Digest::to_string);
                entry.names.push((text.clone(), digest));
                entry.named_at_ms = entry.named_at_ms.max(name.at_ms);
            }
        }
        entries
    }

    /// Returns a channel that is marked whenever images or names change.
    #[must_use]
    pub fn changes(&self) -> watch::Receiver<()> {
        self.inner.changed.subscribe()
    }

    /// Removes the names that these images had in an earlier listing, and the names in `steps`. An image that is left
    /// without a name goes, too. Kept images stay, and so do the layers of containers. Blocking.
    ///
    /// # Errors
    /// The store cannot be written.
    pub fn release(
        &self,
        images: &BTreeMap<String, Entry>,
        steps: &BTreeSet<String>,
    ) -> Result<()> {
        self.change_index(|index| {
            let kept = self.kept_in(index);
            let mut loose = BTreeSet::from_iter(images.keys().filter_map(|id| id.parse().ok()));
            index.names.retain(|text, name| {
                // A name may have moved to a new image since the listing.
                let mut listed = images
                    .get(&name.id.to_string())
                    .into_iter()
                    .flat_map(|entry| &entry.names);
                let is_listed = steps.contains(text) || listed.any(|(own, _)| own == text);
                let is_released = is_listed && !kept.contains(&name.id);
                loose.extend(is_released.then(|| name.id.clone()));
                !is_released
            });
            for id in index.names.values().map(|name| &name.id).chain(&kept) {
                loose.remove(id);
            }
            index.images.retain(|id, _| !loose.contains(id));
            Ok(())
        })?;
        self.sweep()
    }
}
