//! Finds the credentials for a registry in Docker's configuration file, and calls its credential helpers.

use std::fs::File;
use std::io::Read;

use docker_credential::{CredentialRetrievalError, DockerCredential};

use super::http::Auth;
use crate::{Credentials, Error, Reference, Result, limits};

/// Returns the credentials for the reference's registry, or [`Auth::Anonymous`] if there are none. Blocking,
/// because a helper is another program.
pub(super) fn find(reference: &Reference, credentials: &Credentials) -> Result<Auth> {
    for path in credentials
        .docker_config
        .iter()
        .chain(&credentials.podman_logins)
    {
        match find_in(path, reference)? {
            Auth::Anonymous => {}
            found => return Ok(found),
        }
    }
    Ok(Auth::Anonymous)
}

fn find_in(path: &std::path::Path, reference: &Reference) -> Result<Auth> {
    let fail = |reason: String| Error::Credentials {
        registry: reference.registry().to_owned(),
        file: path.to_owned(),
        reason,
    };
    let file = match File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Auth::Anonymous),
        Err(error) => return Err(fail(error.to_string())),
    };
    let mut text = Vec::new();
    file.take(limits::DOCKER_CONFIG_BYTES)
        .read_to_end(&mut text)
        .map_err(|e| fail(e.to_string()))?;
    for server in servers(reference.registry()) {
        match docker_credential::get_credential_from_reader(text.as_slice(), &server) {
            Ok(DockerCredential::UsernamePassword(user, password)) => {
                return Ok(Auth::Password { user, password });
            }
            Ok(DockerCredential::IdentityToken(token)) => return Ok(Auth::IdentityToken(token)),
            Err(CredentialRetrievalError::NoCredentialConfigured) => {}
            // A helper without credentials for the registry fails with this text.
            Err(CredentialRetrievalError::HelperFailure { stdout, .. })
                if stdout.contains("not found") => {}
            Err(error) => return Err(fail(error.to_string())),
        }
    }
    Ok(Auth::Anonymous)
}

/// Returns the names under which the file may list a registry.
pub(crate) fn servers(registry: &str) -> Vec<String> {
    if registry == "docker.io" {
        vec![
            "https://index.docker.io/v1/".to_owned(),
            "index.docker.io".to_owned(),
            "docker.io".to_owned(),
        ]
    } else {
        vec![registry.to_owned(), format!("https://{registry}")]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_read_from_the_docker_config() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config.json");
        // `user:pass` and `me:hub` in base64.
        let text = r#"{"auths": {"127.0.0.1:5000": {"auth": "dXNlcjpwYXNz"},
            "https://index.docker.io/v1/": {"auth": "bWU6aHVi"}, "broken.io": {"auth": "!"}}}"#;
        std::fs::write(&path, text).unwrap();
        let find_for = |reference: &str, path: Option<&std::path::Path>| {
            let credentials = Credentials {
                docker_config: path.map(ToOwned::to_owned),
                ..Credentials::default()
            };
            find(&reference.parse().unwrap(), &credentials)
        };
        let basic = |user: &str, password: &str| Auth::Password {
            user: user.into(),
            password: password.into(),
        };
        assert_eq!(
            find_for("127.0.0.1:5000/x", Some(&path)).unwrap(),
            basic("user", "pass")
        );
        assert_eq!(find_for("nginx", Some(&path)).unwrap(), basic("me", "hub"));
        assert_eq!(
            find_for("other.io/x", Some(&path)).unwrap(),
            Auth::Anonymous
        );
        assert_eq!(
            find_for("nginx", Some(&dir.path().join("none"))).unwrap(),
            Auth::Anonymous
        );
        assert_eq!(find_for("nginx", None).unwrap(), Auth::Anonymous);
        let error = find_for("broken.io/x", Some(&path))
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("broken.io") && error.contains("config.json"),
            "{error}"
        );
    }
}
