//! A file beside the log that reveals lost writes. A log without its last writes still has correct checksums.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

/// The number of acknowledged writes to the log. It is written without fsync, so it may be too low after a power
/// failure, but never too high.
pub(super) struct Mark(File);

impl Mark {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).mode(0o600);
        let file = options.open(path)?;
        host_ops::space::overwrite_in_place(&file);
        Ok(Self(file))
    }

    /// Writes the number, followed by its complement as a checksum.
    pub(super) fn write(&self, writes: u64) -> io::Result<()> {
        self.0
            .write_all_at([writes, !writes].map(u64::to_le_bytes).as_flattened(), 0)
    }

    /// Returns 0 if the mark is missing or incomplete, which a power failure may cause.
    pub(super) fn read(&self) -> u64 {
        let mut bytes = [[0; 8]; 2];
        let is_complete = self.0.read_exact_at(bytes.as_flattened_mut(), 0).is_ok();
        match bytes.map(u64::from_le_bytes) {
            [writes, complement] if is_complete && writes == !complement => writes,
            _ => 0,
        }
    }
}
