//! Performs the actions on volumes.

use std::collections::{BTreeMap, BTreeSet};

use cluster::{Bundle, FoundVolume, TrashOwner, VolumeName};
use images::volume::{Checkout, Owner, Volumes};
use images::{Error, ImageStore};

use super::{ActionResult, Executor, HostDisk, Tools, image_failure};
use crate::blobs::copy_bundle;
use crate::core::{CheckOut, Failure, FailureKind, Outcome};
use crate::{chain, trash};

impl Executor {
    /// Returns the volumes with data on the disk, except the known ones.
    pub(crate) fn unknown_volumes(&self, known: &BTreeSet<String>) -> Vec<FoundVolume> {
        let found = self
            .tools
            .volumes
            .unknown(|name| known.contains(name))
            .into_iter()
            .take(cluster::limits::REPORTED_VOLUMES);
        found
            .map(|volume| FoundVolume {
                name: VolumeName(volume.name),
                last_move: volume.last_move,
            })
            .collect()
    }
}

impl Tools {
    pub(super) async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(Volumes) -> images::Result<T> + Send + 'static,
    ) -> Result<T, Failure> {
        let volumes = self.volumes.clone();
        match host_ops::task::spawn_blocking(move || work(volumes)).await {
            Ok(result) => result.map_err(|error| image_failure(&error)),
            Err(error) => Err(Failure {
                message: chain(&error),
                kind: FailureKind::Transient,
            }),
        }
    }

    pub(super) async fn ensure_volume(
        &self,
        name: String,
        labels: BTreeMap<String, String>,
    ) -> ActionResult {
        self.on_disk(move |volumes| Ok(Outcome::Path(volumes.create(&name, &labels)?.path)))
            .await
    }

    pub(super) async fn find_volume(&self, name: String, id: Option<String>) -> ActionResult {
        let missing = VolumeName(name.clone()).missing_message();
        let wanted_id = id.clone();
        let found = self
            .on_disk(move |volumes| volumes.identify(&name, wanted_id.as_deref()))
            .await?;
        let directory = self.volumes.path().display();
        let cause = match found {
            Some(volume) if id.is_none() || volume.id == id => {
                return Ok(Outcome::Path(volume.path));
            }
            Some(_) => format!("{directory} has another volume with that name"),
            None => format!("it is not in {directory}"),
        };
        Err(Failure {
            message: format!("{missing}: {cause}{}", cluster::MISSING_VOLUME_ADVICE),
            kind: FailureKind::Transient,
        })
    }

    pub(super) async fn identify_volume(&self, name: String) -> ActionResult {
        let found = self.on_disk(move |volumes| volumes.identify(&name, None));
        Ok(Outcome::VolumeId(found.await?.and_then(|volume| volume.id)))
    }

    /// Removes a volume. With an owner, its files go to the trash.
    pub(super) async fn remove_volume(
        &self,
        name: String,
        owner: Option<TrashOwner>,
    ) -> ActionResult {
        self.on_disk(move |volumes| {
            HostDisk(volumes.clone()).unmount_disks_in(&name)?;
            let Some(TrashOwner { stack, users }) = owner else {
                return volumes.remove(&name).map(|_| Outcome::Done);
            };
            // Older entries go first if the disk is full, and the new one only if that is not enough.
            trash::give_way(&volumes);
            volumes.move_to_trash(
                &name,
                Owner {
                    stack: stack.0,
                    users,
                },
            )?;
            trash::give_way(&volumes);
            Ok(Outcome::Done)
        })
        .await
    }

    pub(super) async fn copy_bundle(&self, name: String, parts: Vec<String>) -> ActionResult {
        let manager = self.manager.clone();
        self.on_disk(move |volumes| copy_bundle(&volumes, manager, &name, parts).map(Outcome::Path))
            .await
    }

    pub(super) async fn check_out(&self, request: CheckOut) -> ActionResult {
        let (manager, images) = (self.manager.clone(), self.images.clone());
        self.on_disk(move |volumes| {
            let (owner, mut saved) = (owner(&images, &request)?, Vec::new());
            for mount in request.mounts {
                let source = copy_bundle(&volumes, manager.clone(), &mount.source, mount.parts)?
                    .join(Bundle::ROOT);
                let volume = volumes.create(&mount.volume, &BTreeMap::new())?.path;
                let owner = owner.filter(|_| mount.is_writable);
                let checkout = Checkout {
                    volume: &volume,
                    path: &mount.path,
                    source: &source,
                    owner,
                    is_original: mount.is_original,
                };
                if !request.only_missing || !checkout.exists() {
                    saved.extend(checkout.run().map_err(|source| Error::File {
                        doing: "cannot update",
                        path: volume.join(&mount.path),
                        source,
                    })?);
                }
            }
            saved
                .iter()
                .for_each(|path| tracing::warn!("saved the file `{}`", path.display()));
            Ok(Outcome::Saved(saved))
        })
        .await
    }
}

/// Returns the user and the group of a task that is about to start. The start itself reports unknown names.
fn owner(images: &ImageStore, request: &CheckOut) -> images::Result<Option<(u32, u32)>> {
    let user = request.user.clone().or(images
        .get(&request.image)?
        .and_then(|image| image.config.user));
    let Some(user) = user.filter(|_| !request.only_missing) else {
        return Ok(None);
    };
    let files = images.open_files(&request.image, &format!("{}-owner", request.task))?;
    Ok(runtime::find_owner(&files.tree, &user).ok())
}
