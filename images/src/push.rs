//! Pushes images: uploads the parts that the registry does not have.

use std::fs::File;
use std::io;

use futures_util::{StreamExt, TryStreamExt, stream};

use crate::archive::{INDEX_TYPE, index, manifest, platform_entry};
use crate::compress::Compressor;
use crate::copy::Tree;
use crate::digest::copy_hashed;
use crate::registry::Progress;
use crate::registry::manifest::MANIFEST_TYPE;
use crate::registry::{Access, Registry, push_error, tagged};
use crate::store::{Blob, Layer, is_demo};
use crate::{
    Credentials, Digest, Error, ImageStore, PullProgress, Reference, Result, Variant, limits,
};

impl ImageStore {
    /// Uploads an image to the registry in its name, as an index if it has variants. Returns its digest there.
    ///
    /// # Errors
    /// [`Error::NotFound`], [`Error::Reference`], [`Error::NoArchive`], or [`Error::Push`] with the registry's answer.
    pub async fn push(
        &self,
        name: &str,
        credentials: &Credentials,
        progress: impl Fn(PullProgress) + Send + Sync,
    ) -> Result<Digest> {
        let reference = tagged(name)?;
        let not_found = || Error::NotFound {
            reference: reference.familiar(),
        };
        let plain = Variant::from(reference.clone());
        let image = self.named(&plain)?.ok_or_else(not_found)?;
        if is_demo(&reference) {
            return Err(Error::NoArchive {
                reference: reference.familiar(),
            });
        }
        let images = [vec![(plain, image.id.parse()?)], self.variants(name)].concat();
        let _ingest = self.begin_ingest();
        let upload = async {
            let registry =
                Registry::connect(&reference, Access::Push, credentials, &progress).await?;
            let mut entries = Vec::new();
            for (_, id) in &images {
                let json = self
                    .push_parts(&registry, id, &reference, &progress)
                    .await?;
                if images.len() == 1 {
                    return registry.put_manifest(&json, MANIFEST_TYPE).await;
                }
                let digest = Digest::of(json.as_bytes()).to_string();
                registry
                    .put_manifest_as(&digest, &json, MANIFEST_TYPE)
                    .await?;
                entries.push(platform_entry(&json, &self.config_json(&id.to_string())?)?);
            }
            registry.put_manifest(&index(&entries), INDEX_TYPE).await
        };
        let digest = upload
            .await
            .map_err(|error| push_error(&reference, error))?;
        for (name, id) in images {
            let layers = self.record(&id.to_string())?.1.layers;
            self.add(&id, layers, &[(name, Some(digest.clone()))])?;
        }
        Ok(digest)
    }

    /// Uploads the layers and the configuration of an image, and returns its manifest.
    async fn push_parts(
        &self,
        registry: &Registry<'_>,
        id: &Digest,
        reference: &Reference,
        progress: Progress<'_>,
    ) -> Result<String> {
        let (_, record) = self.record(&id.to_string())?;
        let layers = record.layers.iter().map(|layer| async {
            let blob = self.push_layer(registry, layer, reference).await?;
            progress(PullProgress::Ready {
                layer: blob.digest.clone(),
            });
            Ok::<_, Error>(blob)
        });
        let blobs = stream::iter(layers).buffered(limits::PULL_PARALLEL);
        let blobs: Vec<Blob> = blobs.try_collect().await?;
        let config = Blob {
            size: self.blobs().open_blob(id)?.1,
            digest: id.clone(),
        };
        self.push_blob(registry, &config).await?;
        let descriptors = blobs.iter().map(|blob| self.descriptor(blob));
        Ok(manifest(&config, &descriptors.collect::<Result<Vec<_>>>()?))
    }

    async fn push_layer(
        &self,
        registry: &Registry<'_>,
        layer: &Layer,
        reference: &Reference,
    ) -> Result<Blob> {
        let (store, layer, name) = (self.clone(), layer.clone(), reference.familiar());
        let compressing = host_ops::task::spawn_blocking(move || store.compressed(&layer, &name));
        let blob = compressing
            .await
            .map_err(Error::io("a task of the image store failed"))??;
        self.push_blob(registry, &blob).await?;
        Ok(blob)
    }

    /// Uploads a blob unless the registry has it.
    async fn push_blob(&self, registry: &Registry<'_>, blob: &Blob) -> Result<()> {
        // An image may contain the same layer several times.
        let lock = self.downloads().get(blob.digest.hex());
        let _guard = lock.lock().await;
        if registry.has(&blob.digest).await? {
            return Ok(());
        }
        let path = self.blobs().path(&blob.digest);
        registry.upload(blob, &path).await
    }

    /// Returns the compressed archive of a layer. Layers of builds and commits are stored without one: it is created here,
    /// and kept for the next push. Blocking.
    ///
    /// # Errors
    /// [`Error::NoArchive`] for the layer of the built-in image, whose digest is not that of an archive.
    pub(crate) fn compressed(&self, layer: &Layer, image: &str) -> Result<Blob> {
        match self.compress(layer)? {
            Compressed::Stored(blob) => Ok(blob),
            Compressed::BuiltIn { .. } => Err(Error::NoArchive {
                reference: image.to_owned(),
            }),
        }
    }

    /// Does the same, also for the layer of the built-in image.
    pub(crate) fn compress(&self, layer: &Layer) -> Result<Compressed> {
        let is_plain = |blob: &&Blob| blob.digest == layer.diff_id;
        if let Some(blob) = layer.blob.as_ref().filter(|blob| !is_plain(blob)) {
            return Ok(Compressed::Stored(blob.clone()));
        }
        self.compress_once(&layer.diff_id, || self.write_compressed(layer))
    }

    fn write_compressed(&self, layer: &Layer) -> Result<Compressed> {
        let file = tempfile::Builder::new()
            .prefix("layer-")
            .tempfile_in(self.tmp());
        let mut file = file.map_err(Error::file("cannot create a file in", self.tmp()))?;
        let mut archive = Compressor::new(file.as_file_mut());
        let failed = Error::io("cannot compress a layer");
        match &layer.blob {
            Some(blob) => {
                let (mut content, _) = self.blobs().open_blob(&blob.digest)?;
                io::copy(&mut content, &mut archive).map_err(failed)?;
            }
            None => {
                Tree::open(&self.layers().tree(&layer.chain))?.pack_layer(&mut archive)?;
            }
        }
        let diff_id = archive
            .finish()
            .map_err(Error::io("cannot compress a layer"))?;
        let mut content = File::open(file.path()).map_err(Error::io("cannot read a layer"))?;
        let hashed = copy_hashed(&mut content, &mut io::sink(), limits::BLOB_BYTES);
        let (digest, size) = hashed.map_err(Error::io("cannot read a layer"))?;
        let blob = Blob { digest, size };
        if diff_id != layer.diff_id {
            return Ok(Compressed::BuiltIn {
                file,
                blob,
                diff_id,
            });
        }
        self.blobs().adopt(file.path(), &blob.digest)?;
        file.as_file()
            .sync_all()
            .and_then(|()| host_ops::file::sync_parent(&self.blobs().path(&blob.digest)))
            .map_err(Error::io("cannot store a layer"))?;
        self.replace_blob(&layer.diff_id, &blob)?;
        Ok(Compressed::Stored(blob))
    }
}

/// The compressed archive of a layer.
pub(crate) enum Compressed {
    Stored(Blob),
    /// The archive of the built-in layer, which has another digest than the layer.
    BuiltIn {
        file: tempfile::NamedTempFile,
        blob: Blob,
        diff_id: Digest,
    },
}
