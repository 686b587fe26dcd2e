//! Decides where an image comes from: this node, another node, or a registry.
//!
//! Registries are asked with stored logins, or with the credentials of this node, which never leave it.
//! So an image that only one node may pull
//! still runs on every node.
//!
//! To resolve an image name, the agent asks the managers and the registry before it asks other workers, which are less
//! trusted. An image that is requested by ID can come from any node, because the agent verifies its content.

use std::sync::Arc;

use images::{Credentials, Digest, Error, Image, ImageStore, PullPolicy, PullProgress, Variant};

use crate::logins::StoredLogins;
use crate::peers::{From, Peers};
use crate::pull::on_own_thread;
use crate::pull_tracker::{PullTracker, Transfer};

/// The places that images come from.
trait Sources: Sync {
    type Image;

    /// Returns the image if the store has it, or the registry if the policy allows that.
    fn registry(
        &self,
        policy: PullPolicy,
    ) -> impl Future<Output = Result<Self::Image, Error>> + Send;

    /// Copies the image from other nodes into the store.
    fn copy(&self, from: From) -> impl Future<Output = Result<bool, Error>> + Send;
}

/// An image that is needed on this node.
pub(crate) struct Request<P> {
    pub(crate) images: ImageStore,
    pub(crate) peers: Peers,
    /// A name, or a complete id.
    pub(crate) reference: String,
    pub(crate) credentials: Credentials,
    /// `None` for a request that belongs to no stack.
    pub(crate) stored_logins: Option<StoredLogins>,
    pub(crate) tracker: PullTracker,
    pub(crate) progress: Arc<P>,
}

impl<P: Fn(&PullProgress, Transfer) + Send + Sync + 'static> Request<P> {
    /// Returns the image. On a single machine, only the registry is asked.
    ///
    /// # Errors
    ///
    /// Fails as [`ImageStore::ensure`] does, and if the only image of the name is for another architecture.
    pub(crate) async fn obtain(&self, policy: PullPolicy) -> Result<Image, Error> {
        // A container must not outlive its image in a power failure.
        crate::build::flush(self.images.clone()).await;
        if self.peers.exist() {
            obtain(self, &self.reference, policy).await
        } else {
            self.registry(policy).await
        }
    }
}

impl<P: Fn(&PullProgress, Transfer) + Send + Sync + 'static> Sources for Request<P> {
    type Image = Image;

    async fn registry(&self, policy: PullPolicy) -> Result<Image, Error> {
        let (reference, mut credentials) = (self.reference.clone(), self.credentials.clone());
        // An image that is present must not wait for a manager.
        let may_ask_registry = match policy {
            PullPolicy::Never => false,
            PullPolicy::Missing => self.images.id_of(&reference).is_none(),
            _ => true,
        };
        if let Some(logins) = self.stored_logins.as_ref().filter(|_| may_ask_registry) {
            credentials = logins.add_to(credentials, &reference).await;
        }
        let tracked = self.tracker.track(&reference);
        let report = self.progress.clone();
        let progress = move |news: PullProgress| report(&news, tracked.record(&news));
        let images = self.images.clone();
        on_own_thread(async move || {
            let image = images
                .ensure(&reference, policy, &credentials, progress)
                .await?;
            match reference.split_once('#') {
                Some((name, wanted))
                    if units::emulator(&image.processor, &units::processor(wanted)).is_some() =>
                {
                    Err(Error::Malformed {
                        what: format!("image `{name}`"),
                        reason: format!(
                            "it is for `linux/{}`, and not for `linux/{wanted}`",
                            image.processor
                        ),
                    })
                }
                _ => Ok(image),
            }
        })
        .await
    }

    async fn copy(&self, from: From) -> Result<bool, Error> {
        let tracked = self.tracker.track(&self.reference);
        let progress = |news: PullProgress| (self.progress)(&news, tracked.record(&news));
        let copying = self
            .peers
            .copy(&self.images, &self.reference, from, &progress);
        copying.await
    }
}

async fn obtain<S: Sources>(
    sources: &S,
    reference: &str,
    policy: PullPolicy,
) -> Result<S::Image, Error> {
    if reference.parse::<Digest>().is_ok() {
        return match sources.registry(PullPolicy::Never).await {
            Err(Error::NotPresent { .. }) if sources.copy(From::AnyNode).await? => {
                sources.registry(PullPolicy::Never).await
            }
            result => result,
        };
    }
    let may_be_outdated = matches!(policy, PullPolicy::Always | PullPolicy::OlderThan { .. });
    if !may_be_outdated {
        match sources.registry(PullPolicy::Never).await {
            Err(Error::NotPresent { .. }) => {}
            result => return result,
        }
        if sources.copy(From::Managers).await? {
            return sources.registry(PullPolicy::Never).await;
        }
    }
    let error = match sources.registry(policy).await {
        Err(error @ (Error::Registry { .. } | Error::NotPresent { .. })) => error,
        result => return result,
    };
    // The registry does not answer, does not have the image, or refuses this node.
    if may_be_outdated {
        sources.copy(From::Managers).await?;
        if let Ok(image) = sources.registry(PullPolicy::Never).await {
            return Ok(image);
        }
    }
    // Only managers know which image belongs to the digest of a registry.
    let is_pinned = reference
        .parse::<Variant>()
        .is_ok_and(|name| name.reference.digest().is_some());
    if !is_pinned && sources.copy(From::AnyNode).await? {
        return sources.registry(PullPolicy::Never).await;
    }
    Err(error)
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    /// The places that have the image, and those that were asked.
    struct Places {
        having: Mutex<Vec<&'static str>>,
        asked: Mutex<Vec<&'static str>>,
    }

    impl Places {
        fn ask(&self, place: &'static str) -> bool {
            self.asked.lock().unwrap().push(place);
            self.having.lock().unwrap().contains(&place)
        }
    }

    impl Sources for Places {
        type Image = ();

        async fn registry(&self, policy: PullPolicy) -> Result<(), Error> {
            let reference = String::new();
            if policy != PullPolicy::Always && self.ask("store") {
                return Ok(());
            }
            if policy == PullPolicy::Never {
                return Err(Error::NotPresent { reference });
            }
            let (registry, reason) = (String::new(), String::new());
            self.ask("registry").then_some(()).ok_or(Error::Registry {
                reference,
                registry,
                reason,
                is_missing: false,
            })
        }

        async fn copy(&self, from: From) -> Result<bool, Error> {
            let found = self.ask(match from {
                From::Managers => "managers",
                From::AnyNode => "nodes",
            });
            if found {
                self.having.lock().unwrap().push("store");
            }
            Ok(found)
        }
    }

    #[tokio::test]
    async fn images_come_from_the_nearest_place_that_can_be_trusted() {
        use PullPolicy::{Always, Missing, Never};
        let id = Digest::of(b"image").to_string();
        let pinned = format!("app:1@{id}");
        for (reference, policy, having, asked) in [
            ("app:1", Missing, "store", "store"),
            (
                "app:1",
                Missing,
                "managers registry",
                "store managers store",
            ),
            (
                "app:1",
                Missing,
                "registry nodes",
                "store managers store registry",
            ),
            (
                "app:1",
                Missing,
                "nodes",
                "store managers store registry nodes store",
            ),
            ("app:1", Missing, "", "store managers store registry nodes"),
            ("app:1", Never, "registry managers", "store managers store"),
            ("app:1", Never, "registry", "store managers store nodes"),
            ("app:1", Always, "store registry", "registry"),
            ("app:1", Always, "managers", "registry managers store"),
            ("app:1", Always, "store", "registry managers store"),
            (&pinned, Missing, "nodes", "store managers store registry"),
            (&id, Never, "nodes", "store nodes store"),
            (&id, Never, "managers registry", "store nodes"),
        ] {
            let places = Places {
                having: Mutex::new(having.split_whitespace().collect()),
                asked: Mutex::default(),
            };
            let obtained = obtain(&places, reference, policy).await;
            let seen = places.asked.into_inner().unwrap();
            assert_eq!(
                seen.join(" "),
                asked,
                "{reference} {policy:?} from {having}"
            );
            let is_here = places.having.into_inner().unwrap().contains(&"store");
            let is_pulled = seen.last() == Some(&"registry") && having.contains("registry");
            assert_eq!(obtained.is_ok(), is_here || is_pulled);
        }
    }
}
