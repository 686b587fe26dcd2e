//! Reads a blob while it is being downloaded.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;

use tokio::runtime::Handle;
use tokio::sync::watch;

/// A reader that waits for further bytes. It ends when the download does, whether that has succeeded or not.
pub(crate) struct Arriving {
    pub(crate) digest: crate::Digest,
    pub(super) file: File,
    pub(super) position: u64,
    pub(super) bytes: watch::Receiver<u64>,
    pub(super) runtime: Handle,
}

impl Arriving {
    /// Returns a function that tells how many bytes have arrived.
    pub(crate) fn arrived(&self) -> impl Fn() -> u64 + Sync + use<> {
        let bytes = self.bytes.clone();
        move || *bytes.borrow()
    }
}

impl Read for Arriving {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let more = self.bytes.wait_for(|bytes| *bytes > self.position);
        if self.runtime.block_on(more).is_err() {
            return Ok(0);
        }
        let count = self.file.read_at(buffer, self.position)?;
        self.position += count as u64;
        Ok(count)
    }
}
