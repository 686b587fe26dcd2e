//! Lets the disk write a layer while the rest of it is unpacked. The store's last sync reports all errors.

use std::thread::{Builder, JoinHandle};

use super::tree::Tree;
use crate::limits::{EARLY_SYNC_BYTES, ENTRY_WEIGHT_BYTES};

#[derive(Default)]
pub(super) struct EarlySync {
    /// The amount of work when a sync was last due.
    bytes: u64,
    thread: Option<JoinHandle<()>>,
}

impl EarlySync {
    /// Begins a sync if the tree has grown enough, unless the last one is still running.
    pub(super) fn follow(&mut self, tree: &Tree, entries: u64) {
        let bytes = tree.bytes() + entries * ENTRY_WEIGHT_BYTES;
        if bytes < self.bytes + EARLY_SYNC_BYTES {
            return;
        }
        self.bytes = bytes;
        if self.thread.as_ref().is_none_or(JoinHandle::is_finished) {
            let root = tree.root.clone();
            self.thread = Builder::new().spawn(|| _ = rustix::fs::syncfs(root)).ok();
        }
    }
}
