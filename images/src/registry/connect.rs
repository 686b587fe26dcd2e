//! Connects to registries, and checks credentials.

use std::sync::Mutex;

use reqwest::Url;

use super::certificates::{self, Certificates};
use super::http::{self, Auth, Http};
use super::mirror::Source;
use super::{Registry, credentials, failed};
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
    /// The registry cannot be reached within [`limits::CONNECT_TIMEOUT`], or rejects the credentials.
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
        let certificates = certificates::find(reference, credentials)?;
        let (login, helper_problem) = credentials::find(reference.registry(), credentials).await?;
        let registry = Registry {
            helper_problem,
            ..Registry::new((reference, base), access, login, certificates, progress)?
        };
        registry.with_retries(|| registry.log_in(None)).await?;
        Ok(registry)
    }

    fn new(
        (reference, base): (&'a Reference, Option<Url>),
        access: Access,
        credentials: Auth,
        certificates: Option<Certificates>,
        progress: &'a (dyn Fn(PullProgress) + Send + Sync),
    ) -> Result<Registry<'a>> {
        let base = base.map_or_else(|| base_of(reference, certificates.is_some()), Ok)?;
        let http = Http::new(base.scheme() == "http", certificates.unwrap_or_default())
            .map_err(|error| failed(reference, &chain(&error)))?;
        let auth = Mutex::new(Auth::Anonymous);
        Ok(Registry {
            http,
            base,
            credentials,
            helper_problem: None,
            auth,
            reference,
            access,
            progress,
        })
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
        let certificates = certificates::find(reference, settings)?;
        let login = Auth::Password { user, password };
        let registry = Registry::new(
            (reference, None),
            Access::Login,
            login,
            certificates,
            &|_| {},
        )?;
        let check = || async {
            registry.log_in(None).await?;
            let (url, auth) = (registry.base.clone(), registry.auth());
            let response = registry.http.get(url, &auth, &[]);
            http::check(response.await?).await.map(drop)
        };
        registry.with_retries(check).await
    }
}

/// Returns the URL of a registry's API. The host of Docker Hub differs from its name in references.
fn base_of(reference: &Reference, has_certificates: bool) -> Result<Url> {
    let is_plain = reference.is_loopback() && !has_certificates;
    let scheme = if is_plain { "http" } else { "https" };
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
