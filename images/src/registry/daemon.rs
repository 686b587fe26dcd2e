//! Reads Docker's `daemon.json`. It is read for each operation, so a change needs no restart.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

use serde_json::{Map, Value};

use crate::limits;

/// Returns the value of a key, which is `null` if the key or the file is missing. Blocking.
pub(super) fn setting(path: &Path, key: &str) -> io::Result<Value> {
    Ok(docker_daemon_settings(path)?
        .remove(key)
        .unwrap_or_default())
}

/// Returns all settings, of which a missing file has none. Blocking.
///
/// # Errors
/// The file cannot be read, or is not a JSON object.
pub fn docker_daemon_settings(path: &Path) -> io::Result<Map<String, Value>> {
    let mut bytes = Vec::new();
    match File::open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => 0,
        file => (file?.take(limits::DOCKER_CONFIG_BYTES)).read_to_end(&mut bytes)?,
    };
    let text = units::decode_text(&bytes).map_err(io::Error::other)?;
    // Docker accepts an empty file.
    if text.trim().is_empty() {
        return Ok(Map::new());
    }
    Ok(serde_json::from_slice(text.as_bytes())?)
}
