//! Updates the absolute paths in a container's configuration after the data directory was moved or copied.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::{Inner, create};
use crate::config::MountSource;
use crate::container_dirs;
use crate::error::{Error, Result};
use crate::process::ProcessId;

/// Points a container at the current data directory. Fails if it is still running in another copy. Blocks.
pub(super) fn follow_data_directory(inner: &Inner, id: &str) -> Result<()> {
    let (directories, new) = (inner.directories(id), &inner.config.data_dir);
    let Ok(Some(mut stored)) = create::stored(&directories) else {
        return Ok(());
    };
    // The writable layer is `DATA/snapshots/ID/upper`.
    let old = stored.root.upper.ancestors().nth(3).map(Path::to_owned);
    let Some(old) = old.filter(|old| old != new) else {
        return Ok(());
    };
    let shim: Option<ProcessId> =
        container_dirs::read_json(&directories.shim()).unwrap_or_default();
    let inode = |path: &Path| path.metadata().ok().map(|found| (found.dev(), found.ino()));
    if shim.and_then(ProcessId::open).is_some()
        && inode(&old).is_some_and(|old| Some(old) != inode(new))
    {
        return Err(Error::Host {
            reason: format!(
                "containers still write to `{0}`, from which this data directory was copied; run `orc --data-dir {0} engine shutdown`, and copy it again",
                old.display()
            ),
        });
    }
    let rebase = |path: &mut PathBuf| {
        // Users may keep their own directories beside these.
        let is_orcs = |rest: &&Path| {
            ["volumes", "snapshots", "images", "containers"]
                .iter()
                .any(|top| rest.starts_with(top))
        };
        if let Some(rest) = path.strip_prefix(&old).ok().filter(is_orcs) {
            *path = new.join(rest);
        }
    };
    for mount in &mut stored.config.mounts {
        if let MountSource::Bind { path, .. } | MountSource::Volume { path, .. } = &mut mount.source
        {
            rebase(path);
        }
    }
    let mounted_images = stored.images.iter_mut().map(|(_, overlay)| overlay);
    for overlay in mounted_images.chain([&mut stored.root]) {
        overlay
            .lower
            .iter_mut()
            .chain([&mut overlay.upper, &mut overlay.work])
            .for_each(rebase);
    }
    let own_netns = Path::new("netns").join(id);
    if let Some(netns) = stored
        .config
        .netns
        .as_mut()
        .filter(|path| path.ends_with(&own_netns))
    {
        *netns = inner.config.run_dir.join(own_netns);
    }
    stored.write(&directories)
}
