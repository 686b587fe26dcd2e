//! Checks before a start that the host and the image have what a container needs, so that an old container is not stopped in vain.

use std::fs;
use std::io;
use std::os::fd::OwnedFd;

use super::inspect::root_of;
use super::{Inner, create};
use crate::bundle::Failure;
use crate::config::{ContainerConfig, MountSource};
use crate::device::Devices;
use crate::error::{Error, Result};
use crate::preview::Preview;
use crate::shim::adapt_mounts;
use crate::status::FoundState;

/// Checks host paths, devices and the container's files, and mounts remote volumes. Blocks.
pub(super) fn check(inner: &Inner, id: &str, has_final_mounts: bool) -> Result<()> {
    let directories = inner.directories(id);
    let stored =
        create::stored(&directories)?.ok_or_else(|| Error::NotFound { id: id.to_owned() })?;
    let mut config = stored.config;
    config.device_names.extend(stored.gpus);
    check_host_paths(&config).map_err(|reason| Error::Host { reason })?;
    let unfit = |failure: Failure| Error::Host {
        reason: failure.reason,
    };
    Devices::of(&config).map_err(unfit)?;
    inner.volume_mounts.acquire(&config)?;
    let check_files = |root: &OwnedFd| {
        let config = adapt_mounts(&config, root)?;
        Preview::new(
            &config,
            root,
            &stored.root.upper,
            &directories,
            has_final_mounts,
        )
        .check_all(&inner.config.abilities)
    };
    let state = inner.find_entry(id)?.state.borrow().clone();
    match state {
        FoundState::Running(started) => check_files(&root_of(started.pid)?).map_err(unfit),
        // Its own overlay is not used, because unmounting that would sync the whole disk.
        FoundState::Created => {
            let files = inner
                .images
                .open_files(&config.image, &format!("{id}-check"));
            let files = files.map_err(|source| Error::Image {
                id: id.to_owned(),
                source: Box::new(source),
            })?;
            let root = files.tree.root().try_clone_to_owned();
            check_files(&root.map_err(Error::system("cannot open the image"))?).map_err(unfit)
        }
        _ => Ok(()),
    }
}

fn check_host_paths(config: &ContainerConfig) -> std::result::Result<(), String> {
    for mount in &config.mounts {
        let MountSource::Bind { path, create, .. } = &mount.source else {
            continue;
        };
        match fs::metadata(path) {
            Err(error) if !(*create && error.kind() == io::ErrorKind::NotFound) => {
                let (target, path) = (&mount.target, path.display());
                return Err(format!(
                    "bind mount on `{target}`: cannot use `{path}` on the host: {error}"
                ));
            }
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Mount, Propagation, Recursive};

    #[test]
    fn host_paths_must_exist_unless_the_engine_may_create_them() {
        let check = |path: &str, create: bool, expect: &str| {
            let (propagation, recursive) = (Propagation::Private, Recursive::All);
            let source = MountSource::Bind {
                path: path.into(),
                create,
                propagation,
                recursive,
            };
            let mounts = vec![Mount {
                source,
                target: "/data".into(),
                read_only: false,
            }];
            let result = check_host_paths(&ContainerConfig {
                mounts,
                ..ContainerConfig::default()
            });
            let got = result.err().unwrap_or_default();
            assert!(
                got.contains(expect) && got.is_empty() == expect.is_empty(),
                "{got}, not {expect}"
            );
        };
        check("/proc", false, "");
        check("/nothing/there", true, "");
        check("/nothing/there", false, "cannot use `/nothing/there`");
        check(
            "/proc/version/below",
            true,
            "cannot use `/proc/version/below`",
        );
    }
}
