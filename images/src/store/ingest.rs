//! Functions of the store for the code that pulls, loads and creates images.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::Arriving;
use super::index::{Layer, Name, NewImage, Record};
use super::layers::Layers;
use super::locks::{KeyedLocks, locked};
use super::{Found, ImageStore, find, find_named};
use crate::blobs::Blob;
use crate::blobs::Blobs;
use crate::clock::now_ms;
use crate::push::Compressed;
use crate::{Digest, Error, Image, Result, Variant};

impl ImageStore {
    pub(crate) fn blobs(&self) -> &Blobs {
        &self.inner.blobs
    }

    pub(crate) fn layers(&self) -> &Layers {
        &self.inner.layers
    }

    pub(crate) fn downloads(&self) -> &KeyedLocks<tokio::sync::Mutex<()>> {
        &self.inner.downloads
    }

    pub(crate) fn tmp(&self) -> &Path {
        &self.inner.tmp
    }

    pub(crate) fn demo_executable(&self) -> Option<PathBuf> {
        locked(&self.inner.demo).clone()
    }

    /// Returns the image with this name. Does not look for ids.
    pub(crate) fn named(&self, name: &Variant) -> Result<Option<Image>> {
        let name = self.stored_as(&name.to_string()).parse()?;
        let index = locked(&self.inner.index);
        let found = find_named(&index, &name)
            .and_then(|(id, name)| Found::in_index(&index, id, Some(name)));
        drop(index);
        found.map_or(Ok(None), |found| self.image(found))
    }

    /// Returns the time since the name was last resolved to its image in milliseconds, or `None` if this is
    /// unknown.
    pub(crate) fn age_ms(&self, name: &Variant) -> Option<u64> {
        let index = locked(&self.inner.index);
        let (_, text) = find_named(&index, name)?;
        let at = index.names.get(&text)?.at_ms;
        now_ms().checked_sub(at).filter(|_| at > 0)
    }

    /// Returns the id and the parts of an image.
    pub(crate) fn record(&self, reference_or_id: &str) -> Result<(Digest, Record)> {
        let text = self.stored_as(reference_or_id);
        let index = locked(&self.inner.index);
        let found = find(&index, text)?
            .and_then(|(id, _)| Some((id.clone(), index.images.get(&id)?.as_ref().clone())));
        found.ok_or_else(|| Error::NotFound {
            reference: reference_or_id.to_owned(),
        })
    }

    /// Unpacks a layer whose blob is in the store, if it is not unpacked yet. `chains` are the chain ids of all
    /// layers up to this one, from bottom to top. Blocking.
    pub(crate) fn unpack(&self, blob: &Blob, diff_id: &Digest, chains: &[Digest]) -> Result<Layer> {
        let Some((chain, below)) = chains.split_last() else {
            return Err(Error::malformed("image", "a layer without a chain id"));
        };
        let lock = self.inner.unpacking.get(chain.hex());
        let _guard = locked(&lock);
        let bytes = match self.inner.layers.bytes(chain) {
            Some(bytes) => self.check_blob(blob, diff_id, chain).map(|()| bytes)?,
            None => {
                let (content, size) = self.inner.blobs.open_blob(&blob.digest)?;
                let unpacked =
                    self.layers()
                        .unpack((content, &|| size), &blob.digest, diff_id, chain, below);
                unpacked.map_err(|error| match error {
                    hostile @ Error::Hostile { .. } => hostile,
                    other => Error::Layer {
                        layer: blob.digest.clone(),
                        source: Box::new(other),
                    },
                })?
            }
        };
        Ok(Layer {
            diff_id: diff_id.clone(),
            chain: chain.clone(),
            bytes,
            blob: Some(blob.clone()),
        })
    }

    /// Checks the blob of a layer that is unpacked already. Other images will share it, and send it to other stores.
    fn check_blob(&self, blob: &Blob, diff_id: &Digest, chain: &Digest) -> Result<()> {
        if blob.digest == *diff_id
            || self.layers().comes_from(chain, &blob.digest)
            || self.compressed_blob(diff_id).as_ref() == Some(blob)
        {
            return Ok(());
        }
        let (content, size) = self.blobs().open_blob(&blob.digest)?;
        match crate::unpack::diff_id_of(content, size)? {
            actual if actual == *diff_id => Ok(()),
            actual => Err(Error::Mismatch {
                what: "digest of an unpacked layer",
                expected: diff_id.clone(),
                actual,
            }),
        }
    }

    /// Returns a compressed blob that an image has for a layer with this content.
    fn compressed_blob(&self, diff_id: &Digest) -> Option<Blob> {
        (locked(&self.inner.index).images.values())
            .flat_map(|image| &image.layers)
            .filter(|layer| layer.diff_id == *diff_id)
            .find_map(|layer| layer.blob.clone().filter(|blob| blob.digest != *diff_id))
    }

    /// Unpacks a layer while its blob arrives. The layer counts only if its content has the right digest. After a failure,
    /// [`ImageStore::unpack`] begins again with the checked blob, and reports the reason. Blocking.
    pub(crate) fn unpack_early(&self, blob: Arriving, diff_id: &Digest, chains: &[Digest]) {
        let Some((chain, below)) = chains.split_last() else {
            return;
        };
        // The pull may be cancelled before this thread ends.
        let _ingest = self.begin_ingest();
        let lock = self.inner.unpacking.get(chain.hex());
        let _guard = locked(&lock);
        if self.layers().bytes(chain).is_none() {
            let (arrived, name) = (blob.arrived(), blob.digest.clone());
            let content = std::io::BufReader::with_capacity(crate::limits::COPY_BUFFER_BYTES, blob);
            let _ = self
                .layers()
                .unpack((content, &arrived), &name, diff_id, chain, below);
        }
    }

    /// Returns the longest run of bottom layers with these contents that an image of the store has.
    pub(crate) fn shared_layers(&self, diff_ids: &[Digest]) -> Vec<Layer> {
        let index = locked(&self.inner.index);
        let shared = index.images.values().map(|image| {
            let pairs = image.layers.iter().zip(diff_ids);
            &image.layers[..pairs.take_while(|(own, id)| own.diff_id == **id).count()]
        });
        shared
            .max_by_key(|layers| layers.len())
            .unwrap_or_default()
            .to_vec()
    }

    /// Compresses a layer, unless a call that ran at the same time has done that.
    pub(crate) fn compress_once(
        &self,
        diff_id: &Digest,
        compress: impl FnOnce() -> Result<Compressed>,
    ) -> Result<Compressed> {
        let lock = self.inner.unpacking.get(&format!("compress {diff_id}"));
        let _guard = locked(&lock);
        let found = self.compressed_blob(diff_id);
        found.map_or_else(compress, |blob| Ok(Compressed::Stored(blob)))
    }

    /// Makes the writable layer of a container a layer of the store, unless that exists. `chains` are as for
    /// [`ImageStore::unpack`]. Blocking.
    pub(crate) fn move_layer(
        &self,
        upper: &Path,
        diff_id: &Digest,
        chains: &[Digest],
        bytes: u64,
    ) -> Result<Layer> {
        let Some(chain) = chains.last() else {
            return Err(Error::malformed("image", "a layer without a chain id"));
        };
        let lock = self.inner.unpacking.get(chain.hex());
        let _guard = locked(&lock);
        if self.inner.layers.bytes(chain).is_none() {
            // The target is an empty directory, which a rename replaces.
            let fill = |tree: &Path| {
                std::fs::rename(upper, tree).map_err(Error::file("cannot move", upper))?;
                Ok(bytes)
            };
            self.inner.layers.build(diff_id, chain, fill)?;
        }
        Ok(Layer {
            diff_id: diff_id.clone(),
            chain: chain.clone(),
            bytes,
            blob: None,
        })
    }

    /// Adds an image and its names to the index, after syncing its layers. Blocking.
    pub(crate) fn commit(
        &self,
        id: &Digest,
        layers: Vec<Layer>,
        names: &[(Variant, Option<Digest>)],
    ) -> Result<()> {
        self.inner.layers.sync()?;
        self.add(id, layers, names)
    }

    /// Uses another blob for all layers with this diff id. The next sweep removes the old one.
    pub(crate) fn replace_blob(&self, diff_id: &Digest, blob: &Blob) -> Result<()> {
        self.change_index(|index| {
            let has_layer = |layer: &&mut Layer| layer.diff_id == *diff_id;
            for image in index.images.values_mut() {
                if image.layers.iter().any(|layer| layer.diff_id == *diff_id) {
                    let layers = Arc::make_mut(image).layers.iter_mut();
                    layers
                        .filter(has_layer)
                        .for_each(|layer| layer.blob = Some(blob.clone()));
                }
            }
            Ok(())
        })
    }

    /// Like [`ImageStore::commit`], but for the images of an archive. Records that their names were loaded.
    pub(crate) fn commit_loaded(&self, images: Vec<NewImage>) -> Result<()> {
        self.inner.layers.sync()?;
        let names = images.iter().flat_map(|image| &image.names);
        let names = Vec::from_iter(names.map(|(name, _)| name.to_string()));
        self.change_index(|index| {
            index.add(images);
            for text in &names {
                if let Some(name) = index.names.get_mut(text) {
                    name.is_loaded = true;
                }
            }
            Ok(())
        })
    }

    /// Adds the copy of an image that another store has under this name. Its variants may arrive before or after it.
    pub(crate) fn commit_copy(&self, image: NewImage, name: Option<&Variant>) -> Result<()> {
        self.inner.layers.sync()?;
        self.change_index(|index| {
            if let Some(name) = name {
                let (id, digest, at_ms) =
                    (image.id.clone(), name.reference.digest().cloned(), now_ms());
                index.set_one_name(name.to_string(), Name::new(id, digest, at_ms));
            }
            index.add(vec![NewImage {
                names: Vec::new(),
                ..image
            }]);
            Ok(())
        })
    }

    /// Like [`ImageStore::commit`], but for layers that were synced before.
    pub(crate) fn add(
        &self,
        id: &Digest,
        layers: Vec<Layer>,
        names: &[(Variant, Option<Digest>)],
    ) -> Result<()> {
        let image = NewImage {
            id: id.clone(),
            layers,
            names: names.to_vec(),
        };
        self.change_index(|index| {
            index.add(vec![image]);
            Ok(())
        })
    }
}
