//! The index of the store: all images, their names and their parts.
//!
//! The index is a single file that is replaced atomically. An image is only added when all its parts are on the
//! disk.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

use host_ops::space::spare;
use serde::{Deserialize, Serialize};

use crate::blobs::Blob;
use crate::clock::now_ms;
use crate::{Digest, Error, Result, Variant, limits};

const VERSION: u32 = 1;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Index {
    version: u32,
    /// By id, which is the digest of the configuration. Each change copies the index, so its large parts are shared.
    pub(crate) images: BTreeMap<Digest, Arc<Record>>,
    /// By the normalized text of a [`Variant`].
    pub(crate) names: BTreeMap<String, Name>,
    /// Images that lost a name to another image, with the time when they got it.
    #[serde(default)]
    pub(crate) replaced: BTreeMap<Digest, u64>,
}

/// The parts of an image besides its configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    /// From bottom to top.
    pub(crate) layers: Vec<Layer>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Layer {
    /// Digest of the uncompressed archive.
    pub(crate) diff_id: Digest,
    /// The chain id, which names the directory of the unpacked layer. It also depends on the layers below.
    pub(crate) chain: Digest,
    /// Total size of the files, in bytes.
    pub(crate) bytes: u64,
    /// The compressed layer. `None` for the built-in image, which is created locally.
    pub(crate) blob: Option<Blob>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Name {
    pub(crate) id: Digest,
    /// Digest of the manifest or index in the registry.
    pub(crate) digest: Option<Digest>,
    /// Time when the name was last resolved to this image, in milliseconds since 1970. 0 means unknown.
    #[serde(default)]
    pub(crate) at_ms: u64,
    /// The id that the image had in Docker, if it was copied from there under this name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) docker_id: Option<String>,
    /// Whether an archive has set the name. The digest does not tell, because an OCI layout has one, too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_loaded: bool,
}

impl Name {
    pub(crate) fn new(id: Digest, digest: Option<Digest>, at_ms: u64) -> Name {
        Name {
            id,
            digest,
            at_ms,
            docker_id: None,
            is_loaded: false,
        }
    }
}

/// An image whose parts are in the store. Each name has the digest that the registry returned for it.
#[derive(Debug)]
pub(crate) struct NewImage {
    pub(crate) id: Digest,
    pub(crate) layers: Vec<Layer>,
    pub(crate) names: Vec<(Variant, Option<Digest>)>,
}

impl Default for Index {
    fn default() -> Index {
        Index {
            version: VERSION,
            images: BTreeMap::new(),
            names: BTreeMap::new(),
            replaced: BTreeMap::new(),
        }
    }
}

impl Index {
    /// Reads the index. A missing file is an empty index.
    pub(super) fn read(path: &Path) -> Result<Index> {
        let file = match File::open(path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Index::default()),
            Err(error) => return Err(Error::file("cannot open", path)(error)),
        };
        let mut text = Vec::new();
        let limit = limits::INDEX_FILE_BYTES;
        file.take(limit)
            .read_to_end(&mut text)
            .map_err(Error::file("cannot read", path))?;
        let damaged = |reason: String| Error::malformed(format!("`{}`", path.display()), reason);
        let index: Index = serde_json::from_slice(&text).map_err(|e| damaged(e.to_string()))?;
        if index.version != VERSION {
            return Err(damaged(format!(
                "format {} is not supported by this version of orc",
                index.version
            )));
        }
        Ok(index)
    }

    /// Replaces the file atomically and durably. On a full disk, that works unless the index has grown.
    pub(super) fn write(&self, path: &Path) -> Result<()> {
        let text = serde_json::to_vec(self).map_err(|e| Error::malformed("image index", e))?;
        spare::replace(path, &text, true).map_err(Error::file("cannot write", path))
    }

    /// Sets a name. Unless its image comes from a registry, it replaces all variants, too.
    pub(super) fn set_name(&mut self, text: String, name: Name) {
        let stale = self.variants(&text).filter(|_| name.digest.is_none());
        for variant in Vec::from_iter(stale.map(|(variant, _)| variant.clone())) {
            let old = self.names.remove(&variant);
            self.replaced.extend(old.map(|old| (old.id, old.at_ms)));
        }
        self.set_one_name(text, name);
    }

    /// Sets a name, and leaves its variants alone.
    pub(super) fn set_one_name(&mut self, text: String, name: Name) {
        let id = name.id.clone();
        if let Some(old) = self.names.insert(text, name).filter(|old| old.id != id) {
            self.replaced.insert(old.id, old.at_ms);
        }
    }

    /// Returns the names that consist of a plain one and a processor.
    pub(super) fn variants(&self, plain: &str) -> impl Iterator<Item = (&String, &Name)> + use<'_> {
        // `$` is the character after `#`.
        self.names.range(format!("{plain}#")..format!("{plain}$"))
    }

    pub(super) fn add(&mut self, images: Vec<NewImage>) {
        let mut names = Vec::new();
        for NewImage {
            id,
            layers,
            names: own,
        } in images
        {
            names.extend(
                own.into_iter()
                    .map(|(variant, digest)| (variant, id.clone(), digest)),
            );
            self.images.insert(id, Arc::new(Record { layers }));
        }
        // A plain name that came later would remove its variants.
        names.sort_by_key(|(variant, ..)| variant.processor.is_some());
        for (variant, id, digest) in names {
            let at_ms = now_ms();
            self.set_name(variant.to_string(), Name::new(id, digest, at_ms));
        }
    }

    /// Returns the ids that start with these hexadecimal digits.
    pub(super) fn ids_with_prefix<'a>(&'a self, hex: &'a str) -> impl Iterator<Item = &'a Digest> {
        self.images
            .keys()
            .filter(move |id| id.hex().starts_with(hex))
    }

    pub(super) fn names_of(&self, id: &Digest) -> Vec<String> {
        self.names
            .iter()
            .filter(|(_, name)| name.id == *id)
            .map(|(text, _)| text.clone())
            .collect()
    }

    /// Returns the digests of all blobs that belong to an image.
    pub(super) fn blobs(&self) -> BTreeSet<Digest> {
        let layers = self.images.values().flat_map(|record| &record.layers);
        let blobs = layers
            .filter_map(|layer| layer.blob.as_ref())
            .map(|blob| blob.digest.clone());
        blobs.chain(self.images.keys().cloned()).collect()
    }

    /// Returns the chain ids of all layers.
    pub(super) fn chains(&self) -> BTreeSet<Digest> {
        self.images
            .values()
            .flat_map(|record| &record.layers)
            .map(|layer| layer.chain.clone())
            .collect()
    }
}
