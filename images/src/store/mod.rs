//! The image store. Complete images are listed in the index. Everything else can be deleted.
//!
//! ```text
//! <data_dir>/images/
//!   index.json          names and images; written last, and replaced atomically
//!   index.spare         takes the place of index.json on a full disk
//!   journal             results of build steps that index.json does not have yet
//!   blobs/sha256/<hex>  configurations and compressed layers with checked digests
//!   blobs/partial/<hex> incomplete downloads, which the next pull continues
//!   layers/<chain>/fs   unpacked layers, which overlayfs mounts
//!   tmp/                emptied at each start
//!   lock                locked by the process that has the store open
//! ```

mod gc;
mod index;
mod ingest;
mod journal;
mod keep;
mod layers;
mod locks;
mod names;
mod prune;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use super::config::{self, Parsed};
use super::{Digest, Error, Image, ImageSummary, Reference, Result, limits};

use crate::blobs::Blobs;
pub(super) use crate::blobs::{Arriving, Blob};
use gc::Activity;
pub use gc::Removed;
use index::Index;
pub(super) use index::{Layer, NewImage, Record};
use journal::Journal;
pub use keep::Entry;
use layers::Layers;
pub(super) use layers::chain_ids;
pub(super) use locks::KeyedLocks;
pub(super) use locks::locked;
use names::{find, find_named, parse_new_name};
pub use prune::{CacheLimit, Trimmed};

/// The images of an engine, in `<data_dir>/images`. Cheap to clone. Only one process can open it.
#[derive(Clone, Debug)]
pub struct ImageStore {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    data_dir: PathBuf,
    index_file: PathBuf,
    tmp: PathBuf,
    blobs: Blobs,
    layers: Layers,
    index: Mutex<Index>,
    journal: Journal,
    /// See [`ImageStore::keep`].
    kept: Mutex<Vec<String>>,
    changed: tokio::sync::watch::Sender<()>,
    activity: Mutex<Activity>,
    /// Locks for each reference that is pulled, and for each blob that is downloaded.
    downloads: KeyedLocks<tokio::sync::Mutex<()>>,
    /// Locks for each layer that is unpacked.
    unpacking: KeyedLocks<Mutex<()>>,
    demo: Mutex<Option<PathBuf>>,
    /// The kernel releases the lock when the process exits.
    _lock: Lock,
}

/// Unlocks its file explicitly, because a fork keeps a copy of the descriptor until it executes its program.
#[derive(Debug)]
struct Lock(File);

impl Drop for Lock {
    fn drop(&mut self) {
        let _ = self.0.unlock();
    }
}

impl ImageStore {
    /// Opens the store, or creates it. Removes the remains of interrupted pulls that cannot be continued.
    ///
    /// # Errors
    /// [`Error::Busy`] if this or another process has the store open, or an I/O error.
    pub fn open(data_dir: &Path) -> Result<ImageStore> {
        let dir = data_dir.join("images");
        let tmp = dir.join("tmp");
        fs::create_dir_all(&dir).map_err(Error::file("cannot create", &dir))?;
        // Layers contain setuid programs, which must not be accessible outside of containers.
        fs::set_permissions(&dir, Permissions::from_mode(0o700))
            .map_err(Error::file("cannot protect", &dir))?;
        let lock = lock(&dir)?;
        empty(&tmp).map_err(Error::file("cannot empty", &tmp))?;
        let index_file = dir.join("index.json");
        let mut index = Index::read(&index_file)?;
        let store = ImageStore {
            inner: Arc::new(Inner {
                data_dir: data_dir.to_owned(),
                blobs: Blobs::open(&dir.join("blobs"))?,
                layers: Layers::open(&dir.join("layers"), &tmp)?,
                journal: Journal::open(&dir.join("journal"), &mut index)?,
                index: Mutex::new(index),
                kept: Mutex::default(),
                changed: Default::default(),
                activity: Mutex::default(),
                downloads: KeyedLocks::default(),
                unpacking: KeyedLocks::default(),
                demo: Mutex::default(),
                index_file,
                tmp,
                _lock: lock,
            }),
        };
        store.remove_unsynced()?;
        store.prepare_spare_index();
        crate::owners::restore(&dir)
            .map_err(Error::file("cannot restore the owners of files in", &dir))?;
        Ok(store)
    }

    /// Sets the executable for [`crate::DEMO_REFERENCE`], usually `/proc/self/exe`.
    pub fn with_demo(self, executable: &Path) -> ImageStore {
        *locked(&self.inner.demo) = Some(executable.to_owned());
        self
    }

    /// Returns the image with this name, id, or unambiguous id prefix, or `None` if it is missing or incomplete.
    ///
    /// # Errors
    /// [`Error::Ambiguous`], or an I/O error. Text that is neither a name nor an id is not an error.
    pub fn get(&self, reference_or_id: &str) -> Result<Option<Image>> {
        let text = self.stored_as(reference_or_id);
        let index = locked(&self.inner.index);
        let found =
            find(&index, text)?.and_then(|(id, reference)| Found::in_index(&index, id, reference));
        drop(index);
        found.map_or(Ok(None), |found| self.image(found))
    }

    /// Returns all images, sorted by their first names.
    ///
    /// # Errors
    /// The configuration of an image cannot be read.
    pub fn list(&self) -> Result<Vec<ImageSummary>> {
        self.list_matching(&|_| true)
    }

    /// Returns the OCI configuration of an image.
    ///
    /// # Errors
    /// The id is invalid, or the configuration cannot be read.
    pub fn config_json(&self, id: &str) -> Result<Vec<u8>> {
        self.inner.blobs.read(&id.parse()?, limits::CONFIG_BYTES)
    }

    /// Returns the size of each layer of an image in bytes, from bottom to top.
    ///
    /// # Errors
    /// [`Error::NotFound`].
    pub fn layer_bytes(&self, id: &str) -> Result<Vec<u64>> {
        let layers = self.record(id)?.1.layers;
        Ok(layers.iter().map(|layer| layer.bytes).collect())
    }

    /// Does the same as [`ImageStore::list`] for the image with this id.
    ///
    /// # Errors
    /// The id is invalid, or the configuration cannot be read.
    pub fn list_one(&self, id: &str) -> Result<Vec<ImageSummary>> {
        let wanted: Digest = id.parse()?;
        self.list_matching(&|id| *id == wanted)
    }

    fn list_matching(&self, matches: &dyn Fn(&Digest) -> bool) -> Result<Vec<ImageSummary>> {
        // The configurations are read without the lock.
        let mut images = BTreeMap::new();
        {
            let index = locked(&self.inner.index);
            for (id, record) in index.images.iter().filter(|(id, _)| matches(id)) {
                images.insert(id.clone(), (record.clone(), Vec::new()));
            }
            for (text, name) in &index.names {
                if let Some((_, names)) = images.get_mut(&name.id) {
                    names.push((text.clone(), name.clone()));
                }
            }
        }
        let mut list = Vec::new();
        for (id, (record, names)) in images {
            let digest = names.first().and_then(|(_, name)| name.digest.as_ref());
            list.push(ImageSummary {
                id: id.to_string(),
                digest: digest.map(Digest::to_string),
                named_at_ms: names.iter().map(|(_, name)| name.at_ms).max().unwrap_or(0),
                references: names.into_iter().map(|(text, _)| text).collect(),
                size: record.layers.iter().map(|layer| layer.bytes).sum(),
                created: self.config(&id)?.created,
            });
        }
        list.sort_by(|a, b| {
            (a.references.is_empty(), &a.references).cmp(&(b.references.is_empty(), &b.references))
        });
        Ok(list)
    }

    pub(crate) fn data_dir(&self) -> &Path {
        &self.inner.data_dir
    }

    /// Returns an image that was found in the index, or `None` if one of its parts is missing on the disk.
    fn image(&self, found: Found) -> Result<Option<Image>> {
        let layers: Vec<PathBuf> = found
            .record
            .layers
            .iter()
            .map(|layer| self.inner.layers.tree(&layer.chain))
            .collect();
        if !self.inner.blobs.has(&found.id) || !layers.iter().all(|layer| layer.is_dir()) {
            return Ok(None);
        }
        let parsed = self.config(&found.id)?;
        Ok(Some(Image {
            id: found.id.to_string(),
            digest: found.digest.as_ref().map(Digest::to_string),
            reference: found.reference,
            config: parsed.config,
            processor: parsed.processor,
            layers,
            size: found.record.layers.iter().map(|layer| layer.bytes).sum(),
            created: parsed.created,
        }))
    }

    fn config(&self, id: &Digest) -> Result<Parsed> {
        config::parse(&self.inner.blobs.read(id, limits::CONFIG_BYTES)?)
    }

    /// Changes the index on the disk, and then in memory.
    fn change_index<T>(&self, change: impl FnOnce(&mut Index) -> Result<T>) -> Result<T> {
        let mut current = locked(&self.inner.index);
        let mut next = current.clone();
        let result = change(&mut next)?;
        next.replaced.retain(|id, _| next.images.contains_key(id));
        if next != *current {
            self.write_index(&next)?;
            *current = next;
            self.inner.changed.send_replace(());
        }
        Ok(result)
    }

    /// Writes the index file, after the files of all images are on the disk.
    fn write_index(&self, index: &Index) -> Result<()> {
        if !self.inner.journal.is_empty() {
            self.inner.layers.sync()?;
        }
        index.write(&self.inner.index_file)?;
        self.inner.journal.clear()?;
        self.prepare_spare_index();
        Ok(())
    }

    /// Allocates the space that removing an image needs, which is enough for the index and its journal.
    fn prepare_spare_index(&self) {
        let index_file = &self.inner.index_file;
        let index_bytes = fs::metadata(index_file).map_or(0, |file| file.len());
        let journal_bytes = self.inner.journal.bytes();
        // An image that has lost its name gets an entry that the journal does not show.
        host_ops::space::spare::prepare(index_file, index_bytes + 2 * journal_bytes);
    }
}

/// An image in the index.
struct Found {
    id: Digest,
    /// The name that it was found by, or else its first name.
    reference: String,
    digest: Option<Digest>,
    record: Arc<Record>,
}

impl Found {
    fn in_index(index: &Index, id: Digest, reference: Option<String>) -> Option<Found> {
        let record = index.images.get(&id)?.clone();
        let reference = reference.or_else(|| index.names_of(&id).into_iter().next());
        let reference = reference.unwrap_or_default();
        let name = index.names.get(&reference);
        let digest = name.and_then(|name| name.digest.clone());
        Some(Found {
            id,
            reference,
            digest,
            record,
        })
    }
}

/// Returns whether the reference names the built-in image.
#[must_use]
pub fn is_demo(reference: &Reference) -> bool {
    units::is_built_in_image(&reference.to_string())
}

/// Creates a directory, or deletes its content. It stays, because a full disk has no room for a new one.
fn empty(dir: &Path) -> std::io::Result<()> {
    fs::create_dir_all(dir)?;
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        match entry.file_type()?.is_dir() {
            true => fs::remove_dir_all(entry.path())?,
            false => fs::remove_file(entry.path())?,
        }
    }
    Ok(())
}

fn lock(dir: &Path) -> Result<Lock> {
    use rustix::fs::{FlockOperation, flock};
    let path = dir.join("lock");
    let file = File::create(&path).map_err(Error::file("cannot create", &path))?;
    match flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(Lock(file)),
        Err(rustix::io::Errno::WOULDBLOCK) => Err(Error::Busy {
            path: dir.to_owned(),
        }),
        Err(error) => Err(Error::file("cannot lock", &path)(error)),
    }
}
