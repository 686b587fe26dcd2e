//! Connects to registries, and checks credentials.

use std::sync::{Arc, Mutex};

use reqwest::{Method, Url};

use super::certificates;
use super::http::{self, Auth, Http, Request};
use super::insecure::InsecureRegistries;
use super::mirror::Source;
use super::{Failure, Registry, credentials, failed};
use crate::{Credentials, PullProgress, Reference, Result, chain};

/// The permissions that a token must give.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    /// None: only the credentials are checked.
    Login,
    Pull,
    Push,
}

impl<'a> Registry<'a> {
    /// Connects to the registry, and logs in if it requires that.
    ///
    /// # Errors
    /// The registry cannot be reached within [`outbound::CONNECT_TIMEOUT`], or rejects the credentials.
    pub(crate) async fn connect(
        reference: &'a Reference,
        access: Access,
        credentials: &Credentials,
        progress: &'a (dyn Fn(PullProgress) + Send + Sync),
    ) -> Result<Registry<'a>> {
        Registry::connect_at((reference, None), access, credentials, progress).await
    }

    /// Connects to a registry or a mirror, to pull from it.
    ///
    /// # Errors
    /// As [`Registry::connect`].
    pub(crate) async fn of_source(
        source: &'a Source,
        credentials: &Credentials,
        progress: &'a (dyn Fn(PullProgress) + Send + Sync),
    ) -> Result<Registry<'a>> {
        let place = (&source.reference, source.base.clone());
        Registry::connect_at(place, Access::Pull, credentials, progress).await
    }

    async fn connect_at(
        (reference, base): (&'a Reference, Option<Url>),
        access: Access,
        credentials: &Credentials,
        progress: &'a (dyn Fn(PullProgress) + Send + Sync),
    ) -> Result<Registry<'a>> {
        let mut registry = Registry::new((reference, base), access, credentials, progress).await?;
        (registry.credentials, registry.helper_problem) =
            credentials::find(reference.registry(), credentials).await?;
        registry.with_retries(|| registry.log_in(None)).await?;
        Ok(registry)
    }

    /// Returns an anonymous connection. `mirror` is the URL of a mirror's API.
    async fn new(
        (reference, mirror): (&'a Reference, Option<Url>),
        access: Access,
        settings: &Credentials,
        progress: &'a (dyn Fn(PullProgress) + Send + Sync),
    ) -> Result<Registry<'a>> {
        let certificates = certificates::find(reference, settings)?;
        // A mirror keeps the scheme of its URL.
        let (base, first, fallback) = match mirror {
            Some(url) => (url.clone(), url, None),
            None => (
                base_of(reference, certificates.is_some())?,
                api_url("https", reference)?,
                Some(api_url("http", reference)?),
            ),
        };
        let http = Http::new(certificates.unwrap_or_default().into())
            .map_err(|error| failed(reference, &chain(&error)))?;
        let mut registry = Registry {
            http,
            base,
            insecure_registries: Arc::new(InsecureRegistries::of(settings)),
            credentials: Auth::Anonymous,
            helper_problem: None,
            stack: settings.stack.clone(),
            auth: Mutex::new(Auth::Anonymous),
            reference,
            access,
            progress,
        };
        // As in Docker, no entry applies to Docker Hub.
        if !reference.is_docker_hub() {
            let applied = registry.apply_insecure_registries(first, fallback).await;
            applied.map_err(|failure| registry.error(failure))?;
        }
        Ok(registry)
    }

    /// If the registry is listed as insecure, uses the URL `first`, or `fallback` if no connection to `first` is possible.
    async fn apply_insecure_registries(
        &mut self,
        first: Url,
        fallback: Option<Url>,
    ) -> Result<(), Failure> {
        let list = self.insecure_registries.clone();
        self.http.allow_insecure(list, &first).await?;
        if !self.http.allows_insecure() {
            // A mirror may have left its subnet since it was chosen.
            if self.base.scheme() == "http" && !self.reference.is_loopback() {
                return Err(Failure::permanent("it needs `https`").insecure_at(&self.base));
            }
            return Ok(());
        }
        self.base = first;
        if let Some(fallback) = fallback
            && self.http.is_insecure(&fallback).await?
            && let Some(tls_error) = self.connection_error(&self.base).await
        {
            if let Some(plain_error) = self.connection_error(&fallback).await {
                let reason = match tls_error == plain_error {
                    true => tls_error,
                    false => format!("{tls_error} with HTTPS, and {plain_error} with HTTP"),
                };
                return Err(Failure::permanent(reason));
            }
            self.base = fallback;
        }
        Ok(())
    }

    /// Returns why no connection to a URL is possible. Later errors are left to the retries of the actual requests.
    async fn connection_error(&self, url: &Url) -> Option<String> {
        let request = Request::new(Method::GET, url.clone());
        let failure = self.http.send(request, &Auth::Anonymous).await.err()?;
        (!failure.is_transient).then_some(failure.reason)
    }

    /// Checks the credentials of a user.
    ///
    /// # Errors
    /// The registry cannot be reached, or rejects them.
    pub(crate) async fn check_login(
        reference: &'a Reference,
        user: String,
        password: String,
        settings: &Credentials,
    ) -> Result<()> {
        let mut registry =
            Registry::new((reference, None), Access::Login, settings, &|_| {}).await?;
        registry.credentials = Auth::Password { user, password };
        let check = || async {
            registry.log_in(None).await?;
            let (url, auth) = (registry.base.clone(), registry.auth());
            let response = registry.http.get(url, &auth, &[]);
            http::check(response.await?).await.map(drop)
        };
        registry.with_retries(check).await
    }
}

/// Returns the URL of a registry's API, unless the registry is listed as insecure.
fn base_of(reference: &Reference, has_certificates: bool) -> Result<Url> {
    let is_plain = reference.is_loopback() && !has_certificates;
    api_url(if is_plain { "http" } else { "https" }, reference)
}

fn api_url(scheme: &str, reference: &Reference) -> Result<Url> {
    // The host of Docker Hub differs from its name in references.
    let host = match reference.is_docker_hub() {
        true => "registry-1.docker.io",
        false => reference.registry(),
    };
    Url::parse(&format!("{scheme}://{host}/v2/"))
        .map_err(|_| failed(reference, "the registry's name is not valid in a URL"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn registries_have_the_urls_that_docker_uses() {
        for (name, has_certificates, expect) in [
            ("nginx", false, "https://registry-1.docker.io/v2/"),
            ("a.test:5000/b", false, "https://a.test:5000/v2/"),
            ("localhost/b", false, "http://localhost/v2/"),
            ("localhost/b", true, "https://localhost/v2/"),
        ] {
            let base = base_of(&name.parse().unwrap(), has_certificates);
            assert_eq!(base.unwrap().as_str(), expect);
        }
    }
}
