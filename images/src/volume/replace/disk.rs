//! Replaces a directory that is a mount point, and so cannot be renamed. Its entries move one by one instead.
//!
//! No other directory need be on the same file system, so the restore directory is inside the place. The temporary
//! directory records how far the exchange has come, which makes each step repeatable in both directions.

use std::ffi::OsString;
use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};

use units::RESTORE_DIRECTORY;

use super::{Item, inode};

/// Belongs to the file system and not to the data.
const LOST_AND_FOUND: &str = "lost+found";
/// The directory for the old files, until the first of them moves. It has the owner and mode of the place.
const FOR_OLD_FILES: &str = "%old";
/// Exists once all old files have left the place.
const VACATED: &str = "%vacated";
/// The directory that held the new files, once all of them are in the place.
const USED: &str = "%used";

/// Returns whether a directory is a mount point or a subvolume.
#[must_use]
pub fn is_disk(path: &Path) -> bool {
    path.canonicalize()
        .is_ok_and(|path| path.is_dir() && host_ops::mounts::mount_point(&path) == path)
}

/// Returns whether a directory is such a disk, and would not be empty after its replacement with an empty directory.
#[must_use]
pub fn is_disk_in_use(path: &Path) -> bool {
    let mut entries = fs::read_dir(path).into_iter().flatten().flatten();
    is_disk(path) && entries.any(|entry| entry.file_name() != LOST_AND_FOUND)
}

/// Returns the names of the data in a directory.
pub(super) fn names(directory: &Path) -> io::Result<Vec<OsString>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(directory)? {
        names.push(entry?.file_name());
    }
    names.retain(|name| name != LOST_AND_FOUND && name != RESTORE_DIRECTORY);
    Ok(names)
}

/// The service's containers could write to the restore directory until they were stopped.
fn refuse_links(path: &Path) -> io::Result<()> {
    match path.canonicalize()? == path {
        true => Ok(()),
        false => Err(io::Error::other(format!(
            "`{}` leads through a symbolic link",
            path.display()
        ))),
    }
}

fn move_entries(from: &Path, to: &Path) -> io::Result<()> {
    refuse_links(from)?;
    refuse_links(to)?;
    for name in names(from)? {
        fs::rename(from.join(&name), to.join(&name))?;
    }
    Ok(())
}

fn copy_owner_and_mode(from: &Path, to: &Path) -> io::Result<()> {
    refuse_links(from)?;
    refuse_links(to)?;
    let found = from.metadata()?;
    // Some file systems have no owners, and a rootless engine need not own the top of a disk.
    let _ = chown(to, Some(found.uid()), Some(found.gid()));
    let _ = fs::set_permissions(to, found.permissions());
    Ok(())
}

impl Item {
    /// Returns whether the place was a disk when it was added.
    pub(super) fn is_disk(&self) -> bool {
        self.old.starts_with(self.path())
    }

    /// Returns whether the disk of a committed plan is not mounted. The temporary directory outlasts such a plan.
    pub(super) fn lacks_its_disk(&self) -> bool {
        self.volume.is_none() && !self.directory().exists()
    }

    /// Creates the directory for the old files, whose inode a receipt needs in advance.
    pub(super) fn prepare_disk(&self) -> io::Result<()> {
        fs::create_dir(self.directory().join(FOR_OLD_FILES))
    }

    /// Returns a path and the inode that it has only once the exchange has begun. The place itself keeps its inode.
    pub(super) fn witness_on_disk(&self) -> (PathBuf, Option<u64>) {
        if self.has_current_files() {
            let directory = self.directory().join(FOR_OLD_FILES);
            return (self.old.clone(), inode(&directory));
        }
        match names(self.source()).unwrap_or_default().first() {
            Some(name) => (self.path().join(name), inode(&self.source().join(name))),
            None => (self.path(), inode(&self.path())),
        }
    }

    pub(super) fn exchange_entries(&self) -> io::Result<()> {
        let (place, staging) = (self.path(), self.directory());
        refuse_links(self.source())?;
        refuse_links(staging)?;
        if !staging.join(VACATED).exists() {
            let for_old_files = staging.join(FOR_OLD_FILES);
            if for_old_files.exists() {
                copy_owner_and_mode(&place, &for_old_files)?;
            }
            if !names(&place)?.is_empty() {
                if for_old_files.exists() {
                    fs::rename(for_old_files, &self.old)?;
                }
                move_entries(&place, &self.old)?;
            }
            fs::create_dir(staging.join(VACATED))?;
        }
        move_entries(self.source(), &place)?;
        copy_owner_and_mode(self.source(), &place)?;
        fs::rename(self.source(), staging.join(USED))
    }

    /// Undoes as much of [`Item::exchange_entries`] as has been done.
    pub(super) fn return_entries(&self) -> io::Result<()> {
        let (place, staging) = (self.path(), self.directory());
        refuse_links(staging)?;
        if staging.join(USED).exists() {
            self.give_back_spared()?;
            fs::rename(staging.join(USED), self.source())?;
        }
        let for_old_files = staging.join(FOR_OLD_FILES);
        let has_moved_old_files = !for_old_files.exists();
        if staging.join(VACATED).exists() {
            move_entries(&place, self.source())?;
            match has_moved_old_files {
                true => copy_owner_and_mode(&self.old, &place)?,
                false => copy_owner_and_mode(&for_old_files, &place)?,
            }
            fs::remove_dir(staging.join(VACATED))?;
        }
        if has_moved_old_files {
            move_entries(&self.old, &place)?;
            fs::rename(&self.old, for_old_files)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::super::{FETCH, Replacement, SWITCH};
    use super::*;
    use crate::volume::Volumes;

    const NEW: &str = "750 .orc-restore a=new c=new lost+found";

    /// Returns the replacement of a directory that counts as a disk, and has these files.
    fn prepare(top: &Path, files: &[&str]) -> (Volumes, Replacement, PathBuf) {
        let place = top.canonicalize().unwrap().join("disk");
        let volumes = Volumes::open(top).unwrap();
        fill(&place, files, "old", 0o700);
        let mut new = volumes.replacement("1");
        let staging = new.add_host_path(&place, true, "x", "-old").unwrap();
        fill(&staging.join("x"), &["a", "c"], "new", 0o750);
        (volumes, new, place)
    }

    fn fill(directory: &Path, files: &[&str], text: &str, mode: u32) {
        fs::create_dir_all(directory.join(LOST_AND_FOUND).join(text)).unwrap();
        fs::set_permissions(directory, fs::Permissions::from_mode(mode)).unwrap();
        for name in files {
            fs::write(directory.join(name), text).unwrap();
        }
    }

    /// Returns the mode, the names, and the text of each file.
    fn describe(directory: &Path) -> String {
        let mut words = Vec::new();
        for entry in fs::read_dir(directory).unwrap().flatten() {
            let text = fs::read_to_string(entry.path()).map(|text| format!("={text}"));
            let name = entry.file_name();
            words.push(format!("{}{}", name.display(), text.unwrap_or_default()));
        }
        words.sort();
        let mode = directory.metadata().unwrap().mode() & 0o777;
        format!("{mode:o} {}", words.join(" "))
    }

    /// Performs the first steps of an exchange.
    fn interrupt(item: &Item, count: usize) {
        let (place, staging) = (item.path(), item.directory());
        copy_owner_and_mode(&place, &staging.join(FOR_OLD_FILES)).unwrap();
        let steps: [&dyn Fn() -> io::Result<()>; 6] = [
            &|| fs::rename(staging.join(FOR_OLD_FILES), &item.old),
            &|| fs::rename(place.join("a"), item.old.join("a")),
            &|| fs::rename(place.join("b"), item.old.join("b")),
            &|| fs::create_dir(staging.join(VACATED)),
            &|| fs::rename(item.new.join("a"), place.join("a")),
            &|| item.exchange_entries(),
        ];
        for step in &steps[..count] {
            step().unwrap();
        }
    }

    #[test]
    fn an_exchange_can_be_finished_or_undone_after_any_step() {
        for count in 0..=6 {
            let top = tempfile::tempdir().unwrap();
            let (_, new, place) = prepare(top.path(), &["a", "b"]);
            let receipt = new.receipt();
            fs::rename(new.plan(FETCH), new.plan(SWITCH)).unwrap();
            interrupt(&new.items[0], count);
            std::mem::forget(new);
            Volumes::open(top.path()).unwrap();
            assert_eq!(describe(&place), NEW, "{count}");
            assert!(place.join("lost+found/old").exists());
            let kept = place.join(".orc-restore/disk-old");
            assert_eq!(describe(&kept), "700 a=old b=old", "{count}");
            assert_eq!(receipt.kept(), Some(vec![super::super::Kept::Path(kept)]));

            let top = tempfile::tempdir().unwrap();
            let (volumes, new, place) = prepare(top.path(), &["a", "b"]);
            let receipt = new.receipt();
            interrupt(&new.items[0], count);
            new.items[0].undo(&volumes).unwrap();
            drop(new);
            assert_eq!(describe(&place), "700 a=old b=old lost+found", "{count}");
            assert!(!receipt.has_begun(), "{count}");
            assert_eq!(receipt.kept(), None);
        }
    }

    #[test]
    fn an_exchange_waits_for_its_disk_and_counts_only_once_it_is_complete() {
        for count in 0..=5 {
            let top = tempfile::tempdir().unwrap();
            let (_, mut new, place) = prepare(top.path(), &["a", "b"]);
            let staging = new.add_volume("other", "", "x", "-old").unwrap();
            fill(&staging.join("x"), &["a"], "new", 0o750);
            let (early, late) = (new.receipt(), new.receipt());
            new.write_plan().unwrap();
            fs::rename(new.plan(FETCH), new.plan(SWITCH)).unwrap();
            interrupt(&new.items[0], count);
            let plan = new.plan(SWITCH);
            std::mem::forget(new);

            let unmounted = top.path().join("unmounted");
            fs::rename(&place, &unmounted).unwrap();
            fs::create_dir(&place).unwrap();
            Volumes::open(top.path()).unwrap();
            let volumes = Volumes::open(top.path()).unwrap();
            assert!(volumes.continue_restores());
            assert!(volumes.get("other").unwrap().unwrap().has_files());
            fs::rename(&unmounted, &place).unwrap();
            assert_eq!(early.kept(), None, "{count}");

            assert!(!volumes.continue_restores());
            assert_eq!(describe(&place), NEW, "{count}");
            let kept = place.join(".orc-restore/disk-old");
            assert_eq!(describe(&kept), "700 a=old b=old", "{count}");
            assert!(late.kept().is_some() && !plan.exists(), "{count}");
        }
    }

    /// Commits a plan with one more volume, and returns the volumes of an engine that has started without `disk`.
    fn start_without(top: &Path, mut new: Replacement, disk: &Path) -> Volumes {
        let staging = new.add_volume("other", "", "x", "-old").unwrap();
        fill(&staging.join("x"), &["a"], "new", 0o750);
        fs::rename(new.plan(FETCH), new.plan(SWITCH)).unwrap();
        std::mem::forget(new);
        fs::rename(disk, top.join("unmounted")).unwrap();
        let volumes = Volumes::open(top).unwrap();
        assert!(volumes.continue_restores());
        fs::rename(top.join("unmounted"), disk).unwrap();
        volumes
    }

    #[test]
    fn a_directory_on_a_late_disk_is_switched_when_the_disk_returns() {
        let top = tempfile::tempdir().unwrap();
        let disk = top.path().canonicalize().unwrap().join("disk");
        let place = disk.join("db");
        fill(&place, &["a"], "old", 0o700);
        let mut new = Volumes::open(top.path()).unwrap().replacement("1");
        let staging = new.add_path(&place, "x", "-old").unwrap();
        fill(&staging.join("x"), &["a"], "new", 0o750);
        assert!(!start_without(top.path(), new, &disk).continue_restores());
        assert_eq!(describe(&place), "750 a=new lost+found");
    }

    #[test]
    fn a_late_disk_that_fails_leaves_the_other_places_as_they_are() {
        let top = tempfile::tempdir().unwrap();
        let (_, new, place) = prepare(top.path(), &["a"]);
        let (source, elsewhere) = (new.items[0].new.clone(), top.path().join("elsewhere"));
        fs::rename(&source, &elsewhere).unwrap();
        symlink(&elsewhere, &source).unwrap();
        let volumes = start_without(top.path(), new, &place);
        let other = volumes.get("other").unwrap().unwrap().path;
        fs::write(other.join("b"), "later").unwrap();
        assert!(!volumes.continue_restores());
        assert_eq!(describe(&other), "750 a=new b=later lost+found");
        assert_eq!(describe(&place), "700 a=old lost+found");
    }

    #[test]
    fn a_failed_exchange_is_not_tried_again_while_another_disk_is_missing() {
        let top = tempfile::tempdir().unwrap();
        let (_, mut new, place) = prepare(top.path(), &["a"]);
        let late = top.path().canonicalize().unwrap().join("late");
        fill(&late.join("db"), &["a"], "old", 0o700);
        let staging = new.add_path(&late.join("db"), "x", "-old").unwrap();
        fill(&staging.join("x"), &["a"], "new", 0o750);
        let (source, elsewhere) = (new.items[0].new.clone(), top.path().join("elsewhere"));
        fs::rename(&source, &elsewhere).unwrap();
        symlink(&elsewhere, &source).unwrap();
        let receipt = new.receipt();
        start_without(top.path(), new, &late);

        // The cause of the failure ends, and the engine restarts under a running service.
        let _ = fs::remove_file(&source).and_then(|()| fs::rename(&elsewhere, &source));
        assert!(!Volumes::open(top.path()).unwrap().continue_restores());
        assert_eq!(describe(&place), "700 a=old lost+found");
        assert_eq!(describe(&late.join("db")), "750 a=new lost+found");
        assert!(receipt.has_begun() && receipt.kept().is_none());
    }

    #[test]
    fn an_empty_disk_keeps_no_restore_directory() {
        let top = tempfile::tempdir().unwrap();
        let (_, new, place) = prepare(top.path(), &[]);
        let receipt = new.receipt();
        new.switch().unwrap();
        assert_eq!(describe(&place), "750 a=new c=new lost+found");
        assert_eq!(receipt.kept(), Some(Vec::new()));
    }

    #[test]
    fn a_link_in_place_of_the_new_files_is_not_followed() {
        let top = tempfile::tempdir().unwrap();
        let (_, new, place) = prepare(top.path(), &["a"]);
        let elsewhere = top.path().join("elsewhere");
        fs::rename(&new.items[0].new, &elsewhere).unwrap();
        symlink(&elsewhere, &new.items[0].new).unwrap();
        new.switch().unwrap_err();
        assert_eq!(describe(&elsewhere), "750 a=new c=new lost+found");
        assert_eq!(describe(&place), "700 a=old lost+found");
    }
}
