//! The key of a node that is joining. It is saved before the request, so that the same key asks again if the answer was
//! lost: the manager then accepts the same token once more.

use std::fs;
use std::path::{Path, PathBuf};

use api::pki::NodeKey;

/// Returns the saved key, or creates and saves a new one.
pub(super) fn load_or_create(data: &Path) -> Result<NodeKey, String> {
    let path = path(data);
    if let Ok(saved) = fs::read(&path)
        && let Ok(key) = NodeKey::from_der(&saved)
    {
        return Ok(key);
    }
    let key = NodeKey::generate().map_err(|error| error.to_string())?;
    host_ops::file::replace(&path, &key.key)
        .map_err(|error| format!("cannot write `{}`: {error}", path.display()))?;
    Ok(key)
}

/// Removes the saved key once the manager has answered.
pub(super) fn forget(data: &Path) {
    // If this fails, the next attempt uses the same key, which does no harm.
    let _ = fs::remove_file(path(data));
}

fn path(data: &Path) -> PathBuf {
    data.join("join.key")
}
