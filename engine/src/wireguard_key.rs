//! The key with which a node encrypts the traffic of containers. It never leaves the node.

use std::path::Path;

use agent::wireguard::PrivateKey;
use client::failure::{Context, Outcome};

/// Returns the key of a node, and creates it if needed. A machine that has left its cluster forgets it.
pub(crate) fn load(data: &Path, is_node: bool) -> Outcome<Option<PrivateKey>> {
    let path = data.join("wireguard.key");
    if !is_node {
        let _ = std::fs::remove_file(path);
        return Ok(None);
    }
    // The other nodes learn of a new key, so a damaged file loses nothing.
    if let Some(key) = std::fs::read(&path)
        .ok()
        .and_then(|bytes| bytes.try_into().ok())
    {
        return Ok(Some(PrivateKey(key)));
    }
    let doing = || format!("cannot create `{}`", path.display());
    let key = host_ops::random::bytes().doing(doing)?;
    host_ops::file::replace(&path, &key).doing(doing)?;
    Ok(Some(PrivateKey(key)))
}
