//! Gives each stack one user namespace, and its containers their network namespaces in it.

use std::collections::BTreeMap;
use std::fs::File;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::os::fd::AsRawFd;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};

use host_ops::id_range::IdRange;

use super::{Inner, Runtime, blocking, create};
use crate::bundle::Bundle;
use crate::config::{MountSource, Need, UserNamespace};
use crate::container_dirs;
use crate::error::{Error, Result};
use crate::user_namespace::{Owner, Users, create_netns};

/// The first version of Linux whose overlays can have mapped layers.
const OLDEST_KERNEL: [u32; 2] = [5, 19];

/// The network namespaces in user namespaces, by container. Those of an earlier engine are looked up at the first use.
pub(super) type Held = Mutex<Option<BTreeMap<String, Netns>>>;

pub(super) struct Netns {
    stack: String,
    ids: IdRange,
    file: File,
}

impl Netns {
    fn new(stack: String, file: File) -> Option<Netns> {
        let ids = Users::of(&file)?.ids;
        Some(Netns { stack, ids, file })
    }

    fn path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.file.as_raw_fd()).into()
    }
}

impl Runtime {
    /// Creates a container's network namespace in the user namespace of its stack. Returns a path that is valid in this process until
    /// [`Runtime::release_netns`], or `None` if the container runs without a user namespace. Can be repeated.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the container needs a user namespace, and the host cannot provide one.
    pub async fn hold_netns(&self, id: &str, wanted: UserNamespace) -> Result<Option<PathBuf>> {
        if wanted.need == Need::ByDefault && !self.inner.config.has_user_namespaces {
            return Ok(None);
        }
        let (inner, id) = (self.inner.clone(), id.to_owned());
        blocking(move || match hold(&inner, &id, wanted.stack)? {
            Ok(path) => Ok(Some(path)),
            Err(reason) if wanted.need == Need::Always => {
                let reason =
                    format!("`userns_mode: auto` {reason}; `auto:optional` runs without it");
                Err(Error::Invalid { id, reason })
            }
            Err(reason) => {
                tracing::warn!("container {id} gets no user namespace, which {reason}");
                Ok(None)
            }
        })
        .await
    }

    /// Reverses [`Runtime::hold_netns`].
    pub async fn release_netns(&self, id: &str) -> Result<()> {
        let (inner, id) = (self.inner.clone(), id.to_owned());
        blocking(move || {
            lock(&inner).as_mut().and_then(|held| held.remove(&id));
            Ok(())
        })
        .await
    }
}

/// Decides whether a container starts in the user namespace of its network. Otherwise it removes the request.
pub(super) fn decide(bundle: &mut Bundle) -> Result<(), String> {
    let config = &bundle.config;
    let Some(need) = config.user_namespace.as_ref().map(|wanted| wanted.need) else {
        return Ok(());
    };
    let netns = config
        .netns
        .as_deref()
        .filter(|_| bundle.abilities.is_root());
    let ids = netns.and_then(Users::at).map(|users| users.ids);
    let mut devices = config
        .mounts
        .iter()
        .filter_map(|mount| match &mount.source {
            MountSource::Volume { device, .. } => device.as_ref(),
            _ => None,
        });
    let mut joined = bundle.joined.iter();
    let obstacle = if bundle.oci_runtime.is_some() {
        "a runtime other than the built-in one"
    } else if devices
        .any(|device| ["nfs", "nfs4", "cifs", "smb3", "ceph"].contains(&device.kind.as_str()))
    {
        "a volume on a file server"
    } else if ids.is_none()
        || joined.any(|other| IdRange::of_process(other.main_process.pid) != ids)
    {
        "the namespaces of a container that has no user namespace"
    } else {
        return Ok(());
    };
    if need == Need::Always {
        return Err(format!("`userns_mode: auto` cannot work with {obstacle}"));
    } else if ids.is_some() {
        tracing::warn!(
            "container {} gets no user namespace, which cannot work with {obstacle}",
            config.id
        );
    }
    bundle.config.user_namespace = None;
    bundle.config.cap_add = bundle.config.capabilities_on_host();
    Ok(())
}

fn lock(inner: &Inner) -> MutexGuard<'_, Option<BTreeMap<String, Netns>>> {
    inner.held.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The inner error says what the host lacks.
fn hold(inner: &Inner, id: &str, stack: String) -> Result<Result<PathBuf, String>> {
    if let Some(reason) = lacking(inner) {
        return Ok(Err(reason.to_owned()));
    }
    let mut guard = lock(inner);
    let held = guard.get_or_insert_with(|| of_earlier_engine(inner));
    if let Some(own) = held.get(id) {
        return Ok(Ok(own.path()));
    }
    let failed = "cannot create a network namespace in the user namespace of its stack";
    let sibling = held.values().find(|other| other.stack == stack);
    let (file, mut guard) = match sibling.and_then(|other| Users::of(&other.file)) {
        Some(users) => {
            drop(guard);
            let file = create_netns(inner.shim(), Owner::Existing(users))
                .map_err(Error::system(failed))?;
            (file, lock(inner))
        }
        // Its siblings wait for the first container of a stack.
        None => match create_first(inner, &stack, held) {
            Ok(file) => (file, guard),
            Err(reason) => return Ok(Err(reason)),
        },
    };
    let netns = Netns::new(stack, file).ok_or_else(|| Error::Host {
        reason: failed.to_owned(),
    })?;
    let held = guard.get_or_insert_default();
    Ok(Ok(held.entry(id.to_owned()).or_insert(netns).path()))
}

fn create_first(
    inner: &Inner,
    stack: &str,
    held: &BTreeMap<String, Netns>,
) -> Result<File, String> {
    // With a hash, the engines of one host hardly ever choose the same range.
    let mut seed = DefaultHasher::new();
    (&inner.config.engine_id, stack).hash(&mut seed);
    let ids = IdRange::all(seed.finish())
        .find(|ids| held.values().all(|other| other.ids != *ids))
        .ok_or("needs a free range of ids")?;
    let file = create_netns(inner.shim(), Owner::New(ids))
        .map_err(|error| format!("needs user namespaces, which the kernel refuses ({error}); see `user.max_user_namespaces`"))?;
    let data = &inner.config.data_dir;
    match Users::of(&file).map(|users| users.map(data, false)) {
        Some(Ok(_)) => Ok(file),
        _ => Err(format!(
            "needs a file system with idmapped mounts at `{}`, such as ext4, XFS or Btrfs",
            data.display()
        )),
    }
}

fn lacking(inner: &Inner) -> Option<&'static str> {
    if !inner.config.abilities.is_root() {
        Some("needs an engine that runs as root")
    } else if !crate::process::is_kernel_at_least(OLDEST_KERNEL) {
        Some("needs Linux 5.19 or later")
    } else {
        None
    }
}

fn of_earlier_engine(inner: &Inner) -> BTreeMap<String, Netns> {
    let ids = container_dirs::names(&container_dirs::all_run(&inner.config)).unwrap_or_default();
    let held = ids.into_iter().filter_map(|id| {
        let config = create::stored(&inner.directories(&id)).ok()??.config;
        let netns = Netns::new(
            config.user_namespace?.stack,
            File::open(config.netns?).ok()?,
        )?;
        // Nobody releases the copy of a `pre_start` step.
        config.log.append_to.is_none().then_some((id, netns))
    });
    held.collect()
}
