//! Content-addressed files, which are checked once and then found by their digest.

mod arriving;

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufReader, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tokio::sync::watch;

pub(crate) use self::arriving::Arriving;
use crate::digest::Hasher;
use crate::{Digest, Error, Result};

/// Digest and size of a blob.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Blob {
    pub(crate) digest: Digest,
    pub(crate) size: u64,
}

/// Complete blobs in `blobs/sha256/<hex>`, and incomplete downloads in `blobs/partial/<hex>`.
#[derive(Debug)]
pub(crate) struct Blobs {
    complete: PathBuf,
    partial: PathBuf,
}

impl Blobs {
    pub(crate) fn open(dir: &Path) -> Result<Blobs> {
        let blobs = Blobs {
            complete: dir.join("sha256"),
            partial: dir.join("partial"),
        };
        for dir in [&blobs.complete, &blobs.partial] {
            fs::create_dir_all(dir).map_err(Error::file("cannot create", dir))?;
        }
        Ok(blobs)
    }

    pub(crate) fn path(&self, digest: &Digest) -> PathBuf {
        self.complete.join(digest.hex())
    }

    pub(crate) fn has(&self, digest: &Digest) -> bool {
        self.path(digest).is_file()
    }

    /// Returns a reader of a blob, and its size.
    pub(crate) fn open_blob(&self, digest: &Digest) -> Result<(BufReader<File>, u64)> {
        let path = self.path(digest);
        let file = File::open(&path).map_err(Error::file("cannot open", &path))?;
        let size = file
            .metadata()
            .map_err(Error::file("cannot read", &path))?
            .len();
        Ok((BufReader::with_capacity(64 << 10, file), size))
    }

    /// Reads a small blob into memory.
    pub(crate) fn read(&self, digest: &Digest, limit: u64) -> Result<Vec<u8>> {
        let (file, size) = self.open_blob(digest)?;
        if size > limit {
            return Err(Error::Limit {
                what: format!("size of {digest}"),
                limit,
            });
        }
        let mut content = Vec::new();
        file.take(limit)
            .read_to_end(&mut content)
            .map_err(Error::file("cannot read", &self.path(digest)))?;
        Ok(content)
    }

    /// Stores a small blob, and syncs it.
    pub(crate) fn write(&self, content: &[u8]) -> Result<Digest> {
        let digest = Digest::of(content);
        if !self.is_stored(&digest, content) {
            let path = self.path(&digest);
            host_ops::file::replace(&path, content).map_err(Error::file("cannot write", &path))?;
        }
        Ok(digest)
    }

    /// Stores a small blob without waiting for the disk.
    pub(crate) fn write_step(&self, content: &[u8]) -> Result<Digest> {
        let digest = Digest::of(content);
        if !self.is_stored(&digest, content) {
            let path = self.path(&digest);
            fs::write(&path, content).map_err(Error::file("cannot write", &path))?;
        }
        Ok(digest)
    }

    /// Compares the content, because a power failure can damage blobs that were not synced.
    fn is_stored(&self, digest: &Digest, content: &[u8]) -> bool {
        fs::read(self.path(digest)).is_ok_and(|stored| stored == content)
    }

    /// Adds a file with a known digest as a blob. It must be on the same file system, and is not synced before its
    /// image is committed.
    pub(crate) fn adopt(&self, file: &Path, digest: &Digest) -> Result<()> {
        // Link the file instead of moving it, because several images in an archive may share it.
        match fs::hard_link(file, self.path(digest)) {
            Err(_) if self.has(digest) => Ok(()),
            linked => linked.map_err(Error::file("cannot link", file)),
        }
    }

    /// Starts the download of a blob, or continues an earlier one.
    pub(crate) fn open_partial(&self, digest: &Digest) -> Result<PartialBlob> {
        let path = self.partial.join(digest.hex());
        let mut options = OpenOptions::new();
        let file = options
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(&path)
            .map_err(Error::file("cannot open", &path))?;
        let (hasher, bytes) = hash(&file).map_err(Error::file("cannot read", &path))?;
        Ok(PartialBlob {
            file,
            path,
            hasher,
            bytes: watch::Sender::new(bytes),
            expected: digest.clone(),
            target: self.path(digest),
        })
    }

    /// Removes the blobs that a power failure has left incomplete. Only those of committed images were synced.
    pub(crate) fn remove_damaged(&self, is_committed: impl Fn(&Digest) -> bool) -> Result<()> {
        let entries =
            fs::read_dir(&self.complete).map_err(Error::file("cannot list", &self.complete))?;
        let digests = entries.flatten().filter_map(|entry| {
            format!("sha256:{}", entry.file_name().display())
                .parse()
                .ok()
        });
        for digest in digests.filter(|digest| !is_committed(digest)) {
            let path = self.path(&digest);
            let (hasher, _) = File::open(&path)
                .and_then(|file| hash(&file))
                .map_err(Error::file("cannot read", &path))?;
            if hasher.finish() != digest {
                fs::remove_file(&path).map_err(Error::file("cannot remove", &path))?;
            }
        }
        Ok(())
    }

    /// Removes all incomplete downloads, and all blobs for which `keep` returns false.
    pub(crate) fn sweep(&self, keep: impl Fn(&Digest) -> bool) -> Result<()> {
        for (dir, is_partial) in [(&self.complete, false), (&self.partial, true)] {
            for entry in fs::read_dir(dir).map_err(Error::file("cannot list", dir))? {
                let path = entry.map_err(Error::file("cannot list", dir))?.path();
                let name = path
                    .file_name()
                    .and_then(|name| name.to_str())
                    .unwrap_or_default();
                let is_kept = format!("sha256:{name}")
                    .parse()
                    .is_ok_and(|digest| keep(&digest));
                if is_partial || !is_kept {
                    fs::remove_file(&path).map_err(Error::file("cannot remove", &path))?;
                }
            }
        }
        Ok(())
    }
}

/// Reads a file to its end. Returns its unfinished hash and its size.
fn hash(file: &File) -> io::Result<(Hasher, u64)> {
    let mut reader = BufReader::with_capacity(crate::limits::COPY_BUFFER_BYTES, file);
    let mut hasher = Hasher::default();
    let bytes = io::copy(&mut reader, &mut hasher)?;
    Ok((hasher, bytes))
}

/// A blob that is being downloaded. If it is dropped before [`PartialBlob::finish`], the next download continues
/// it.
#[derive(Debug)]
pub(crate) struct PartialBlob {
    file: File,
    path: PathBuf,
    hasher: Hasher,
    bytes: watch::Sender<u64>,
    expected: Digest,
    target: PathBuf,
}

impl PartialBlob {
    /// Returns the number of bytes received so far.
    pub(crate) fn bytes(&self) -> u64 {
        *self.bytes.borrow()
    }

    /// Returns a reader of the blob, for another thread.
    pub(crate) fn reader(&self) -> Option<Arriving> {
        Some(Arriving {
            file: self.file.try_clone().ok()?,
            position: 0,
            digest: self.expected.clone(),
            bytes: self.bytes.subscribe(),
            runtime: tokio::runtime::Handle::current(),
        })
    }

    pub(crate) fn append(&mut self, content: &[u8]) -> Result<()> {
        self.file
            .write_all(content)
            .map_err(Error::file("cannot write", &self.path))?;
        self.hasher.update(content);
        self.bytes
            .send_modify(|bytes| *bytes += content.len() as u64);
        Ok(())
    }

    /// Discards the received bytes, which ends its readers.
    pub(crate) fn restart(&mut self) -> Result<()> {
        self.file
            .set_len(0)
            .and_then(|()| self.file.seek(SeekFrom::Start(0)))
            .map_err(Error::file("cannot empty", &self.path))?;
        (self.hasher, self.bytes) = Default::default();
        Ok(())
    }

    /// Checks the digest and adds the blob to the store. Deletes it if the digest is wrong.
    pub(crate) fn finish(self) -> Result<()> {
        let actual = self.hasher.clone().finish();
        if actual != self.expected {
            self.discard_file();
            return Err(Error::Mismatch {
                what: "digest of a blob",
                expected: self.expected,
                actual,
            });
        }
        // Its readers need not wait for the disk.
        drop(self.bytes);
        self.file
            .sync_all()
            .map_err(Error::file("cannot write", &self.path))?;
        fs::rename(&self.path, &self.target).map_err(Error::file("cannot move", &self.path))?;
        host_ops::file::sync_parent(&self.target).map_err(Error::file("cannot sync", &self.target))
    }

    fn discard_file(&self) {
        // If this fails, a later download or sweep removes the file.
        if let Err(error) = fs::remove_file(&self.path)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(path = %self.path.display(), %error, "cannot remove a partial download");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_damaged_blobs_are_removed_when_the_store_opens() {
        let dir = tempfile::tempdir().unwrap();
        let store = crate::ImageStore::open(dir.path()).unwrap();
        let [whole, torn] =
            [b"one", b"two"].map(|content| store.blobs().write_step(content).unwrap());
        fs::write(store.blobs().path(&torn), [0; 3]).unwrap();
        drop(store);
        let store = crate::ImageStore::open(dir.path()).unwrap();
        assert!(store.blobs().has(&whole) && !store.blobs().has(&torn));
    }

    #[test]
    fn two_threads_can_add_the_same_blob() {
        let dir = tempfile::tempdir().unwrap();
        let (blobs, file) = (Blobs::open(dir.path()).unwrap(), dir.path().join("file"));
        fs::write(&file, "").unwrap();
        let digests = Vec::from_iter((0..2000u32).map(|n| Digest::of(&n.to_be_bytes())));
        let add_all = || digests.iter().try_for_each(|one| blobs.adopt(&file, one));
        std::thread::scope(|scope| {
            let other = scope.spawn(add_all);
            add_all().and(other.join().unwrap()).unwrap();
        });
        assert!(digests.iter().all(|digest| blobs.has(digest)));
    }
}
