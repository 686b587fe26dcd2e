//! Results of build steps that the disk may not have stored yet.
//!
//! Waiting for the disk after each step would take longer than most steps. Their images are therefore only added to the
//! index in memory, and to a journal, which survives if the engine is killed. After a power failure their files may be
//! incomplete, so the journal only counts until the machine starts again. The next change of the index file includes them.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde::{Deserialize, Serialize};

use super::ImageStore;
use super::index::{Index, Layer, Name, Record};
use super::locks::locked;
use crate::clock::now_ms;
use crate::{Digest, Error, Reference, Result, limits};

/// The kernel creates a new id each time the machine starts.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

#[derive(Debug)]
pub(super) struct Journal {
    path: PathBuf,
    /// The journal may contain images that containers can use.
    has_results: AtomicBool,
}

/// Images and names that were added.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Addition {
    images: Vec<(Digest, Vec<Layer>)>,
    names: Vec<(String, Name)>,
}

impl Addition {
    fn apply(self, index: &mut Index) {
        let images = self.images.into_iter();
        index
            .images
            .extend(images.map(|(id, layers)| (id, Arc::new(Record { layers }))));
        for (text, name) in self.names {
            index.set_name(text, name);
        }
    }
}

impl Journal {
    /// Opens the journal, and adds its content to the index if the machine has not been started since.
    pub(super) fn open(path: &Path, index: &mut Index) -> Result<Journal> {
        let path = path.to_owned();
        let mut bytes = Vec::new();
        match File::open(&path) {
            Ok(file) => {
                let mut file = file.take(limits::INDEX_FILE_BYTES);
                file.read_to_end(&mut bytes)
                    .map_err(Error::file("cannot read", &path))?;
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(Error::file("cannot open", &path)(error)),
        }
        // A power failure can leave any bytes in it.
        let text = String::from_utf8_lossy(&bytes);
        let mut lines = text.lines();
        let journal = Journal {
            path,
            has_results: AtomicBool::new(!text.is_empty()),
        };
        if lines
            .next()
            .is_some_and(|boot| !boot.is_empty() && boot == boot_id())
        {
            // The last line is incomplete if the engine was killed while it wrote.
            let additions = lines.map_while(|line| serde_json::from_str::<Addition>(line).ok());
            additions.for_each(|addition| addition.apply(index));
        } else {
            journal.clear()?;
        }
        Ok(journal)
    }

    pub(super) fn is_empty(&self) -> bool {
        !self.path.exists()
    }

    pub(super) fn bytes(&self) -> u64 {
        fs::metadata(&self.path).map_or(0, |file| file.len())
    }

    /// Removes the content, which the index file contains now.
    pub(super) fn clear(&self) -> Result<()> {
        self.has_results.store(false, Ordering::Relaxed);
        match fs::remove_file(&self.path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(Error::file("cannot remove", &self.path)(error))
            }
            _ => Ok(()),
        }
    }

    /// Returns whether the journal has become so large that the index file should replace it.
    fn append(&self, addition: &Addition) -> Result<bool> {
        let failed = Error::file("cannot write", &self.path);
        let mut text = String::new();
        let length = self.bytes();
        if length == 0 {
            text = boot_id() + "\n";
        }
        text += &serde_json::to_string(addition).map_err(|e| Error::malformed("journal", e))?;
        text.push('\n');
        let mut options = OpenOptions::new();
        let file = options.append(true).create(true).open(&self.path);
        let written = file.and_then(|mut file| {
            // On a full disk, an incomplete line would hide all later ones.
            file.write_all(text.as_bytes())
                .inspect_err(|_| drop(file.set_len(length)))?;
            Ok(file.metadata()?.len())
        });
        Ok(written.map_err(failed)? > limits::JOURNAL_BYTES)
    }
}

impl ImageStore {
    /// Adds an image to the index without waiting for the disk.
    pub(crate) fn add_step(
        &self,
        id: &Digest,
        layers: Vec<Layer>,
        name: Option<&Reference>,
    ) -> Result<()> {
        let name = name.map(|name| (name.to_string(), new_name(id)));
        self.append(Addition {
            images: vec![(id.clone(), layers)],
            names: name.into_iter().collect(),
        })
    }

    /// Gives a step that changed nothing another name, without waiting for the disk.
    ///
    /// # Errors
    /// [`Error::NotFound`], or the journal cannot be written.
    pub fn tag_step(&self, reference_or_id: &str, name: &str) -> Result<()> {
        let (id, _) = self.record(reference_or_id)?;
        let name: Reference = name.parse()?;
        self.append(Addition {
            names: vec![(name.to_string(), new_name(&id))],
            ..Addition::default()
        })
    }

    /// Gives the result of a build its names. Call [`ImageStore::flush_builds`] to make them durable.
    ///
    /// # Errors
    /// [`Error::NotFound`], [`Error::Reference`], or the disk fails.
    pub fn tag_build(&self, reference_or_id: &str, names: &[String]) -> Result<()> {
        let (id, _) = self.record(reference_or_id)?;
        let names = names
            .iter()
            .map(|name| Ok((super::parse_new_name(name)?.to_string(), new_name(&id))));
        let names = names.collect::<Result<Vec<_>>>()?;
        let index = locked(&self.inner.index);
        let is_new = names
            .iter()
            .any(|(name, _)| index.names.get(name).is_none_or(|known| known.id != id));
        drop(index);
        self.append(Addition {
            names,
            ..Addition::default()
        })?;
        self.inner
            .journal
            .has_results
            .fetch_or(is_new, Ordering::Relaxed);
        Ok(())
    }

    /// Waits until the disk has stored all built images that have a name. Blocking.
    ///
    /// # Errors
    /// The disk fails.
    pub fn flush_builds(&self) -> Result<()> {
        if !self.inner.journal.has_results.load(Ordering::Relaxed) {
            return Ok(());
        }
        // This writes most of the data while the index is still available.
        self.inner.layers.sync()?;
        self.write_index(&locked(&self.inner.index))
    }

    /// Records that names were used now. Unknown names do not count.
    ///
    /// # Errors
    /// The journal cannot be written.
    pub fn touch(&self, names: &[String]) -> Result<()> {
        let index = locked(&self.inner.index);
        let touched = names.iter().filter_map(|text| {
            let mut name = index.names.get(text)?.clone();
            name.at_ms = now_ms();
            Some((text.clone(), name))
        });
        let names = touched.collect();
        drop(index);
        self.append(Addition {
            names,
            ..Addition::default()
        })
    }

    fn append(&self, addition: Addition) -> Result<()> {
        let mut index = locked(&self.inner.index);
        let is_full = self.inner.journal.append(&addition)?;
        addition.apply(&mut index);
        self.prepare_spare_index();
        self.inner.changed.send_replace(());
        if is_full {
            self.write_index(&index)?;
        }
        Ok(())
    }
}

fn new_name(id: &Digest) -> Name {
    Name::new(id.clone(), None, now_ms())
}

fn boot_id() -> String {
    let id = fs::read_to_string(BOOT_ID).unwrap_or_default();
    id.trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_survive_the_engine_but_not_the_machine() {
        skip::unless_privileged();
        let directory = tempfile::tempdir().unwrap();
        let open = || ImageStore::open(directory.path()).unwrap();
        let build = |name: &str| {
            let store = open();
            let empty = store.empty_image("empty").unwrap();
            let files = store.open_files(&empty, name).unwrap();
            files
                .tree
                .create_directories(Path::new(name), (0, 0), 0o755)
                .unwrap();
            files.commit(&store, "", Some(name)).unwrap()
        };
        let journal = directory.path().join("images/journal");
        let id = build("first");
        assert!(journal.exists());
        assert_eq!(open().get("first").unwrap().unwrap().id, id);

        // This writes the index file.
        open().tag("first", "kept").unwrap();
        assert!(!journal.exists());
        build("second");
        let text = fs::read_to_string(&journal).unwrap();
        fs::write(&journal, text.replacen(&boot_id(), "another", 1)).unwrap();
        let store = open();
        assert!(store.get("second").unwrap().is_none());
        assert!(store.get("kept").unwrap().is_some());
        assert!(!journal.exists());
    }
}
