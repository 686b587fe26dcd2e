//! Two files beside the log that reveal damage which the log itself cannot reveal: the last acknowledged entry, and a
//! digest of the closed file.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use sha2::{Digest, Sha256};

use crate::disk::{DiskError, SUM, checksum, io_error, sealed};

/// Term and index of the last acknowledged entry. It is written without fsync, so it may be too old after a power
/// failure, but never too new. A log that ends before this entry has lost data, even if its checksums are correct.
pub(crate) struct AcknowledgedMark {
    file: File,
}

impl AcknowledgedMark {
    const BYTES: usize = 16;

    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        let options = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(path);
        Ok(Self { file: options? })
    }

    pub(crate) fn write(&self, (term, index): (u64, u64)) -> io::Result<()> {
        let content = [term.to_le_bytes(), index.to_le_bytes()].concat();
        self.file.write_all_at(&sealed("mark", 0, &content), 0)
    }

    /// Returns `None` if the mark is missing or incomplete, which a power failure may cause.
    pub(crate) fn read(&self) -> Option<(u64, u64)> {
        let mut bytes = Vec::new();
        (&self.file)
            .take((SUM + Self::BYTES) as u64)
            .read_to_end(&mut bytes)
            .ok()?;
        (&self.file).rewind().ok()?;
        let (sum, content) = bytes.split_at_checked(SUM)?;
        let (term, index) = content.split_at_checked(8)?;
        let is_complete = sum == checksum("mark", 0, content);
        is_complete.then_some((
            u64::from_le_bytes(term.try_into().ok()?),
            u64::from_le_bytes(index.try_into().ok()?),
        ))
    }
}

/// The digest of a file that was closed properly. redb reads such a file without verifying its own checksums, and
/// would panic on damage.
pub(crate) struct Seal;

impl Seal {
    fn path(file: &Path) -> PathBuf {
        file.with_extension("seal")
    }

    /// Seals a closed file.
    pub(crate) fn set(file: &Path) -> io::Result<()> {
        // The content must be durable first. Otherwise a power failure could keep the seal, but not the content.
        File::open(file)?.sync_all()?;
        fs::write(Self::path(file), sealed("seal", 0, &digest(file)?))
    }

    /// Verifies and removes the seal before the file is opened. A file without a seal was not closed properly.
    ///
    /// # Errors
    /// The content does not match the seal.
    pub(crate) fn check(directory: &Path, file: &Path) -> Result<(), DiskError> {
        let path = Self::path(file);
        let seal = match fs::read(&path) {
            Ok(seal) => seal,
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(e) => return Err(io_error("read", &path, e)),
        };
        let found = digest(file).map_err(|e| io_error("read", file, e))?;
        // A power failure may leave an incomplete seal, which is ignored.
        let is_complete = seal
            .split_at_checked(SUM)
            .is_some_and(|(sum, of)| sum == checksum("seal", 0, of));
        if is_complete && seal[SUM..] != found {
            let what = "it was changed while no manager had it open".to_owned();
            return Err(DiskError::Damaged {
                path: file.into(),
                what,
            });
        }
        // Removes the seal durably. Otherwise it could reappear after a power failure and contradict the new content.
        let removed = fs::remove_file(&path).and_then(|()| File::open(directory)?.sync_all());
        removed.map_err(|e| io_error("remove", &path, e))
    }
}

fn digest(file: &Path) -> io::Result<Vec<u8>> {
    let mut file = match File::open(file) {
        Ok(file) => file,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(Sha256::digest(b"").to_vec()),
        Err(e) => return Err(e),
    };
    let mut sum = Sha256::new();
    let mut buffer = vec![0; 128 * 1024];
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(sum.finalize().to_vec()),
            length => sum.update(&buffer[..length]),
        }
    }
}
