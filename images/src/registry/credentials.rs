//! Reads and stores credentials where Docker does: in its `config.json`, or in the credential helper that this file names.
//! Docker and orc can therefore use each other's logins.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, lchown};
use std::path::{Path, PathBuf};

use base64::prelude::{BASE64_STANDARD, BASE64_STANDARD_NO_PAD, Engine};
use serde_json::{Map, Value, json};

use super::helper::{Helper, SudoUser};
use super::http::Auth;
use crate::{Credentials, Error, Result, limits};

/// Returns the credentials for a registry, or [`Auth::Anonymous`] with the problem of a helper, if one has failed. Under `sudo`,
/// the user's own logins come after those of root.
pub(super) async fn find(registry: &str, settings: &Credentials) -> Result<(Auth, Option<String>)> {
    if let Ok(Some(auth)) = stored(&settings.sent_logins, &servers(registry)) {
        return Ok((auth, None));
    }
    let user = SudoUser::of(&settings.environment)
        .filter(|_| !settings.environment.contains_key("DOCKER_CONFIG"));
    let of_user = user.map(|user| Path::new(&user.home).join(".docker/config.json"));
    let mut problem = None;
    for path in settings
        .docker_config
        .iter()
        .chain(&of_user)
        .chain(&settings.podman_logins)
    {
        let failed = |reason| Error::Credentials {
            registry: registry.to_owned(),
            file: path.clone(),
            reason,
        };
        let file = match ConfigFile::open(path, registry, settings) {
            Err(reason) if Some(path) == of_user.as_ref() => {
                problem = Some(format!("cannot read `{}`: {reason}", path.display()));
                continue;
            }
            file => file.map_err(failed)?,
        };
        match file.ask_helper().await {
            Ok(Some(auth)) => return Ok((auth, None)),
            Ok(None) => {}
            Err(reason) => problem = Some(reason),
        }
        if let Some(auth) = stored(&file.fields, &file.servers).map_err(failed)? {
            return Ok((auth, None));
        }
    }
    Ok((Auth::Anonymous, problem))
}

/// Returns a `config.json` with the user's logins for an image, or for the registries that any other text names and for Docker
/// Hub. Returns `None` if there are none.
pub async fn export_logins(text: &str, settings: &Credentials) -> Option<String> {
    let file = ConfigFile::open(settings.docker_config.as_ref()?, "", settings).ok()?;
    let listed = ["auths", "credHelpers"]
        .into_iter()
        .filter_map(|name| file.fields.get(name)?.as_object());
    let registries = match text.parse::<crate::Variant>() {
        Ok(image) => vec![image.reference.registry().to_owned()],
        Err(_) => {
            let named = listed
                .flat_map(Map::keys)
                .filter_map(|key| host(key))
                .filter(|host| text.contains(host));
            named.chain(["docker.io"]).map(str::to_owned).collect()
        }
    };
    let mut logins = Map::new();
    for registry in registries {
        let entry = match find(&registry, settings).await {
            Ok((Auth::Password { user, password }, _)) => {
                json!({"username": user, "password": password})
            }
            Ok((Auth::IdentityToken(token), _)) => json!({"identitytoken": token}),
            _ => continue,
        };
        logins.insert(registry, entry);
    }
    (!logins.is_empty()).then(|| json!({"auths": logins}).to_string())
}

/// Returns the credentials that are in a `config.json` itself.
fn stored(fields: &Map<String, Value>, servers: &[String]) -> Result<Option<Auth>, String> {
    let mut entries: Vec<_> = fields
        .get("auths")
        .and_then(Value::as_object)
        .into_iter()
        .flatten()
        .collect();
    entries.retain(|(key, _)| is_key_of(key, servers));
    // `login` writes the first key.
    entries.sort_by_key(|(key, _)| **key != servers[0]);
    for (_, entry) in entries {
        let text = |name: &str| entry[name].as_str().filter(|text| !text.is_empty());
        let (user, password) = match (
            text("identitytoken"),
            text("auth"),
            text("username").zip(text("password")),
        ) {
            (Some(token), ..) => return Ok(Some(Auth::IdentityToken(token.to_owned()))),
            (_, Some(encoded), _) => {
                decode(encoded).ok_or("`auth` is not `USER:PASSWORD` in base64")?
            }
            (.., Some((user, password))) => (user.to_owned(), password.to_owned()),
            _ => continue,
        };
        return Ok(Some(Auth::Password { user, password }));
    }
    Ok(None)
}

/// Docker's `config.json`. Fields that orc does not know stay unchanged.
pub(crate) struct ConfigFile<'a> {
    path: PathBuf,
    fields: Map<String, Value>,
    /// The keys for the registry. Docker writes the first.
    servers: Vec<String>,
    settings: &'a Credentials,
    /// The caller of `sudo`, if it is that user's file. Root must not run the programs that it names.
    owner: Option<SudoUser>,
}

impl<'a> ConfigFile<'a> {
    pub(crate) fn open(
        path: &Path,
        registry: &str,
        settings: &'a Credentials,
    ) -> Result<Self, String> {
        let is_owner = |user: &SudoUser| {
            let mut existing = path
                .ancestors()
                .filter_map(|path| path.symlink_metadata().ok());
            path.starts_with(&user.home)
                || existing.next().is_some_and(|found| found.uid() == user.uid)
        };
        let owner = SudoUser::of(&settings.environment).filter(is_owner);
        // The file may be a link, which must stay one.
        let path = path.canonicalize().unwrap_or(path.to_owned());
        let fields = match host_ops::file::read_regular(&path, limits::DOCKER_CONFIG_BYTES as usize)
        {
            Ok(text) if text.trim_ascii().is_empty() => Map::new(),
            Ok(text) => serde_json::from_slice(&text).map_err(|error| error.to_string())?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Map::new(),
            Err(error) => return Err(error.to_string()),
        };
        Ok(ConfigFile {
            servers: servers(registry),
            path,
            fields,
            settings,
            owner,
        })
    }

    async fn ask_helper(&self) -> Result<Option<Auth>, String> {
        let Some((helper, server)) = self.helper() else {
            return Ok(None);
        };
        let Some(output) = helper.call("get", server).await? else {
            return Ok(None);
        };
        let answer: Value = serde_json::from_slice(&output).unwrap_or_default();
        match ["Username", "Secret"].map(|name| answer[name].as_str().map(str::to_owned)) {
            [_, Some(secret)] if secret.is_empty() => Ok(None),
            [Some(user), Some(token)] if user == "<token>" => Ok(Some(Auth::IdentityToken(token))),
            [Some(user), Some(password)] => Ok(Some(Auth::Password { user, password })),
            _ => Err(format!(
                "the response from `docker-credential-{}` is not valid",
                helper.name
            )),
        }
    }

    /// Stores credentials. Returns the file, unless a helper keeps them.
    pub(crate) async fn store(
        mut self,
        user: &str,
        password: &str,
    ) -> Result<Option<PathBuf>, String> {
        let mut entry = json!({});
        if let Some((helper, server)) = self.helper() {
            let secret = json!({"ServerURL": server, "Username": user, "Secret": password});
            helper.call("store", &secret.to_string()).await?;
        } else {
            entry["auth"] = BASE64_STANDARD.encode(format!("{user}:{password}")).into();
        }
        let server = self.servers[0].clone();
        self.logins().insert(server, entry);
        self.write()?;
        Ok(self.helper().is_none().then(|| self.path.clone()))
    }

    /// Removes the credentials. Returns whether there were any.
    pub(crate) async fn remove(mut self) -> Result<bool, String> {
        let keys = self.servers.clone();
        let logins = self.logins();
        let is_listed = logins.keys().any(|key| is_key_of(key, &keys));
        logins.retain(|key, _| !is_key_of(key, &keys));
        if let Some((helper, server)) = self.helper() {
            let erased = helper.call("erase", server).await;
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

    /// Returns the program that keeps the credentials, and its key for the registry.
    fn helper(&self) -> Option<(Helper<'_>, &str)> {
        let own = |server| Some((self.fields.get("credHelpers")?.get(server)?, server));
        let general = || Some((self.fields.get("credsStore")?, &self.servers[0]));
        let (name, server) = self.servers.iter().find_map(own).or_else(general)?;
        let helper = Helper {
            name: name
                .as_str()
                .filter(|name| !name.is_empty() && !name.contains('/'))?,
            environment: &self.settings.environment,
            user: self.owner.as_ref(),
        };
        Some((helper, server))
    }

    fn write(&self) -> Result<(), String> {
        let give = |path| match &self.owner {
            Some(user) => lchown(path, Some(user.uid), Some(user.gid)),
            None => Ok(()),
        };
        let write = || -> io::Result<()> {
            let directory = self.path.parent().unwrap_or(Path::new("/"));
            if !fs::exists(directory)? {
                DirBuilder::new()
                    .recursive(true)
                    .mode(0o700)
                    .create(directory)?;
                give(directory)?;
            }
            // A link of the user can lead to a file of root, which must stay root's.
            let is_given = !self.path.metadata().is_ok_and(|old| old.uid() == 0);
            host_ops::file::replace(&self.path, &serde_json::to_vec_pretty(&self.fields)?)?;
            if is_given { give(&self.path) } else { Ok(()) }
        };
        write().map_err(|error| format!("cannot write `{}`: {error}", self.path.display()))
    }
}

/// Returns whether a key of `auths` names one of these servers. Old versions of Docker wrote URLs.
fn is_key_of(key: &str, servers: &[String]) -> bool {
    servers.iter().any(|server| host(server) == host(key))
}

/// Returns the host and port of a registry that is written as a name or as a URL.
pub(crate) fn host(key: &str) -> Option<&str> {
    key.split("://").last()?.split('/').next()
}

fn decode(encoded: &str) -> Option<(String, String)> {
    let bytes = BASE64_STANDARD_NO_PAD
        .decode(encoded.trim_end_matches('='))
        .ok()?;
    let (user, password) = str::from_utf8(&bytes).ok()?.split_once(':')?;
    Some((user.to_owned(), password.to_owned()))
}

/// Returns the names under which the file may list a registry.
fn servers(registry: &str) -> Vec<String> {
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
            let reference: crate::Reference = reference.parse().unwrap();
            let found = find(reference.registry(), &credentials);
            crate::tests::runtime()
                .block_on(found)
                .map(|(auth, _)| auth)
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
