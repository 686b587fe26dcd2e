//! Registers file descriptors with tokio.
#![allow(unsafe_code)] // tokio requires a guarantee that only the type of the descriptor can give.

use std::io;
use std::os::fd::OwnedFd;

use tokio::io::unix::AsyncFd;

/// Registers a descriptor, so that tasks can wait until it is ready.
///
/// # Errors
/// The descriptor cannot be polled.
pub fn register(fd: OwnedFd) -> io::Result<AsyncFd<OwnedFd>> {
    // SAFETY: an OwnedFd stays open, and keeps its file description, until the AsyncFd that owns it is dropped.
    Ok(unsafe { AsyncFd::register(fd) }?)
}
