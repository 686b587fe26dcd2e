//! Puts the files back that a replacement has replaced.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::Path;

use rustix::fs::{Mode, OFlags, mkdirat, openat};
use serde::{Deserialize, Serialize};

use super::{Item, Replacement, inode};
use crate::volume::Volumes;
use crate::{Error, Result};

/// What is needed to undo a replacement, also after a restart.
#[derive(Debug, Serialize, Deserialize)]
pub struct Reversal(Vec<Replaced>);

#[derive(Debug, Serialize, Deserialize)]
struct Replaced {
    item: Item,
    new_inode: Option<u64>,
    /// An empty directory or a missing place leaves nothing to put back.
    had_files: bool,
    /// The user, group and mode of the place.
    owner: Option<(u32, u32, u32)>,
}

impl Replacement {
    /// Returns the way back. Call it just before [`Replacement::switch`].
    #[must_use]
    pub fn reversal(&self) -> Reversal {
        let describe = |item: &Item| {
            let place = item.path();
            Replaced {
                item: item.clone(),
                new_inode: inode(if item.is_disk() { &place } else { &item.new }),
                owner: fs::metadata(&place)
                    .ok()
                    .map(|found| (found.uid(), found.gid(), found.mode())),
                had_files: item.has_current_files(),
            }
        };
        Reversal(self.items.iter().map(describe).collect())
    }
}

impl Volumes {
    /// Returns the replacement that brings the old files back. The rejected ones get `suffix` behind their name.
    ///
    /// # Errors
    /// The old or the new files are no longer where the first replacement has put them, or an I/O error.
    pub fn reverse(&self, id: &str, reversal: Reversal, suffix: &str) -> Result<Replacement> {
        let mut back = self.replacement(id);
        for Replaced {
            item,
            new_inode,
            had_files,
            owner,
        } in reversal.0
        {
            let place = item.path();
            // Programs replace a single file to change it.
            if place.is_dir() && inode(&place) != new_inode || had_files && !item.has_old_files() {
                let reason = io::Error::other("another process has moved or removed it");
                return Err(Error::file("cannot put back", &item.old)(reason));
            }
            if !had_files && !place.is_dir() {
                continue;
            }
            let entry = item.new.file_name().unwrap_or_default().to_string_lossy();
            let staging = match &item.volume {
                Some(name) => back.add_volume(name, &item.subpath(), &entry, suffix)?,
                None => back.add_path(&place, &entry, suffix)?,
            };
            let Some(added) = back.items.last_mut() else {
                continue;
            };
            added.new_id = item.old_id;
            added.spared = item.spared;
            match had_files {
                true => added.borrowed = Some(item.old),
                false => {
                    let empty = staging.join(&*entry);
                    create_empty(&empty, owner).map_err(Error::file("cannot create", &empty))?;
                }
            }
        }
        Ok(back)
    }
}

/// Creates an empty directory, with a user, a group and a mode if those are given.
///
/// # Errors
/// An I/O error.
pub fn create_empty(path: &Path, owner: Option<(u32, u32, u32)>) -> io::Result<()> {
    // A running container can reach the restore directory of a disk, and could replace the new directory with a link.
    let parent = File::open(path.with_file_name(""))?;
    let name = path.file_name().unwrap_or_default();
    mkdirat(&parent, name, Mode::from_raw_mode(0o777))?;
    let Some((user, group, mode)) = owner else {
        return Ok(());
    };
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let created = File::from(openat(&parent, name, flags, Mode::empty())?);
    fchown(&created, Some(user), Some(group))?;
    created.set_permissions(fs::Permissions::from_mode(mode))
}
