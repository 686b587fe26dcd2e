//! Logs in to registries, and stores the credentials where Docker does: in its `config.json`, or in the credential helper
//! that this file names. Docker and orc can therefore use each other's logins.

use std::fs::{self, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Map, Value, json};

use crate::registry::{Registry, servers};
use crate::{Credentials, Error, Reference, Result, limits};

/// The credentials of a user for a registry.
pub struct Login {
    /// For example `registry.example:5000`. Docker Hub is `docker.io`.
    pub registry: String,
    pub user: String,
    pub password: String,
}

/// Checks credentials with the registry, and stores them. Returns the file that contains the password, or `None` if a
/// credential helper keeps it.
///
/// # Errors
/// [`Error::Login`] if the registry rejects the credentials, or they cannot be stored.
pub async fn log_in(login: Login, settings: &Credentials) -> Result<Option<PathBuf>> {
    let reference = any_image(&login.registry)?;
    let (user, password) = (login.user.clone(), login.password.clone());
    let checked = Registry::check_login(&reference, user, password, settings).await;
    checked.map_err(|error| match error {
        Error::Registry { reason, .. } => failed(&login.registry, reason),
        other => other,
    })?;
    let config = ConfigFile::open(settings, &login.registry)?;
    let stored = tokio::task::spawn_blocking(move || config.store(&login));
    stored
        .await
        .map_err(Error::io("cannot store the credentials"))?
}

/// Removes the credentials for a registry. Returns whether there were any. Blocking, because a credential helper is
/// another program.
///
/// # Errors
/// [`Error::Login`] if Docker's configuration cannot be changed.
pub fn log_out(registry: &str, settings: &Credentials) -> Result<bool> {
    any_image(registry)?;
    ConfigFile::open(settings, registry)?.remove()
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

/// Docker's `config.json`. Fields that orc does not know stay unchanged.
struct ConfigFile {
    path: PathBuf,
    fields: Map<String, Value>,
    registry: String,
    /// The key for the registry, as Docker writes it.
    server: String,
}

impl ConfigFile {
    fn open(settings: &Credentials, registry: &str) -> Result<ConfigFile> {
        let path = settings.docker_config.clone();
        let path = path.ok_or_else(|| failed(registry, "no `config.json` to store it in"))?;
        // The file may be a link, which must stay one.
        let path = path.canonicalize().unwrap_or(path);
        let unreadable = |reason: &dyn std::fmt::Display| {
            failed(
                registry,
                format!("cannot read `{}`: {reason}", path.display()),
            )
        };
        let fields = match fs::read(&path) {
            Ok(text) if text.len() as u64 > limits::DOCKER_CONFIG_BYTES => {
                return Err(unreadable(&"it is too large"));
            }
            Ok(text) if text.trim_ascii().is_empty() => Map::new(),
            Ok(text) => serde_json::from_slice(&text).map_err(|error| unreadable(&error))?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Map::new(),
            Err(error) => return Err(unreadable(&error)),
        };
        Ok(ConfigFile {
            server: servers(registry).swap_remove(0),
            registry: registry.to_owned(),
            path,
            fields,
        })
    }

    fn store(mut self, login: &Login) -> Result<Option<PathBuf>> {
        let helper = self.helper();
        let entry = match &helper {
            Some(helper) => {
                let secret = json!({
                    "ServerURL": self.server, "Username": login.user, "Secret": login.password,
                });
                self.call(helper, "store", &secret.to_string())?;
                json!({})
            }
            None => {
                json!({"auth": BASE64_STANDARD.encode(format!("{}:{}", login.user, login.password))})
            }
        };
        let server = self.server.clone();
        self.logins().insert(server, entry);
        self.write()?;
        Ok(helper.is_none().then_some(self.path))
    }

    fn remove(mut self) -> Result<bool> {
        let keys = servers(&self.registry);
        let logins = self.logins();
        let removed = keys.iter().filter(|key| logins.remove(*key).is_some());
        let is_listed = removed.count() > 0;
        if let Some(helper) = self.helper() {
            let erased = self.call(&helper, "erase", &self.server);
            // Some helpers fail if they do not know the registry.
            if is_listed {
                erased?;
            }
        }
        if is_listed {
            self.write()?;
        }
        Ok(is_listed)
    }

    fn logins(&mut self) -> &mut Map<String, Value> {
        let logins = self.fields.entry("auths").or_insert_with(|| json!({}));
        if !logins.is_object() {
            *logins = json!({});
        }
        // It is an object now.
        logins.as_object_mut().expect("an object")
    }

    /// Returns the name of the program that keeps the credentials for the registry.
    fn helper(&self) -> Option<String> {
        let own = self
            .fields
            .get("credHelpers")
            .and_then(|all| all.get(&self.server));
        let helper = own.or_else(|| self.fields.get("credsStore"));
        let name = helper.and_then(Value::as_str)?;
        (!name.is_empty()).then(|| name.to_owned())
    }

    /// Calls a credential helper (<https://github.com/docker/docker-credential-helpers>).
    fn call(&self, helper: &str, action: &str, input: &str) -> Result<()> {
        let program = format!("docker-credential-{helper}");
        let error = |reason: String| {
            failed(
                &self.registry,
                format!("`{program} {action}` failed: {reason}"),
            )
        };
        let mut child = Command::new(&program)
            .arg(action)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .map_err(|cause| error(cause.to_string()))?;
        let sent = child
            .stdin
            .take()
            .map(|mut to| to.write_all(input.as_bytes()));
        let output = child
            .wait_with_output()
            .map_err(|cause| error(cause.to_string()))?;
        if output.status.success() && sent.is_none_or(|sent| sent.is_ok()) {
            return Ok(());
        }
        // Helpers print errors to their standard output.
        let text = String::from_utf8_lossy(&output.stdout);
        Err(error(text.trim().to_owned()))
    }

    fn write(&self) -> Result<()> {
        let write = || -> io::Result<()> {
            let directory = self.path.parent().unwrap_or(Path::new("/"));
            if !directory.exists() {
                fs::create_dir_all(directory)?;
                fs::set_permissions(directory, Permissions::from_mode(0o700))?;
            }
            host_ops::file::replace(&self.path, &serde_json::to_vec_pretty(&self.fields)?)
        };
        write().map_err(|error| {
            let reason = format!("cannot write `{}`: {error}", self.path.display());
            failed(&self.registry, reason)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
