//! Spawns tokio tasks behind a trait object.
//!
//! tokio's own functions compile about 10 KiB of task machinery for each call site, because each future and closure has
//! its own type. These compile it once for each result type, at the cost of one more allocation per task.

use std::pin::Pin;

use tokio::task::JoinHandle;

/// See [`tokio::spawn`].
pub fn spawn<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    let future: Pin<Box<dyn Future<Output = T> + Send>> = Box::pin(future);
    tokio::spawn(future)
}

/// See [`tokio::task::spawn_blocking`].
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    let work: Box<dyn FnOnce() -> T + Send> = Box::new(work);
    tokio::task::spawn_blocking(work)
}
