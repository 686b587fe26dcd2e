//! Prepares the files of a container that has a user namespace. Mapped mounts show them with the container's ids, so that no file on
//! the disk changes. All of these mounts exist only in the shim's mount namespace.

use std::cell::Cell;
use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use host_ops::id_range::CreatesAsRoot;
use images::snapshot::{self, OverlayMount};
use rustix::fs::{AtFlags, CWD, StatxFlags, statx};
use serde_json::{Value, json};

use super::prepare::attach;
use crate::bundle::{Bundle, Failure};
use crate::error::{Error, chain};
use crate::user_namespace::Users;

/// The user namespace of a container, and its mapped mounts.
pub(super) struct Mapping {
    pub(super) users: Rc<Users>,
    directory: PathBuf,
    mounts: Cell<usize>,
}

impl Mapping {
    /// Returns `None` if the container runs without a user namespace.
    pub(super) fn of(bundle: &Bundle) -> Result<Option<Mapping>, Failure> {
        if bundle.config.user_namespace.is_none() {
            return Ok(None);
        }
        let users = bundle.config.netns.as_deref().and_then(Users::at);
        Ok(Some(Mapping {
            users: Rc::new(
                users.ok_or_else(|| Failure::new("cannot open the user namespace of its stack"))?,
            ),
            directory: bundle.run.join("mapped"),
            mounts: Cell::new(0),
        }))
    }

    /// See [`host_ops::id_range::IdRange::create_as_root`].
    pub(super) fn create_as_root(&self) -> Result<CreatesAsRoot, Error> {
        (self.users.ids.create_as_root())
            .map_err(Error::system("cannot act as the container's root"))
    }

    /// Mounts a path with the container's ids, and returns the mount point.
    pub(super) fn view(&self, path: &Path, is_recursive: bool) -> io::Result<PathBuf> {
        let tree = self.users.map(path, is_recursive)?;
        let number = self.mounts.replace(self.mounts.get() + 1);
        // An earlier start may have left a mount point of the other kind.
        let target = self.directory.join(format!(
            "{number}{}",
            if path.is_dir() { "" } else { ".file" }
        ));
        attach(&tree, &target).map(|()| target)
    }

    /// Mounts an overlay of mapped layers. The layers on one mount share a view, which `upper` and `work` must.
    pub(super) fn mount_overlay(
        &self,
        overlay: &OverlayMount,
        target: &Path,
    ) -> Result<(), Failure> {
        let mut mapped = overlay.clone();
        let mut rest = Vec::from_iter(
            mapped
                .lower
                .iter_mut()
                .chain([&mut mapped.upper, &mut mapped.work]),
        );
        let mount_of = |path: &Path| {
            statx(CWD, path, AtFlags::empty(), StatxFlags::MNT_ID).map(|found| found.stx_mnt_id)
        };
        while let Some(first) = rest.first().map(|path| (**path).clone()) {
            let mount = mount_of(&first).map_err(Error::file("cannot open", &first))?;
            let same = Vec::from_iter(rest.extract_if(.., |path| mount_of(path) == Ok(mount)));
            let mut parents = first.ancestors();
            let top = parents
                .find(|top| same.iter().all(|path| path.starts_with(top)))
                .unwrap_or(&first);
            let view = self
                .view(top, false)
                .map_err(Error::file("cannot map the ids of", top))?;
            for path in same {
                *path = view.join(path.strip_prefix(top).unwrap_or(path));
            }
        }
        // The overlay writes with the ids of the process that has mounted it. Otherwise it would silently be read-only.
        let _guard = self.create_as_root()?;
        snapshot::mount(&mapped, target).map_err(|error| Failure::new(chain(&error)))
    }

    /// Changes the mounts and devices of an OCI configuration to the container's ids.
    pub(super) fn adjust(&self, bundle: &Bundle, spec: &mut Value) -> Result<(), Failure> {
        let ids = self.users.ids;
        for device in spec["linux"]
            .get_mut("devices")
            .and_then(Value::as_array_mut)
            .into_iter()
            .flatten()
        {
            for owner in ["uid", "gid"] {
                device[owner] = json!(ids.outside(device[owner].as_u64().unwrap_or(0) as u32));
            }
        }
        for mount in spec["mounts"].as_array_mut().into_iter().flatten() {
            if mount["type"] == "bind" {
                self.map_bind(bundle, mount)?;
            }
            for option in mount["options"].as_array_mut().into_iter().flatten() {
                if let Some((name @ ("uid" | "gid"), id)) =
                    option.as_str().and_then(|text| text.split_once('='))
                    && let Ok(id) = id.parse()
                {
                    *option = json!(format!("{name}={}", ids.outside(id)));
                }
            }
        }
        Ok(())
    }

    fn map_bind(&self, bundle: &Bundle, mount: &mut Value) -> Result<(), Failure> {
        let source = PathBuf::from(mount["source"].as_str().unwrap_or_default());
        let has = |option: &str| {
            mount["options"]
                .as_array()
                .is_some_and(|all| all.contains(&json!(option)))
        };
        let is_image = bundle
            .images
            .iter()
            .any(|(index, _)| mount["destination"] == *bundle.config.mounts[*index].target);
        let is_of_engine = bundle
            .run
            .parent()
            .is_some_and(|all| source.starts_with(all));
        let is_of_kernel = ["/dev", "/proc", "/sys"]
            .iter()
            .any(|top| source.starts_with(top));
        // The files of the first two have the right ids, and the container must not own those of the kernel.
        if is_image
            || source == bundle.shared_memory()
            || is_of_kernel && !source.starts_with("/dev/shm")
        {
            return Ok(());
        }
        let found = fs::metadata(&source).map_err(Error::file("cannot use", &source))?;
        match self.view(&source, has("rbind")) {
            Ok(view) => mount["source"] = json!(view),
            // A tmpfs cannot be mapped before Linux 6.3. Secrets there are the container's own copies.
            Err(_)
                if is_of_engine
                    && source
                        .parent()
                        .is_some_and(|parent| parent.ends_with("files")) =>
            {
                let [uid, gid] = [found.uid(), found.gid()].map(|id| self.users.ids.outside(id));
                chown(&source, Some(uid), Some(gid))
                    .map_err(Error::file("cannot map the ids of", &source))?;
            }
            // The container reads these files as any other user does.
            Err(_) if has("ro") || !found.is_dir() && !found.is_file() => {}
            Err(_) => {
                return Err(unmappable(
                    mount["destination"].as_str().unwrap_or_default(),
                ));
            }
        }
        Ok(())
    }
}

/// Returns the failure for a writable mount that cannot be mapped.
pub(super) fn unmappable(target: &str) -> Failure {
    Failure::new(format!(
        "cannot use the mount on `{target}` in a user namespace: its file system has no idmapped mounts; \
         hint: mount it read-only, or set `userns_mode: host`"
    ))
}
