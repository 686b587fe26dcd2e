//! Pulls images. Concurrent requests for the same image share one pull.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use images::{Credentials, Error, Image, ImageStore, PullPolicy, Reference};
use tokio::runtime::Handle;
use tokio::sync::OnceCell;

use crate::core::Failure;

/// The pulls for tasks in progress, by reference and pull policy.
#[derive(Default)]
pub(crate) struct Pulls {
    running: Mutex<BTreeMap<(String, PullPolicy), Arc<Pull>>>,
}

type Pull = OnceCell<Result<Image, Failure>>;

impl Pulls {
    /// Returns the image of a reference. `pull` is polled only if no other pull of it is in
    /// progress.
    pub(crate) async fn share(
        &self,
        reference: &str,
        policy: PullPolicy,
        pull: impl Future<Output = Result<Image, Failure>>,
    ) -> Result<Image, Failure> {
        let key = (reference.to_owned(), policy);
        let running = || self.running.lock().unwrap_or_else(PoisonError::into_inner);
        let cell = running().entry(key.clone()).or_default().clone();
        let result = cell.get_or_init(|| pull).await.clone();
        let mut running = running();
        // Another pull may have begun since.
        if running
            .get(&key)
            .is_some_and(|last| Arc::ptr_eq(last, &cell))
        {
            running.remove(&key);
        }
        result
    }
}

/// Asks the registry for the current digest of a reference.
///
/// # Errors
///
/// Fails as [`ImageStore::resolve`] does.
pub(crate) async fn resolve(
    images: ImageStore,
    reference: String,
    credentials: Credentials,
) -> Result<Reference, Error> {
    let resolving =
        on_own_thread(async move || images.resolve(&reference, None, &credentials).await);
    Ok(resolving.await?.0)
}

/// Talks to a registry on its own thread, because the compiler cannot prove that the future is
/// `Send` (rust-lang/rust issue 102211).
pub(crate) async fn on_own_thread<T: Send + 'static>(
    request: impl AsyncFnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    let runtime = Handle::current();
    let request_thread = host_ops::task::spawn_blocking(move || runtime.block_on(request()));
    let broken = |error: tokio::task::JoinError| Error::Io {
        doing: "cannot finish a request to a registry",
        source: error.into(),
    };
    request_thread.await.map_err(broken)?
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::sync::Barrier;

    use super::*;
    use crate::core::FailureKind;

    #[tokio::test]
    async fn concurrent_requests_share_one_pull() {
        let (pulls, count, both) = (Pulls::default(), AtomicUsize::new(0), Barrier::new(2));
        let failed = || Failure {
            message: "no such host".into(),
            kind: FailureKind::Transient,
        };
        let ask = async || {
            let pull = async {
                both.wait().await;
                count.fetch_add(1, Ordering::SeqCst);
                Err(failed())
            };
            pulls.share("demo", PullPolicy::Missing, pull).await
        };
        // The second request arrives during the first pull, and lets it finish.
        let (first, second, _) = tokio::join!(ask(), ask(), both.wait());
        assert_eq!((first, second), (Err(failed()), Err(failed())));
        assert_eq!(count.load(Ordering::SeqCst), 1);
        let (_, _) = tokio::join!(ask(), both.wait());
        assert_eq!(count.load(Ordering::SeqCst), 2);
    }
}
