//! Keeps blocking work away from the asynchronous runtime.

use host_ops::task::spawn_blocking;

use crate::{Error, Result};

/// Runs work of the store on a thread where it does not delay other tasks.
///
/// # Errors
/// The error of the work, or its panic.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    spawn_blocking(work)
        .await
        .map_err(Error::io("a task of the image store failed"))?
}
