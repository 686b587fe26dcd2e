//! Stores the files of an untrusted archive under generated names.
//!
//! The names in the archive are only compared with each other, and never used as paths.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufReader, Read};
use std::path::PathBuf;

use tar::EntryType;
use tempfile::TempDir;

use super::blob_path;
use crate::digest::copy_hashed;
use crate::unpack::{decoder, tarball};
use crate::{Digest, Error, ImageStore, Result, limits};

/// The files of an archive, stored in a temporary directory.
pub(super) struct Spool {
    // Deletes the files when it is dropped.
    _dir: TempDir,
    files: BTreeMap<String, SpooledFile>,
    links: BTreeMap<String, String>,
}

pub(super) struct SpooledFile {
    pub(super) path: PathBuf,
    pub(super) digest: Digest,
    pub(super) size: u64,
}

impl Spool {
    pub(super) fn fill(store: &ImageStore, archive: impl Read) -> Result<Spool> {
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

    pub(super) fn file(&self, name: &str) -> Result<&SpooledFile> {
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

    pub(super) fn read(&self, name: &str, limit: u64) -> Result<Vec<u8>> {
        let file = self.file(name)?;
        if file.size > limit {
            return Err(Error::Limit {
                what: format!("size of `{}`", name.escape_debug()),
                limit,
            });
        }
        std::fs::read(&file.path).map_err(Error::file("cannot read", &file.path))
    }

    pub(super) fn read_checked(&self, digest: &Digest, limit: u64) -> Result<Vec<u8>> {
        self.check(digest)?;
        self.read(&blob_path(digest), limit)
    }

    pub(super) fn check(&self, digest: &Digest) -> Result<()> {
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

/// Resolves a file name in the archive relative to `dir`, and removes `.` and `..`. The result is never used as a
/// path.
fn normalize(dir: &str, name: &[u8]) -> Result<String> {
    let name = std::str::from_utf8(name).map_err(|_| bad("a file name is not valid UTF-8"))?;
    if name.len() > limits::PATH_BYTES {
        return Err(bad(format!(
            "a file name is longer than {} bytes",
            limits::PATH_BYTES
        )));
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

pub(super) fn bad(reason: impl ToString) -> Error {
    Error::malformed("image archive", reason)
}
