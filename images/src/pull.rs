//! Pulls images: downloads, checks and unpacks the parts that are missing from the store.
//!
//! Layers are unpacked in parallel, while they are still downloading. If a layer inherits a directory's mode from a
//! lower layer that is not available yet, it is unpacked again later. An unpacked layer stays in a temporary directory
//! until its digest has been verified.

use std::cmp::Reverse;

use futures_util::future::{OptionFuture, try_join};
use futures_util::{StreamExt, TryStreamExt, stream};
use host_ops::task::spawn_blocking;
use tokio::sync::oneshot;

use super::blocking;
use super::config::{self, Parsed};
use super::registry::mirror::{Source, Sources};
use super::registry::{Progress, Registry};
use super::store::{Arriving, Blob, Layer, chain_ids, is_demo};
use super::{
    Credentials, Digest, Error, Image, ImageStore, PullPolicy, PullProgress, Reference, Result,
    Variant, demo, limits,
};

/// Checks that a registry or one of its mirrors gives the image to these credentials. Downloads at most its manifest.
/// Presents no client certificate, because that would make a private image look public.
///
/// # Errors
/// [`Error::Registry`].
pub async fn check_access(reference: Reference, credentials: &Credentials) -> Result<()> {
    let credentials = &Credentials {
        hides_client_certificate: true,
        ..credentials.clone()
    };
    let sources = Sources::of(reference, credentials);
    let check = |source| async move {
        let registry = Registry::of_source(source, credentials, &|_| {}).await?;
        match registry.announced_digest().await {
            Some(_) => Ok(()),
            None => registry.resolve(crate::ARCHITECTURE).await.map(drop),
        }
    };
    sources.try_each(&|_| {}, check).await
}

impl ImageStore {
    /// Returns the image for an id or a [`Variant`], and pulls it if `policy` requires that. Concurrent calls for the same
    /// image or layer do the work once. [`super::DEMO_REFERENCE`] is always created locally, whatever the policy.
    ///
    /// # Errors
    /// [`Error::NotPresent`], [`Error::Registry`], [`Error::Hostile`], and other errors of invalid images.
    pub async fn ensure(
        &self,
        reference: &str,
        policy: PullPolicy,
        credentials: &Credentials,
        progress: impl Fn(PullProgress) + Send + Sync,
    ) -> Result<Image> {
        // `cafe` is a name to pull, even if an id starts with it. So a short id needs the 12 digits that listings show.
        let plain = Variant::split(reference).0;
        if plain.len() >= 12
            && plain.bytes().all(|byte| byte.is_ascii_hexdigit())
            && let Some(image) = self.get(plain)?
            && image.id.trim_start_matches("sha256:").starts_with(plain)
        {
            return Ok(image);
        }
        if let Ok(id) = plain.parse::<Digest>() {
            let missing = || Error::NotPresent {
                reference: id.to_string(),
            };
            return self.get(&id.to_string())?.ok_or_else(missing);
        }
        let (text, reference): (_, Variant) = (reference, reference.parse()?);
        // The plain name may belong to an image for another processor than the one that the text asks for.
        let stored = |reference: &Variant| match text.contains('#') && self.id_of(text).is_none() {
            true => Ok(None),
            false => self.named(reference),
        };
        if is_demo(&reference.reference) && self.demo_executable().is_some() {
            let lock = self.downloads().get(super::DEMO_REFERENCE);
            let _guard = lock.lock().await;
            let store = self.clone();
            return blocking(move || demo::ensure(&store)).await;
        }
        if self.is_recent_enough(&reference, policy)
            && let Some(image) = stored(&reference)?
        {
            return Ok(image);
        }
        if policy == PullPolicy::Never {
            return Err(Error::NotPresent {
                reference: reference.familiar(),
            });
        }
        let lock = self.downloads().get(&reference.to_string());
        let _guard = lock.lock().await;
        // Another task may have pulled the image while this one waited for the lock.
        if policy != PullPolicy::Always
            && self.is_recent_enough(&reference, policy)
            && let Some(image) = stored(&reference)?
        {
            return Ok(image);
        }
        progress(PullProgress::Resolving);
        let (target, settings) = (reference.reference.clone(), credentials.clone());
        let sources = blocking(move || Ok(Sources::of(target, &settings))).await?;
        let pull = |source| self.pull_from(source, &reference, credentials, &progress);
        sources.try_each(&progress, pull).await?;
        self.named(&reference)?.ok_or_else(|| Error::NotFound {
            reference: reference.familiar(),
        })
    }

    /// Returns whether the policy allows using the stored image of this name without contacting the registry.
    fn is_recent_enough(&self, reference: &Variant, policy: PullPolicy) -> bool {
        match policy {
            PullPolicy::Missing | PullPolicy::Never => true,
            PullPolicy::Always => false,
            PullPolicy::OlderThan { ms } => self.age_ms(reference).is_some_and(|age| age < ms),
        }
    }

    /// Returns the reference with the digest that the registry currently has for it. Does not pull anything, and
    /// ignores the images in the store. With an `architecture`, also returns the id of the image for it.
    ///
    /// # Errors
    /// [`Error::Reference`]. [`Error::Registry`] if the registry does not respond or does not have the image.
    /// [`Error::BuiltIn`] for [`super::DEMO_REFERENCE`], which is not in any registry.
    pub async fn resolve(
        &self,
        reference: &str,
        architecture: Option<&str>,
        credentials: &Credentials,
    ) -> Result<(Reference, Option<Digest>)> {
        let reference: Reference = reference.parse()?;
        if is_demo(&reference) && self.demo_executable().is_some() {
            return Err(Error::BuiltIn {
                reference: reference.familiar(),
            });
        }
        let (target, settings) = (reference.clone(), credentials.clone());
        let sources = blocking(move || Ok(Sources::of(target, &settings))).await?;
        let ask = |source| async move {
            let registry = Registry::of_source(source, credentials, &|_| {}).await?;
            let Some(architecture) = architecture else {
                return Ok((registry.digest().await?, None));
            };
            let resolved = registry.resolve(architecture).await?;
            Ok((resolved.digest, Some(resolved.manifest.config.digest)))
        };
        let (digest, id) = sources.try_each(&|_| {}, ask).await?;
        Ok((reference.pinned(digest), id))
    }

    async fn pull_from(
        &self,
        source: &Source,
        name: &Variant,
        credentials: &Credentials,
        progress: Progress<'_>,
    ) -> Result<()> {
        let registry = Registry::of_source(source, credentials, progress).await?;
        let processor = name.processor.as_deref().unwrap_or(crate::ARCHITECTURE);
        if let Some(known) = self.named(name)?.filter(|known| known.digest.is_some())
            && units::emulator(&known.processor, processor).is_none()
            && let Some(digest) = registry.announced_digest().await
            && known.digest == Some(digest.to_string())
        {
            return self.name_stored(&known.id, name, digest).await;
        }
        let resolved = registry.resolve(processor).await?;
        let id = resolved.manifest.config.digest.clone();
        if self.get(&id.to_string())?.is_some() {
            return self
                .name_stored(&id.to_string(), name, resolved.digest)
                .await;
        }
        let names = [(name.clone(), Some(resolved.digest.clone()))];
        let _ingest = self.begin_ingest();
        self.download(&registry, &resolved.manifest.config, drop)
            .await?;
        let parsed = config::parse_new(&self.blobs().read(&id, limits::CONFIG_BYTES)?)?;
        let layers = self
            .fetch_layers(&registry, &parsed, &resolved.manifest.layers, progress)
            .await?;
        let store = self.clone();
        blocking(move || store.commit(&id, layers, &names)).await
    }

    /// Records that a registry has just resolved a name to an image that the store has.
    async fn name_stored(&self, id: &str, name: &Variant, digest: Digest) -> Result<()> {
        let (store, (id, record)) = (self.clone(), self.record(id)?);
        let names = [(name.clone(), Some(digest))];
        blocking(move || store.add(&id, record.layers, &names)).await
    }

    /// Downloads several layers at a time, the largest first, and unpacks each while it arrives. A second pass from bottom to
    /// top unpacks those that depend on the layers below them.
    async fn fetch_layers(
        &self,
        registry: &Registry<'_>,
        parsed: &Parsed,
        blobs: &[Blob],
        progress: Progress<'_>,
    ) -> Result<Vec<Layer>> {
        let chains = check_layers(parsed, blobs.len())?;
        // All missing layers are announced first, so that callers know the size of the whole download.
        for blob in blobs.iter().filter(|blob| !self.blobs().has(&blob.digest)) {
            progress(PullProgress::Downloading {
                layer: blob.digest.clone(),
                done: 0,
                total: blob.size,
            });
        }
        let parts = |position: usize| {
            let diff_id = parsed.diff_ids[position].clone();
            (self.clone(), diff_id, chains[..=position].to_vec())
        };
        let (ends, arrivals): (Vec<_>, Vec<_>) = blobs.iter().map(|_| oneshot::channel()).unzip();
        let mut ends = Vec::from_iter(ends.into_iter().enumerate());
        ends.sort_by_key(|(position, _)| Reverse(blobs[*position].size));
        let downloads = ends.into_iter().map(|(position, end)| async move {
            let ((store, diff_id, chain), mut early) = (parts(position), None);
            let begin = |reader| {
                early = Some(spawn_blocking(move || {
                    store.unpack_early(reader, &diff_id, &chain)
                }));
            };
            self.download(registry, &blobs[position], begin).await?;
            // This limits the number of threads.
            OptionFuture::from(early).await;
            // The receiver is closed only if unpacking has failed, and `try_join` returns that error.
            let _ = end.send(());
            Ok(())
        });
        let downloading = stream::iter(Vec::from_iter(downloads))
            .buffer_unordered(limits::PULL_PARALLEL)
            .try_collect::<()>();
        let unpacking = async {
            let mut layers = Vec::with_capacity(blobs.len());
            for (position, ended) in arrivals.into_iter().enumerate() {
                if ended.await.is_err() {
                    break;
                }
                let ((store, diff_id, chain), blob) = (parts(position), blobs[position].clone());
                progress(PullProgress::Unpacking {
                    layer: blob.digest.clone(),
                });
                let layer = blocking(move || store.unpack(&blob, &diff_id, &chain)).await?;
                progress(PullProgress::Ready {
                    layer: blobs[position].digest.clone(),
                });
                layers.push(layer);
            }
            Ok(layers)
        };
        try_join(downloading, unpacking)
            .await
            .map(|((), layers)| layers)
    }

    /// Downloads a blob into the store. Concurrent calls for the same blob download it once. `begin` gets a reader unless the store has it.
    async fn download(
        &self,
        registry: &Registry<'_>,
        blob: &Blob,
        begin: impl FnOnce(Arriving),
    ) -> Result<()> {
        let lock = self.downloads().get(blob.digest.hex());
        let _guard = lock.lock().await;
        if self.blobs().has(&blob.digest) {
            return Ok(());
        }
        let open_partial = || {
            let (store, digest) = (self.clone(), blob.digest.clone());
            blocking(move || store.blobs().open_partial(&digest))
        };
        let mut partial = open_partial().await?;
        if let Some(reader) = partial.reader() {
            begin(reader);
        }
        let was_resumed = partial.bytes() > 0;
        registry.fetch(blob, &mut partial).await?;
        match blocking(move || partial.finish()).await {
            // The part from an earlier pull may have been damaged. `finish` has deleted it, so download everything
            // again.
            Err(Error::Mismatch { .. }) if was_resumed => {
                let mut partial = open_partial().await?;
                registry.fetch(blob, &mut partial).await?;
                blocking(move || partial.finish()).await
            }
            other => other,
        }
    }
}

/// Checks that the manifest and the configuration describe the same layers, and returns the chain ids.
pub(super) fn check_layers(parsed: &Parsed, count: usize) -> Result<Vec<Digest>> {
    if parsed.diff_ids.len() != count {
        let cause = match parsed.diff_ids.is_empty() {
            true => "; it may be an artifact instead of a container image",
            false => "",
        };
        let reason = format!(
            "{} layers in the configuration, {count} in the manifest{cause}",
            parsed.diff_ids.len(),
        );
        return Err(Error::malformed("image", reason));
    }
    match &parsed.os {
        Some(os) if os != "linux" && !os.is_empty() => Err(Error::malformed(
            "image",
            format!("it was built for {os}/{}", parsed.processor),
        )),
        _ => Ok(chain_ids(&parsed.diff_ids)),
    }
}
