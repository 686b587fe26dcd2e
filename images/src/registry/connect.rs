//! Connects to registries, and checks credentials.

use std::sync::Mutex;

use super::http::{self, Auth, Http};
use super::{Registry, certificates, credentials, failed};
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
        let certificates = certificates::find(reference, credentials)?;
        let (login, helper_problem) = credentials::find(reference.registry(), credentials).await?;
        let registry = Registry {
            helper_problem,
            ..Registry::new(reference, access, login, certificates, progress)?
        };
        registry.with_retries(|| registry.log_in(None)).await?;
        Ok(registry)
    }

    fn new(
        reference: &'a Reference,
        access: Access,
        credentials: Auth,
        certificates: Option<Vec<Vec<u8>>>,
        progress: &'a (dyn Fn(PullProgress) + Send + Sync),
    ) -> Result<Registry<'a>> {
        let plain = reference.is_loopback() && certificates.is_none();
        let certificates = certificates.unwrap_or_default();
        let http = Http::new(plain, &certificates).map_err(|e| failed(reference, &chain(&e)))?;
        let base = format!(
            "{}://{}/v2/",
            if plain { "http" } else { "https" },
            host(reference)
        );
        let base = base
            .parse()
            .map_err(|_| failed(reference, "the registry's name is not valid in a URL"))?;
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
        let registry = Registry::new(reference, Access::Login, login, certificates, &|_| {})?;
        let check = || async {
            registry.log_in(None).await?;
            let (url, auth) = (registry.base.clone(), registry.auth());
            let response = registry.http.get(url, &auth, &[]);
            http::check(response.await?).await.map(drop)
        };
        registry.with_retries(check).await
    }
}

/// Returns the host to connect to. Docker Hub's differs from the name in references.
fn host(reference: &Reference) -> &str {
    if reference.registry() == "docker.io" {
        "index.docker.io"
    } else {
        reference.registry()
    }
}
