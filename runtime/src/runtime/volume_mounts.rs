//! Mounts volumes that have a device, such as an NFS share. The first container that starts mounts the device, and the
//! last one that exits unmounts it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::config::{ContainerConfig, MountSource};
use crate::error::{Error, Result};
use images::volume::device::{self, VolumeDevice};

/// The containers that use each mounted directory.
#[derive(Debug, Default)]
pub(super) struct VolumeMounts {
    directories: Mutex<BTreeMap<PathBuf, Users>>,
}

#[derive(Clone, Debug, Default)]
struct Users {
    ids: BTreeSet<String>,
    /// Locked while the device is mounted or unmounted, which may take long with a file server.
    lock: Arc<Mutex<()>>,
}

/// Returns the options up to the first one that may be secret: `addr=10.0.0.5,...` for `addr=10.0.0.5,password=a,b`.
fn plain_options(options: &str) -> String {
    let is_plain = |option: &&str| {
        let name = option.split_once('=').map(|(name, _)| name);
        name.is_none_or(|name| {
            ["addr", "vers", "nfsvers", "port", "size", "uid", "gid"].contains(&name)
        })
    };
    let shown = Vec::from_iter(options.split(',').take_while(is_plain));
    let rest = options.split(',').nth(shown.len()).map(|_| "...");
    Vec::from_iter(shown.into_iter().chain(rest)).join(",")
}

impl VolumeMounts {
    /// Registers a container that was found running. Its devices are already mounted.
    pub(super) fn register(&self, config: &ContainerConfig) {
        devices(config).for_each(|(directory, _)| drop(self.add_user(directory, &config.id)));
    }

    /// Mounts the devices that a container needs to start. Blocks.
    pub(super) fn acquire(&self, config: &ContainerConfig) -> Result<()> {
        for (directory, device) in devices(config) {
            let lock = self.add_user(directory, &config.id);
            let _guard = lock_consistent(&lock);
            device::attach(directory, device).map_err(|error| Error::Start {
                id: config.id.clone(),
                reason: format!(
                    "cannot mount `{}` (type `{}`, options `{}`) as a volume: {error}",
                    // The login and the values of options can be passwords.
                    device.source.rsplit('@').next().unwrap_or_default(),
                    device.kind,
                    plain_options(&device.options)
                ),
            })?;
        }
        Ok(())
    }

    fn add_user(&self, directory: &Path, id: &str) -> Arc<Mutex<()>> {
        let mut directories = lock_consistent(&self.directories);
        let users = directories.entry(directory.to_owned()).or_default();
        users.ids.insert(id.to_owned());
        users.lock.clone()
    }

    /// Unregisters a container that has exited, and unmounts devices that no other one uses.
    pub(super) fn release(&self, id: &str) {
        let mut idle = Vec::new();
        for (directory, users) in lock_consistent(&self.directories).iter_mut() {
            if users.ids.remove(id) && users.ids.is_empty() {
                idle.push(directory.clone());
            }
        }
        idle.iter()
            .for_each(|directory| self.unmount_if_idle(directory));
    }

    /// Unmounts devices of a container that exited while no engine was running, unless others use them.
    pub(super) fn unmount_unused(&self, config: &ContainerConfig) {
        devices(config).for_each(|(directory, _)| self.unmount_if_idle(directory));
    }

    fn unmount_if_idle(&self, directory: &Path) {
        let lock = lock_consistent(&self.directories)
            .entry(directory.to_owned())
            .or_default()
            .lock
            .clone();
        let _guard = lock_consistent(&lock);
        let mut directories = lock_consistent(&self.directories);
        if directories
            .get(directory)
            .is_some_and(|users| users.ids.is_empty())
        {
            if let Err(error) = device::detach(directory) {
                tracing::warn!("cannot unmount `{}`: {error}", directory.display());
            }
            directories.remove(directory);
        }
    }
}

fn devices(config: &ContainerConfig) -> impl Iterator<Item = (&Path, &VolumeDevice)> {
    config
        .mounts
        .iter()
        .filter_map(|mount| match &mount.source {
            MountSource::Volume {
                path,
                device: Some(device),
                ..
            } => Some((path.as_path(), device)),
            _ => None,
        })
}

/// Locks a mutex. Each operation leaves the collections consistent, so a panic in another thread does no harm.
fn lock_consistent<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
