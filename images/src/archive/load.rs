//! Loads images from an untrusted archive.
//!
//! The files of the archive are stored under generated names. The names in the archive are only compared with each
//! other, and never used as paths.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufReader, Read};
use std::path::PathBuf;

use tar::EntryType;
use tempfile::TempDir;

use super::{
    CONTAINERD_NAME, DOCKER_MANIFEST, DockerImage, OCI_INDEX, OCI_NAME, OciIndex, blob_path,
};
use crate::digest::copy_hashed;
use crate::pull::check_layers;
use crate::registry::manifest::{self, ImageManifest, Manifest};
use crate::registry::platform::ARCHITECTURE;
use crate::store::{Blob, NewImage};
use crate::unpack::{decoder, tarball};
use crate::{Digest, Error, ImageStore, Reference, Result, config, limits};

impl ImageStore {
    /// Loads an archive of `docker save` or an OCI layout as tar, uncompressed or compressed with gzip or zstd.
    /// Returns the short names of the images, and the ids of images without a name. Blocking.
    ///
    /// # Errors
    /// The archive or an image in it is invalid. Images before the invalid one are kept.
    pub fn load(&self, archive: impl Read + Send) -> Result<Vec<String>> {
        let _ingest = self.begin_ingest();
        let spool = Spool::fill(self, archive)?;
        let (mut loaded, mut images, mut bad) = (Vec::new(), Vec::new(), None);
        for image in spool.images()? {
            match self.install(&spool, &image) {
                Ok(installed) => images.push(installed),
                Err(error) => {
                    bad = Some(error);
                    break;
                }
            }
        }
        for image in &images {
            if image.names.is_empty() {
                loaded.push(image.id.to_string());
            }
            loaded.extend(image.names.iter().map(|(name, _)| name.familiar()));
        }
        if !images.is_empty() {
            self.commit_all(images)?;
        }
        bad.map_or(Ok(loaded), Err)
    }

    /// Loads one image, selected by its id, and gives it a name. All names and other images in the archive are ignored, so
    /// that its source cannot replace images of this store. Blocking.
    ///
    /// # Errors
    /// [`Error::NotFound`] if the archive does not contain the image, or the errors of [`ImageStore::load`].
    pub fn load_one(
        &self,
        archive: impl Read + Send,
        id: &str,
        name: Option<&Reference>,
    ) -> Result<()> {
        self.load_first(archive, Some(id), name)
    }

    /// Loads the first image of an archive that has this id, if one is given.
    ///
    /// # Errors
    /// As [`ImageStore::load`].
    pub fn load_first(
        &self,
        archive: impl Read,
        id: Option<&str>,
        name: Option<&Reference>,
    ) -> Result<()> {
        let _ingest = self.begin_ingest();
        let spool = Spool::fill(self, archive)?;
        for image in spool.images()? {
            let own = spool.file(&image.config)?.digest.to_string();
            if id.is_some_and(|id| id != own) {
                continue;
            }
            let names = name.map(|name| (name.clone(), name.digest().cloned()));
            let image = NewImage {
                names: names.into_iter().collect(),
                ..self.install(&spool, &image)?
            };
            return self.commit_all(vec![image]);
        }
        Err(Error::NotFound {
            reference: id.unwrap_or_default().to_owned(),
        })
    }

    /// Adds the parts of an image to the store.
    fn install(&self, spool: &Spool, image: &ArchivedImage) -> Result<NewImage> {
        let config = spool.read(&image.config, limits::CONFIG_BYTES)?;
        let parsed = config::parse_new(&config)?;
        let mut blobs = Vec::new();
        for name in &image.layers {
            let file = spool.file(name)?;
            self.blobs().adopt(&file.path, &file.digest)?;
            blobs.push(Blob {
                digest: file.digest.clone(),
                size: file.size,
            });
        }
        let chains = check_layers(&parsed, &blobs)?;
        let mut layers = Vec::new();
        for (position, blob) in blobs.iter().enumerate() {
            layers.push(self.unpack(blob, &parsed.diff_ids[position], &chains[..=position])?);
        }
        let file = spool.file(&image.config)?;
        self.blobs().adopt(&file.path, &file.digest)?;
        let names = image
            .names
            .iter()
            .map(|name| (name.clone(), image.digest.clone()))
            .collect();
        Ok(NewImage {
            id: file.digest.clone(),
            layers,
            names,
        })
    }
}

/// An image in the archive. The strings are names of files in the archive.
struct ArchivedImage {
    config: String,
    layers: Vec<String>,
    names: Vec<Reference>,
    /// Digest of the manifest, if the archive is an OCI layout.
    digest: Option<Digest>,
}

/// The files of an archive, stored in a temporary directory.
struct Spool {
    // Deletes the files when it is dropped.
    _dir: TempDir,
    files: BTreeMap<String, SpooledFile>,
    links: BTreeMap<String, String>,
}

struct SpooledFile {
    path: PathBuf,
    digest: Digest,
    size: u64,
}

impl Spool {
    fn fill(store: &ImageStore, archive: impl Read) -> Result<Spool> {
        let tmp = store.tmp();
        let dir = tempfile::Builder::new().prefix("load-").tempdir_in(tmp);
        let dir = dir.map_err(Error::file("cannot create a directory in", tmp))?;
        let plain = decoder(BufReader::with_capacity(256 << 10, archive))
            .map_err(Error::io("cannot read the archive"))?;
        let mut reader = tarball::Reader::new(plain);
        let (mut files, mut links, mut remaining, mut count) =
            (BTreeMap::new(), BTreeMap::new(), limits::LAYER_BYTES, 0);
        while let Some(entry) = reader.next()? {
            count += 1;
            if count > limits::ARCHIVE_ENTRIES {
                let limit = limits::ARCHIVE_ENTRIES as u64;
                return Err(Error::Limit {
                    what: "number of files in the archive".into(),
                    limit,
                });
            }
            let name = normalize("", &entry.path)?;
            match entry.kind {
                EntryType::Regular | EntryType::Continuous => {
                    let path = dir.path().join(count.to_string());
                    let mut file =
                        File::create(&path).map_err(Error::file("cannot create", &path))?;
                    let (digest, size) = copy_hashed(&mut reader.data(), &mut file, remaining)
                        .map_err(Error::io("cannot read a file of the archive"))?;
                    remaining -= size;
                    files.insert(name, SpooledFile { path, digest, size });
                }
                // Old versions of Docker save each layer once, and refer to it by symbolic links.
                EntryType::Symlink => {
                    let dir = name.rsplit_once('/').map_or("", |(dir, _)| dir).to_owned();
                    links.insert(name, normalize(&dir, &entry.link)?);
                }
                EntryType::Link => {
                    links.insert(name, normalize("", &entry.link)?);
                }
                _ => {}
            }
        }
        Ok(Spool {
            _dir: dir,
            files,
            links,
        })
    }

    fn file(&self, name: &str) -> Result<&SpooledFile> {
        let mut name = normalize("", name.as_bytes())?;
        for _ in 0..=self.links.len() {
            if let Some(file) = self.files.get(&name) {
                return Ok(file);
            }
            match self.links.get(&name) {
                Some(target) => name.clone_from(target),
                None => break,
            }
        }
        Err(bad(format!(
            "it does not contain `{}`",
            name.escape_debug()
        )))
    }

    fn read(&self, name: &str, limit: u64) -> Result<Vec<u8>> {
        let file = self.file(name)?;
        if file.size > limit {
            return Err(Error::Limit {
                what: format!("size of `{}`", name.escape_debug()),
                limit,
            });
        }
        std::fs::read(&file.path).map_err(Error::file("cannot read", &file.path))
    }

    fn images(&self) -> Result<Vec<ArchivedImage>> {
        let images = if self.file(DOCKER_MANIFEST).is_ok() {
            self.docker_images()
        } else if self.file(OCI_INDEX).is_ok() {
            self.oci_images()
        } else {
            Err(bad(format!(
                "neither `{DOCKER_MANIFEST}` (docker save) nor `{OCI_INDEX}` (OCI layout) found"
            )))
        }?;
        let count = images
            .iter()
            .map(|image| image.names.len().max(1))
            .sum::<usize>();
        if count > limits::ARCHIVE_IMAGES {
            let limit = limits::ARCHIVE_IMAGES as u64;
            return Err(Error::Limit {
                what: "number of images and names in the archive".into(),
                limit,
            });
        }
        Ok(images)
    }

    fn docker_images(&self) -> Result<Vec<ArchivedImage>> {
        let json = self.read(DOCKER_MANIFEST, limits::MANIFEST_BYTES)?;
        let images: Vec<DockerImage> = serde_json::from_slice(&json).map_err(bad)?;
        let found = images.into_iter().map(|image| {
            check_count(image.layers.len())?;
            let tags = image.repo_tags.unwrap_or_default();
            let names = tags
                .iter()
                .filter(|tag| !tag.contains("<none>"))
                .map(|tag| tag.parse())
                .collect::<Result<_>>()?;
            Ok(ArchivedImage {
                config: image.config,
                layers: image.layers,
                names,
                digest: None,
            })
        });
        found.collect()
    }

    fn oci_images(&self) -> Result<Vec<ArchivedImage>> {
        let json = self.read(OCI_INDEX, limits::MANIFEST_BYTES)?;
        let index: OciIndex = serde_json::from_slice(&json).map_err(bad)?;
        if index.manifests.len() > limits::INDEX_ENTRIES {
            let limit = limits::INDEX_ENTRIES as u64;
            return Err(Error::Limit {
                what: "number of entries of the archive's index".into(),
                limit,
            });
        }
        let mut images: Vec<ArchivedImage> = Vec::new();
        for entry in index.manifests {
            let digest: Digest = entry.digest.parse()?;
            let manifest = self.oci_manifest(&digest)?;
            let annotations = entry.annotations.unwrap_or_default();
            let name = annotations
                .get(CONTAINERD_NAME)
                .or_else(|| annotations.get(OCI_NAME));
            // Ignore a tag without a repository.
            let name = name
                .filter(|name| name.contains(['/', ':']))
                .map(|name| name.parse())
                .transpose()?;
            let config = blob_path(&manifest.config.digest);
            match images.iter_mut().find(|known| known.config == config) {
                Some(known) => known.names.extend(name),
                None => images.push(ArchivedImage {
                    config,
                    layers: manifest
                        .layers
                        .iter()
                        .map(|layer| blob_path(&layer.digest))
                        .collect(),
                    names: name.into_iter().collect(),
                    digest: Some(digest),
                }),
            }
        }
        Ok(images)
    }

    /// Returns the manifest for this machine, after checking the digests of all its blobs.
    fn oci_manifest(&self, digest: &Digest) -> Result<ImageManifest> {
        let mut digest = digest.clone();
        for _ in 0..limits::INDEX_DEPTH {
            let json = self.read_checked(&digest, limits::MANIFEST_BYTES)?;
            match manifest::parse(&json, ARCHITECTURE)? {
                Manifest::Index(next) => digest = next,
                Manifest::Image(manifest) => {
                    for blob in manifest.layers.iter().chain([&manifest.config]) {
                        self.check(&blob.digest)?;
                    }
                    return Ok(manifest);
                }
            }
        }
        Err(bad("too many nested indexes"))
    }

    fn read_checked(&self, digest: &Digest, limit: u64) -> Result<Vec<u8>> {
        self.check(digest)?;
        self.read(&blob_path(digest), limit)
    }

    fn check(&self, digest: &Digest) -> Result<()> {
        let actual = &self.file(&blob_path(digest))?.digest;
        if actual == digest {
            return Ok(());
        }
        Err(Error::Mismatch {
            what: "digest of a blob",
            expected: digest.clone(),
            actual: actual.clone(),
        })
    }
}

fn check_count(layers: usize) -> Result<()> {
    if layers > limits::LAYERS {
        return Err(Error::Limit {
            what: "number of layers".into(),
            limit: limits::LAYERS as u64,
        });
    }
    Ok(())
}

/// Resolves a file name in the archive relative to `dir`, and removes `.` and `..`. The result is never used as a
/// path.
fn normalize(dir: &str, name: &[u8]) -> Result<String> {
    let name = std::str::from_utf8(name).map_err(|_| bad("a file name is not valid UTF-8"))?;
    if name.len() > limits::PATH_BYTES {
        return Err(bad("a file name is too long"));
    }
    let mut parts: Vec<&str> = Vec::new();
    for part in dir.split('/').chain(name.split('/')) {
        match part {
            "" | "." => {}
            ".." => {
                parts.pop().ok_or_else(|| {
                    bad(format!(
                        "`{}` is outside of the archive",
                        name.escape_debug()
                    ))
                })?;
            }
            part => parts.push(part),
        }
    }
    Ok(parts.join("/"))
}

fn bad(reason: impl ToString) -> Error {
    Error::malformed("image archive", reason)
}
