//! Restores a backup beside the data of a service, puts it in its place once the service has stopped, and puts the
//! previous data back if the restore fails afterwards.

use std::fs;
use std::path::{Component, Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use api::convert::{from_json, to_json};
use backup::{Restic, Source, View};
use cluster::Place;
use cluster::jobs::{Destination, Fetch, Location, Saved, VERIFY, Verdict};
use images::volume::{
    Kept, Receipt, Replacement, Reversal, TRACKED, create_empty, is_disk, is_disk_in_use,
    merge_tracked,
};
use tokio::task::block_in_place;

use super::{Done, Failure, Work, data, failed};
use crate::core::missing_disk;
use crate::execute::HostDisk;

/// Held while files are moved. A cancelled step goes on until it has moved them all, and a repeated one must wait for that.
static MOVING: Mutex<()> = Mutex::new(());

/// Returns the id of a replacement that begins now, and the end of the names of the files that it replaces.
pub(super) fn replacement_names(word: &str) -> (String, String) {
    let now = jiff::Timestamp::now();
    let time = now.strftime("%Y%m%d-%H%M%S");
    (now.as_nanosecond().to_string(), format!("-{word}-{time}"))
}

/// Returns where the saved files of `inner` belong in `outer`, if that is restored empty because a dump stands for it.
fn path_in_dump<'a>(
    (dump, outer): &Destination,
    (files, inner): &'a Destination,
) -> Option<&'a Path> {
    let path = outer.way_to(inner)?;
    let stays_inside = path.components().all(|part| part != Component::ParentDir);
    (dump.empty.is_some() && files.empty.is_none() && stays_inside).then_some(path)
}

/// Moves files to a path below a new directory, and creates the directories in between.
fn move_below(
    files: &Path,
    mut directory: PathBuf,
    path: &Path,
    owner: Option<(u32, u32, u32)>,
) -> std::io::Result<()> {
    for part in path {
        if !directory.exists() {
            create_empty(&directory, owner)?;
        }
        directory.push(part);
    }
    fs::rename(files, directory)
}

/// Leaves out the mounts that contain the project, if this node has it. Returns a note about that.
fn spare_project(order: &mut Fetch) -> Done {
    let project = order.without_project.take();
    let Some(project) = project.filter(|project| Path::new(&project.compose_file).exists()) else {
        return Ok(String::new());
    };
    let mut mounts = order.destinations.iter();
    let left_out = mounts.find(|destination| !project.destinations.contains(destination));
    let target = left_out
        .map(|(saved, _)| saved.target.clone())
        .unwrap_or_default();
    if project.destinations.is_empty() {
        return Err(failed(format!(
            "the data is in `{target}`, which is the project's own directory; copy it out with `orc backup extract {} PATH` or `orc backup dump`, and give it a mount of its own",
            order.service
        )));
    }
    order.destinations = project.destinations;
    Ok(format!(
        "; `{target}` was left alone, because it contains the project"
    ))
}

/// Refuses to replace a directory with a mount point in it, which would move along with the replaced files.
fn check_no_disk_inside(replacement: &Replacement) -> Done<()> {
    match replacement.mount_in_the_way()? {
        None => Ok(()),
        Some(point) => Err(failed(format!(
            "cannot replace the data, because it contains a mounted file system; copy files out with `orc backup extract`, or restore them onto the outer disk after `umount {}`",
            point.display()
        ))),
    }
}

/// Refuses to replace the files of a whole disk if they must not stay on it: a dump needs an empty directory, and a
/// container must not see them.
fn check_disks_can_keep_files(order: &Fetch, can_hide_them: bool) -> Done<()> {
    for (saved, location) in &order.destinations {
        let cause = match saved.empty {
            Some(_) => "the dump needs an empty directory",
            None if !can_hide_them => "the Docker backend needs an empty directory",
            None => continue,
        };
        if let Location::Host(path) = location
            && is_disk_in_use(path.as_ref())
        {
            return Err(failed(format!(
                "{cause}, but `{path}` is a mount point, so its files cannot be moved aside; run `orc stop {}`, move them to another disk, including hidden ones such as `{}`, and restore again",
                order.service,
                units::RESTORE_DIRECTORY
            )));
        }
    }
    Ok(())
}

impl Work {
    /// Restores one entry of a snapshot into the temporary directory of a replacement.
    pub(super) async fn restore_entry(
        &self,
        restic: &Restic,
        snapshot: &str,
        name: &str,
        directory: &Path,
    ) -> Done<()> {
        // Running containers may be able to put links into the restore directory, but not above it.
        let parent = directory.parent();
        let restore_directory = parent.filter(|parent| parent.ends_with(units::RESTORE_DIRECTORY));
        let root = restore_directory
            .and_then(Path::parent)
            .unwrap_or(directory);
        let view = View {
            directory: self.node.data_dir.join("jobs"),
            sources: vec![Source {
                name: backup::RESTORE_TARGET.to_owned(),
                root: root.to_owned(),
                inner: directory.iter().skip(root.iter().count()).collect(),
            }],
            emptied: Vec::new(),
            is_writable: true,
        };
        restic.restore(snapshot, name, &view).await?;
        match directory.join(name).symlink_metadata() {
            Ok(_) => Ok(()),
            Err(_) => Err(failed(format!("the backup lacks `{name}`"))),
        }
    }

    /// Returns a note about what it has added or left out.
    pub(super) async fn fetch(&self, mut order: Fetch) -> Done {
        if self.moved(&format!("switch-{}", order.service))?.is_some() {
            return Ok(String::new());
        }
        let mut note = spare_project(&mut order)?;
        block_in_place(|| self.check_disks_are_mounted(&order))?;
        let can_hide = self.node.runtime.hides_restore_directories();
        block_in_place(|| check_disks_can_keep_files(&order, can_hide))?;
        let restic = self.restic(order.repository.clone(), "fetching");
        note.insert_str(0, &self.restore_project(&order, &restic).await?);
        let (id, suffix) = replacement_names("before");
        let mut new = self.node.volumes.replacement(&id);
        let all = order.destinations.iter();
        let (nested, outermost): (Vec<_>, Vec<_>) = all.clone().partition(|inner| {
            all.clone()
                .any(|outer| path_in_dump(outer, inner).is_some())
        });
        let mut directories = Vec::new();
        for (saved, place) in &outermost {
            let name = backup::name_of_mount(&saved.target);
            directories.push(block_in_place(|| match place {
                Location::Volume(volume, inner) => new.add_volume(&volume.0, inner, &name, &suffix),
                Location::Host(path) => new.add_path(Path::new(path), &name, &suffix),
            })?);
            let inside = order
                .nested_data
                .iter()
                .filter_map(|inner| place.way_to(inner));
            for path in block_in_place(|| new.spare(inside.map(Path::to_owned).collect())) {
                let path = Path::new(&saved.target).join(path);
                note += &format!(
                    "; `{}` was left alone, because another service writes there",
                    path.display()
                );
            }
        }
        check_no_disk_inside(&new)?;
        self.check_room(&new, &directories, order.bytes).await?;
        for (outer @ (saved, place), directory) in outermost.into_iter().zip(directories) {
            self.download(&order, &restic, outer, &nested, &directory)
                .await?;
            match (order.data_ids.get(&saved.target), place) {
                (None, _) => {}
                (Some(id), Location::Volume(volume, _)) => new.set_id(&volume.0, id),
                (Some(id), Location::Host(_)) => {
                    self.inherit_id(&directory.join(backup::name_of_mount(&saved.target)), id)?;
                }
            }
        }
        self.fetch_tracked_files(&order, &restic, &mut new, &suffix)
            .await?;
        self.save_mounts(&order)?;
        block_in_place(|| self.save_disk_ids(&order))?;
        block_in_place(|| new.sync())?;
        if let Some(run) = self
            .node
            .runs()
            .get_mut(&self.job)
            .filter(|run| run.id == self.run)
        {
            run.fetched.insert(order.service, new);
        }
        Ok(note)
    }

    /// Restores one mount into a directory, with the `nested` mounts that belong inside it.
    async fn download(
        &self,
        order: &Fetch,
        restic: &Restic,
        outer @ (saved, place): &Destination,
        nested: &[&Destination],
        directory: &Path,
    ) -> Done<()> {
        let name = backup::name_of_mount(&saved.target);
        match saved.empty {
            Some(owner) => create_empty(&directory.join(&name), Some(owner))?,
            None => {
                self.restore_entry(restic, &order.snapshot, &name, directory)
                    .await?
            }
        }
        for inner @ (files, _) in nested.iter().copied() {
            if let Some(path) = path_in_dump(outer, inner) {
                let inner_name = backup::name_of_mount(&files.target);
                self.restore_entry(restic, &order.snapshot, &inner_name, directory)
                    .await?;
                let fetched = directory.join(inner_name);
                if let (Some(id), Location::Host(_)) = (order.data_ids.get(&files.target), place) {
                    self.inherit_id(&fetched, id)?;
                }
                move_below(&fetched, directory.join(&name), path, saved.empty)?;
            }
        }
        Ok(())
    }

    /// Refuses to restore below the mount point of a missing disk, which would hide the files when it returns.
    fn check_disks_are_mounted(&self, order: &Fetch) -> Done<()> {
        let disk = HostDisk(self.node.volumes.clone());
        for (_, location) in &order.destinations {
            if let Location::Host(path) = location
                && let Some(point) = missing_disk(&disk, location)
            {
                return Err(failed(format!(
                    "the data of `{path}` is on a disk that is not mounted at `{point}`; mount it, or give it up with `{}` while the service waits for it",
                    Place::Host(path.clone()).forget_command()
                )));
            }
        }
        Ok(())
    }

    /// Refuses to fill a disk under running services. The size is an estimate, so a user can stop them and try anyway.
    async fn check_room(&self, new: &Replacement, directories: &[PathBuf], bytes: u64) -> Done<()> {
        let advice = match self.job.name == VERIFY {
            true => "free some space, or add a node with room",
            false if self.is_in_use(new).await? => {
                "free some space; if the files are sparse, you can stop the service to skip this check"
            }
            false => return Ok(()),
        };
        for directory in directories {
            // The trash must be able to keep the replaced data.
            let margin = crate::Space::of(directory).trash_margin();
            let bytes = bytes + if self.job.name == VERIFY { 0 } else { margin };
            let room =
                block_in_place(|| crate::trash::make_room(&self.node.volumes, directory, bytes));
            room.map_err(|reason| failed(format!("cannot fetch the backup: {reason}; {advice}")))?;
        }
        Ok(())
    }

    /// Restores the record of which files in a working directory had come from a commit.
    async fn fetch_tracked_files(
        &self,
        order: &Fetch,
        restic: &Restic,
        new: &mut Replacement,
        suffix: &str,
    ) -> Done<()> {
        let checkouts = Vec::from_iter(
            order
                .destinations
                .iter()
                .filter_map(|destination| match destination {
                    (Saved { empty: None, .. }, Location::Volume(volume, path)) => {
                        Some((volume, path.as_str()))
                    }
                    _ => None,
                })
                .filter(|(_, path)| Path::new(path).starts_with(cluster::Bundle::ROOT)),
        );
        let Some((name, _)) = checkouts.first() else {
            return Ok(());
        };
        let volume = self.node.volumes.get(&name.0)?;
        let Some(volume) = volume.filter(|volume| volume.path.join(TRACKED).is_file()) else {
            return Ok(());
        };
        let directory = new.add_volume(&name.0, TRACKED, backup::TRACKED_FILES, suffix)?;
        let list = directory.join(backup::TRACKED_FILES);
        // Backups of 0.3 and of other stacks have no such list.
        let restored = self
            .restore_entry(restic, &order.snapshot, backup::TRACKED_FILES, &directory)
            .await;
        if restored.is_err() {
            fs::write(&list, "{}")?;
        }
        let paths = Vec::from_iter(checkouts.iter().map(|(_, path)| *path));
        Ok(block_in_place(|| {
            merge_tracked(&volume.path, &list, &paths)
        })?)
    }

    /// Returns the new places of the old files, one in a line: the names of volumes, and absolute paths.
    pub(super) async fn switch(&self, service: &str) -> Done {
        let receipt = format!("switch-{service}");
        let kept = match self.moved(&receipt)? {
            Some(kept) => kept,
            None => self.switch_files(service, &receipt).await?,
        };
        for (disk, _, restored_id) in self.disk_ids(service) {
            block_in_place(|| self.inherit_id(&disk, &restored_id))?;
        }
        Ok(kept)
    }

    async fn switch_files(&self, service: &str, receipt: &str) -> Done {
        let new = self
            .node
            .runs()
            .get_mut(&self.job)
            .and_then(|run| run.fetched.remove(service));
        let new = new.ok_or_else(|| {
            failed("the engine on its node restarted during the restore; try again")
        })?;
        check_no_disk_inside(&new)?;
        let reversal = self.create_directory()?.join(format!("reversal-{service}"));
        block_in_place(|| host_ops::file::replace(&reversal, &to_json(&new.reversal())))?;
        self.move_files(new, service, receipt).await
    }

    /// Undoes [`Work::switch`]. Returns the new places of the restored files in the same form.
    pub(super) async fn revert(&self, service: &str) -> Done {
        let receipt = format!("revert-{service}");
        let rejected = match self.moved(&receipt)? {
            Some(rejected) => rejected,
            None => self.revert_files(service, &receipt).await?,
        };
        for (disk, previous_id, _) in self.disk_ids(service) {
            block_in_place(|| self.inherit_id(&disk, &previous_id))?;
        }
        Ok(rejected)
    }

    async fn revert_files(&self, service: &str, receipt: &str) -> Done {
        let json = fs::read(self.directory().join(format!("reversal-{service}")))?;
        let reversal: Reversal = from_json(&json, "the record of the restore")?;
        let (id, suffix) = replacement_names("rejected");
        let back = block_in_place(|| self.node.volumes.reverse(&id, reversal, &suffix))?;
        self.move_files(back, service, receipt).await
    }

    /// The top directory of a disk stays in its place, so its id must change with the switch, and back with the revert.
    fn save_disk_ids(&self, order: &Fetch) -> Done<()> {
        let mut ids = Vec::new();
        for (saved, location) in &order.destinations {
            if let (Location::Host(path), Some(id)) = (location, order.data_ids.get(&saved.target))
                && is_disk(path.as_ref())
                && let Some(previous_id) = self.id_of_path(&fs::metadata(path)?)?
            {
                ids.push((fs::canonicalize(path)?, previous_id, id));
            }
        }
        let name = format!("disks-{}", order.service);
        let file = self.create_directory()?.join(name);
        Ok(host_ops::file::replace(&file, &to_json(&ids))?)
    }

    /// Returns each restored disk, with the ids of its previous and its restored data.
    fn disk_ids(&self, service: &str) -> Vec<(PathBuf, String, String)> {
        let json = fs::read(self.directory().join(format!("disks-{service}"))).unwrap_or_default();
        from_json(&json, "the disks").unwrap_or_default()
    }

    fn save_mounts(&self, order: &Fetch) -> Done<()> {
        let file = self
            .create_directory()?
            .join(format!("mounts-{}", order.service));
        Ok(block_in_place(|| {
            host_ops::file::replace(&file, &to_json(&order.destinations))
        })?)
    }

    /// Keeps the next start from taking the replaced directories for lost data.
    fn record_mounts(&self, service: &str) {
        let json = fs::read(self.directory().join(format!("mounts-{service}"))).unwrap_or_default();
        let mounts: Vec<Destination> = from_json(&json, "the mounts").unwrap_or_default();
        let mut disk = HostDisk(self.node.volumes.clone());
        for (_, location) in &mounts {
            disk.record_restored(location);
        }
    }

    async fn is_in_use(&self, replacement: &Replacement) -> Done<bool> {
        let places = Vec::from_iter(replacement.places());
        Ok(!data::writers(&self.node.runtime.list().await?, &places).is_empty())
    }

    async fn move_files(&self, replacement: Replacement, service: &str, receipt: &str) -> Done {
        if self.is_in_use(&replacement).await? {
            return Err(failed("a container still uses the data; see `orc ps`"));
        }
        block_in_place(|| {
            let _moving = MOVING.lock().unwrap_or_else(PoisonError::into_inner);
            let file = self.create_directory()?.join(receipt);
            host_ops::file::replace(&file, &to_json(&replacement.receipt()))?;
            replacement.switch()?;
            self.record_mounts(service);
            Done::Ok(())
        })?;
        self.moved(receipt)?
            .ok_or_else(|| failed("another process changed the data in the meantime"))
    }

    /// Returns the result of a replacement if it is done. An engine finishes one that a crash has interrupted.
    fn moved(&self, receipt: &str) -> Done<Option<String>> {
        let kept = block_in_place(|| {
            let _moving = MOVING.lock().unwrap_or_else(PoisonError::into_inner);
            let Ok(json) = fs::read(self.directory().join(receipt)) else {
                return Ok(None);
            };
            let is_waiting = self.node.volumes.continue_restores();
            let receipt = from_json::<Receipt>(&json, "the receipt").ok();
            let has_begun = receipt.as_ref().is_some_and(Receipt::has_begun);
            let reason = match receipt.and_then(Receipt::kept) {
                None if is_waiting => "its node has restarted without one of the disks",
                None if has_begun => "only a part of the data was replaced",
                kept => return Ok(kept),
            };
            Err(Failure {
                verdict: Verdict::Unknown,
                ..failed(reason)
            })
        })?;
        let text = |kept| match kept {
            Kept::Volume(name) => name,
            Kept::Path(path) => path.display().to_string(),
        };
        Ok(kept.map(|kept| Vec::from_iter(kept.into_iter().map(text)).join("\n")))
    }
}
