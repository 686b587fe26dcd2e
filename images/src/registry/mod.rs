//! Client for registries: resolves references and downloads blobs.
//!
//! All operations are limited in silence, size, and number of attempts without progress. Plain HTTP is only used for
//! registries on this machine, unless `certs.d` has a directory for them, and for those in `insecure-registries`.

pub(super) mod artifact;
mod certificates;
mod connect;
pub(super) mod credentials;
pub(super) mod daemon;
mod helper;
mod http;
pub(super) mod insecure;
pub(super) mod manifest;
pub(super) mod mirror;
pub(super) mod platform;
mod retry;
pub(super) mod signature;
mod token;
mod upload;

use std::future::Future;
use std::sync::{Arc, Mutex, PoisonError};

use reqwest::{Method, Response, StatusCode, Url, header};

use super::blobs::{Blob, PartialBlob};
use super::{Digest, Error, PullProgress, Reference, Result, limits};
pub(super) use connect::Access;
pub(super) use http::{Auth, Body, Http, check};
use insecure::InsecureRegistries;
use manifest::{ImageManifest, Manifest};
pub use retry::LOGIN_ADVICE;
pub(super) use retry::{Attempts, Failure};
pub(super) use upload::{push_error, tagged};

pub(super) type Progress<'a> = &'a (dyn Fn(PullProgress) + Send + Sync);

/// An image's manifest, and the digest of the document that the reference names.
pub(super) struct Resolved {
    pub(super) digest: Digest,
    pub(super) manifest: ImageManifest,
}

/// A connection to one registry for one repository.
pub(super) struct Registry<'a> {
    http: Http,
    /// `https://registry.example/v2/`.
    base: Url,
    insecure_registries: Arc<InsecureRegistries>,
    /// The user's credentials.
    credentials: Auth,
    /// Why there are none, if their helper has failed. Public images need no credentials.
    helper_problem: Option<String>,
    /// See [`crate::Credentials::stack`].
    stack: Option<String>,
    /// The authentication that the registry accepts for these credentials.
    auth: Mutex<Auth>,
    reference: &'a Reference,
    access: Access,
    progress: &'a (dyn Fn(PullProgress) + Send + Sync),
}

impl Registry<'_> {
    /// Returns the manifest of the image for a processor.
    pub(super) async fn resolve(&self, architecture: &str) -> Result<Resolved> {
        let mut requested = self.reference.digest().cloned();
        let mut named = None;
        for _ in 0..limits::INDEX_DEPTH {
            let (json, digest) = self
                .with_retries(|| self.manifest(requested.as_ref()))
                .await?;
            let named = named.get_or_insert(digest).clone();
            match manifest::parse(&json, architecture)
                .map_err(|e| failed(self.reference, &e.to_string()))?
            {
                Manifest::Image(manifest) => {
                    return Ok(Resolved {
                        digest: named,
                        manifest,
                    });
                }
                Manifest::Index(digest) => requested = Some(digest),
            }
        }
        Err(failed(self.reference, &manifest::nested_too_deeply()))
    }

    /// Returns the digest of the document that the reference names, which may be an image or an index.
    pub(super) async fn digest(&self) -> Result<Digest> {
        if let Some(digest) = self.announced_digest().await {
            return Ok(digest);
        }
        self.with_retries(|| self.manifest(self.reference.digest()))
            .await
            .map(|(_, digest)| digest)
    }

    /// Asks for that digest with HEAD, which Docker Hub does not count as a pull. After a failure, the caller must use GET,
    /// because only its answer has a reason.
    pub(super) async fn announced_digest(&self) -> Option<Digest> {
        let expected = self.reference.digest();
        let request = || self.request_manifest(Method::HEAD, expected);
        let response = self.with_login(&request).await.ok()?;
        let header = response.headers().get("docker-content-digest")?;
        let digest = header.to_str().ok()?.parse().ok();
        digest.filter(|digest| expected.is_none_or(|expected| expected == digest))
    }

    /// Downloads the missing part of a blob. If this fails, the received part is kept for the next attempt.
    pub(super) async fn fetch(&self, blob: &Blob, partial: &mut PartialBlob) -> Result<()> {
        let mut attempts = Attempts::default();
        if partial.bytes() > blob.size {
            partial.restart()?;
        }
        while partial.bytes() < blob.size {
            let before = partial.bytes();
            let result = self.stream(blob, partial).await;
            let failure = match result {
                Ok(Ok(())) if partial.bytes() == blob.size => break,
                Ok(Ok(())) => Failure::transient("the response ended too early"),
                Ok(Err(failure)) => failure,
                Err(disk) => return Err(disk),
            };
            if partial.bytes() > before {
                attempts.progressed();
            }
            let failure = self.refresh_token(failure).await;
            attempts.wait(failure, self.progress).await.map_err(|f| {
                let position = format!(
                    "{} of {} bytes of {}",
                    partial.bytes(),
                    blob.size,
                    blob.digest
                );
                let reason = format!("{} (after {position})", f.reason);
                self.error(Failure { reason, ..f })
            })?;
        }
        Ok(())
    }

    /// Requests the rest of a blob and stores it. The outer error is one of this machine, the inner one is the
    /// registry's.
    async fn stream(&self, blob: &Blob, partial: &mut PartialBlob) -> Result<Result<(), Failure>> {
        let response = match self.open(&blob.digest, partial.bytes()).await {
            Ok(response) => response,
            Err(failure) => return Ok(Err(failure)),
        };
        if partial.bytes() > 0 && response.status() != StatusCode::PARTIAL_CONTENT {
            partial.restart()?;
        }
        let mut body = Body::of(response);
        while partial.bytes() < blob.size {
            let chunk = match body.next().await {
                Ok(Some(chunk)) => chunk,
                Ok(None) => break,
                Err(failure) => return Ok(Err(failure)),
            };
            if partial.bytes() + chunk.len() as u64 > blob.size {
                partial.restart()?;
                return Ok(Err(Failure::permanent(
                    "the blob is larger than its manifest says",
                )));
            }
            partial.append(&chunk)?;
            let (layer, done) = (blob.digest.clone(), partial.bytes());
            (self.progress)(PullProgress::Downloading {
                layer,
                done,
                total: blob.size,
            });
        }
        Ok(Ok(()))
    }

    /// Requests a blob from `offset` on. The registry may ignore the offset and send everything.
    async fn open(&self, digest: &Digest, offset: u64) -> Result<Response, Failure> {
        let range = format!("bytes={offset}-");
        let headers = [(header::RANGE, range.as_str())];
        let headers = if offset > 0 { &headers[..] } else { &[] };
        let response = self
            .http
            .get(
                self.url("blobs", &digest.to_string())?,
                &self.auth(),
                headers,
            )
            .await?;
        http::check(response).await
    }

    /// `refused` is the failure of a request that needs a login, if there was one.
    async fn log_in(&self, refused: Option<&Failure>) -> Result<(), Failure> {
        let (reference, access) = (self.reference, self.access);
        let known = &self.credentials;
        let asked = refused.and_then(|failure| failure.challenges.as_deref());
        let auth = token::exchange(&self.http, reference, access, &self.base, known, asked).await?;
        *self.auth.lock().unwrap_or_else(PoisonError::into_inner) = auth;
        Ok(())
    }

    fn auth(&self) -> Auth {
        self.auth
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// Returns the URL of a manifest or blob.
    fn url(&self, kind: &str, name: &str) -> Result<Url, Failure> {
        let url = self
            .base
            .join(&format!("{}/{kind}/{name}", self.reference.repository()));
        url.map_err(|error| Failure::permanent(error.to_string()))
    }

    /// Requests a new token if a failure asks for one, because tokens can expire during a long transfer. The failure becomes
    /// transient if this succeeds.
    async fn refresh_token(&self, failure: Failure) -> Failure {
        if !failure.is_unauthorized {
            return failure;
        }
        match self.log_in(Some(&failure)).await {
            Ok(()) => Failure {
                is_transient: true,
                ..failure
            },
            Err(_) => failure,
        }
    }

    /// Requests the manifest with the given digest, or else the one that the reference's tag points to.
    async fn request_manifest(
        &self,
        method: Method,
        digest: Option<&Digest>,
    ) -> Result<Response, Failure> {
        let name = digest.map(ToString::to_string);
        let name = name.as_deref().or(self.reference.tag()).unwrap_or("latest");
        let accept = manifest::ACCEPT.join(", ");
        let headers = [(header::ACCEPT, accept.as_str())];
        let (url, auth) = (self.url("manifests", name)?, self.auth());
        http::check(self.http.follow(method, url, &auth, &headers).await?).await
    }

    /// Downloads that manifest, and returns it with its digest.
    async fn manifest(&self, expected: Option<&Digest>) -> Result<(Vec<u8>, Digest), Failure> {
        let response = self.request_manifest(Method::GET, expected).await?;
        let json = http::read(response, "manifest", limits::MANIFEST_BYTES).await?;
        let digest = Digest::of(&json);
        match expected {
            Some(expected) if *expected != digest => Err(Failure::permanent(format!(
                "it sent manifest {digest} instead of {expected}"
            ))),
            _ => Ok((json, digest)),
        }
    }

    /// Repeats a small request until it succeeds, or fails permanently. Logs in if it asks for that.
    async fn with_retries<T, F: Future<Output = Result<T, Failure>>>(
        &self,
        request: impl Fn() -> F,
    ) -> Result<T> {
        let mut attempts = Attempts::default();
        loop {
            let failure = match self.with_login(&request).await {
                Ok(response) => return Ok(response),
                Err(failure) => failure,
            };
            let next = attempts.wait(failure, self.progress).await;
            next.map_err(|failure| self.error(failure))?;
        }
    }

    async fn with_login<T, F: Future<Output = Result<T, Failure>>>(
        &self,
        request: &impl Fn() -> F,
    ) -> Result<T, Failure> {
        match request().await {
            Err(failure) if failure.is_unauthorized => self.log_in(Some(&failure)).await?,
            other => return other,
        }
        request().await
    }

    /// Returns what to do about a refused pull. Registries also refuse a repository that does not exist.
    fn advice_after_refusal(&self, refusal: &str) -> String {
        let registry = self.reference.registry();
        let (log_in, log_out) = match &self.stack {
            Some(stack) => (
                format!("orc registry add {registry} --stack {stack}"),
                "orc registry rm",
            ),
            None => (format!("orc login {registry}"), "orc logout"),
        };
        let change = format!("`{log_in}` replaces it, and `{log_out} {registry}` removes it");
        if self.credentials == Auth::Anonymous {
            format!("check the image name, or run `{log_in}` if the image is private")
        } else if refusal.starts_with(token::LOGIN_FAILED) {
            format!("the stored login was rejected: {change}")
        } else {
            format!("check the image name and the stored login: {change}")
        }
    }

    fn error(&self, mut failure: Failure) -> Error {
        if let Some(refusal) = failure.reason.strip_suffix(LOGIN_ADVICE)
            && self.access == Access::Pull
        {
            failure.reason = format!("{refusal}; {}", self.advice_after_refusal(refusal));
        }
        if let Some(host) = &failure.insecure_host
            && !self.reference.is_docker_hub()
        {
            // Listing a token realm or a redirect target has no effect unless the registry is listed too.
            let registry = (!self.http.allows_insecure()).then(|| self.reference.registry());
            let mut hosts = Vec::from_iter(registry.into_iter().chain([host.as_str()]));
            hosts.dedup();
            if failure.reason.ends_with("trust store") {
                let registry = self.reference.registry();
                failure.reason += &format!(" or to /etc/docker/certs.d/{registry}/ca.crt");
            }
            failure.reason += &self.insecure_registries.advice(&hosts);
        }
        if let Some(problem) = &self.helper_problem {
            failure.reason += &format!("; {problem}");
        }
        error_of(self.reference, failure)
    }
}

fn failed(reference: &Reference, reason: &str) -> Error {
    error_of(reference, Failure::permanent(reason))
}

fn error_of(reference: &Reference, failure: Failure) -> Error {
    Error::Registry {
        reference: reference.familiar(),
        registry: reference.registry().to_owned(),
        reason: failure.reason,
        is_missing: failure.is_missing,
    }
}
