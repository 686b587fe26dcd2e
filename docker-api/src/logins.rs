//! The credentials for registries that a client sends.

use std::path::PathBuf;

use base64::prelude::{BASE64_STANDARD_NO_PAD, BASE64_URL_SAFE_NO_PAD, Engine};
use serde_json::json;
use tempfile::TempDir;

use crate::call::Call;
use crate::error::Result;
use crate::json::{Object, object};

/// A `config.json` with the credentials of one request. Without any, the engine uses its own.
pub(crate) struct Logins(Option<TempDir>);

impl Logins {
    /// Stores credentials by their registry.
    pub(crate) fn of(call: &Call, mut auths: Object) -> Result<Self> {
        auths.retain(|_, login| {
            ["password", "auth", "identitytoken"]
                .iter()
                .any(|name| login[name].as_str().is_some_and(|text| !text.is_empty()))
        });
        if auths.is_empty() {
            return Ok(Self(None));
        }
        let logins = Self(Some(call.api.temporary_directory()?));
        std::fs::write(logins.path(), json!({"auths": auths}).to_string())?;
        Ok(logins)
    }

    pub(crate) fn for_image(call: &Call, name: &str) -> Result<Self> {
        let first = name.split_once('/').map(|(first, _)| first);
        let registry = first.filter(|first| first.contains(['.', ':']) || *first == "localhost");
        let login = header(call, "x-registry-auth")
            .into_iter()
            .map(|(name, value)| (name.to_lowercase(), value))
            .collect();
        Self::of(
            call,
            Object::from_iter([(registry.unwrap_or("docker.io").to_owned(), login)]),
        )
    }

    /// Returns the path of the file; empty if there is none.
    pub(crate) fn path(&self) -> String {
        self.0
            .as_ref()
            .map_or_else(PathBuf::new, |directory| {
                directory.path().join("config.json")
            })
            .display()
            .to_string()
    }
}

/// Reads a header with JSON in base64. As in Docker, an invalid one is ignored.
pub(crate) fn header(call: &Call, name: &str) -> Object {
    let text = call
        .head
        .headers
        .get(name)
        .and_then(|value| value.to_str().ok())
        .unwrap_or_default()
        .trim_end_matches('=');
    let json = BASE64_URL_SAFE_NO_PAD
        .decode(text)
        .or_else(|_| BASE64_STANDARD_NO_PAD.decode(text));
    object(serde_json::from_slice(&json.unwrap_or_default()).unwrap_or_default())
}
