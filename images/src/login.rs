//! Logs in to registries, and out of them.

use std::path::PathBuf;

use crate::reference::DEFAULT_REGISTRY;
use crate::registry::Registry;
use crate::registry::credentials::{ConfigFile, host};
use crate::{Credentials, Error, Reference, Result};

/// The credentials of a user for a registry.
pub struct Login {
    /// For example `registry.example:5000`. Docker Hub is `docker.io`.
    pub registry: String,
    pub user: String,
    pub password: String,
}

/// Turns a registry as `docker login` accepts it into its name in image references.
#[must_use]
pub fn registry_name(text: &str) -> String {
    // `ghcr.io/team` stays invalid, because a login holds for the whole registry.
    let of_url = host(text).filter(|_| text.contains("://"));
    match of_url.unwrap_or(text.trim_end_matches('/')) {
        "index.docker.io" | "registry-1.docker.io" => DEFAULT_REGISTRY,
        _ if text.is_empty() => DEFAULT_REGISTRY,
        name => name,
    }
    .to_owned()
}

/// Checks credentials with their registry.
///
/// # Errors
/// [`Error::Login`] if the registry rejects them.
pub async fn check_login(login: &Login, settings: &Credentials) -> Result<()> {
    let reference = any_image(&login.registry)?;
    let (user, password) = (login.user.clone(), login.password.clone());
    let checked = Registry::check_login(&reference, user, password, settings).await;
    checked.map_err(|error| match error {
        Error::Registry { reason, .. } => failed(&login.registry, reason),
        other => other,
    })
}

/// Logs in, or logs out if the user is empty. The registry is named as `docker login` accepts it. Returns whether anything
/// has changed, and the file that contains the password, if any.
///
/// # Errors
/// The registry rejects the credentials, or Docker's configuration cannot be changed.
pub async fn change_login(mut login: Login, settings: &Credentials) -> Result<(bool, String)> {
    login.registry = registry_name(&login.registry);
    if login.user.is_empty() {
        return Ok((log_out(&login.registry, settings).await?, String::new()));
    }
    let file = log_in(login, settings).await?;
    Ok((true, file.unwrap_or_default().display().to_string()))
}

/// Checks credentials with the registry, and stores them. Returns the file that contains the password, or `None` if a
/// credential helper keeps it.
///
/// # Errors
/// [`Error::Login`] if the registry rejects the credentials, or they cannot be stored.
pub(crate) async fn log_in(login: Login, settings: &Credentials) -> Result<Option<PathBuf>> {
    check_login(&login, settings).await?;
    let stored = open(&login.registry, settings)?.store(&login.user, &login.password);
    stored
        .await
        .map_err(|reason| failed(&login.registry, reason))
}

/// Removes the credentials for a registry. Returns whether there were any.
///
/// # Errors
/// [`Error::Login`] if Docker's configuration cannot be changed.
pub(crate) async fn log_out(registry: &str, settings: &Credentials) -> Result<bool> {
    any_image(registry)?;
    let removed = open(registry, settings)?.remove().await;
    removed.map_err(|reason| failed(registry, reason))
}

/// Returns a reference to an image in the registry. It does not have to exist.
fn any_image(registry: &str) -> Result<Reference> {
    let reference: Reference = format!("{registry}/login").parse()?;
    if reference.registry() == registry {
        return Ok(reference);
    }
    Err(Error::Reference {
        reference: registry.to_owned(),
        reason: "expected the name of a registry, such as `registry.example`",
    })
}

fn failed(registry: &str, reason: impl ToString) -> Error {
    Error::Login {
        registry: registry.to_owned(),
        reason: reason.to_string(),
    }
}

fn open<'a>(registry: &str, settings: &'a Credentials) -> Result<ConfigFile<'a>> {
    let path = settings.docker_config.as_ref();
    let path = path.ok_or_else(|| failed(registry, "no `config.json` to store it in"))?;
    ConfigFile::open(path, registry, settings).map_err(|reason| {
        failed(
            registry,
            format!("cannot read `{}`: {reason}", path.display()),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn registries_are_named_as_in_docker_login() {
        for (text, expect) in [
            ("", "docker.io"),
            ("index.docker.io", "docker.io"),
            ("https://index.docker.io/v1/", "docker.io"),
            ("https://registry-1.docker.io", "docker.io"),
            ("https://registry.example/v2/", "registry.example"),
            ("registry.example/team", "registry.example/team"),
            ("http://localhost:5000/", "localhost:5000"),
            // A URL without a host must not send the password to Docker Hub.
            ("https://", ""),
        ] {
            assert_eq!(registry_name(text), expect, "{text}");
        }
    }

    #[test]
    fn registries_have_no_path() {
        for (registry, is_valid) in [
            ("registry.example", true),
            ("localhost:5000", true),
            ("docker.io", true),
            ("shop/api", false),
            ("https://registry.example", false),
            ("word", false),
        ] {
            assert_eq!(any_image(registry).is_ok(), is_valid, "{registry}");
        }
    }
}
