//! Owners and attributes of files in a user namespace, which has only some ids.
//!
//! If root is its only user, all files of an image belong to root. Each remembers its owner in an attribute, and gets it back
//! when the user has subordinate ids.

use std::fs;
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::lchown;
use std::path::Path;
use std::sync::LazyLock;

use host_ops::user_namespace::Ids;
use rustix::fs::{Gid, Uid, XattrFlags, fsetxattr, getxattr, lremovexattr};

/// Like the user of a process, this is the same for all its stores and volumes.
static IDS: LazyLock<Option<Ids>> = LazyLock::new(Ids::of_process);

pub(crate) const ATTRIBUTE: &str = "user.orc.owner";
/// A file beside the layers, which says that some of their files may have the attribute.
const MARK: &str = "single-id";

/// Returns whether overlayfs uses `user.` attributes. Only the host's root can set `trusted.` ones.
pub(crate) fn has_user_attributes() -> bool {
    IDS.is_some()
}

/// Returns the ids for a file of this owner. Fails if they do not exist.
pub(crate) fn available(uid: u32, gid: u32) -> io::Result<(Uid, Gid)> {
    match *IDS {
        Some(ids) if ids.is_single() => return Ok((Uid::ROOT, Gid::ROOT)),
        Some(ids) => ids.check(uid, gid).map_err(io::Error::other)?,
        None => {}
    }
    Ok((Uid::from_raw(uid), Gid::from_raw(gid)))
}

/// Notes the owner that a file could not get.
pub(crate) fn remember(file: impl AsFd, uid: u32, gid: u32) {
    if IDS.is_some_and(Ids::is_single) && (uid, gid) != (0, 0) {
        // Layers are on file systems with attributes. Others do not need it.
        let _ = fsetxattr(
            file,
            ATTRIBUTE,
            format!("{uid}:{gid}").as_bytes(),
            XattrFlags::empty(),
        );
    }
}

/// Gives the files in the layers of a store their owners, once that is possible.
pub(crate) fn restore(store: &Path) -> io::Result<()> {
    let mark = store.join(MARK);
    if IDS.is_some_and(Ids::is_single) {
        return fs::write(mark, "");
    }
    if !mark.exists() {
        return Ok(());
    }
    let mut directories = vec![store.join("layers")];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory)? {
            let path = entry?.path();
            let found = fs::symlink_metadata(&path)?;
            if let Some((uid, gid)) = remembered(&path)
                .filter(|(uid, gid)| !found.is_symlink() && available(*uid, *gid).is_ok())
            {
                let file = fs::File::open(&path)?;
                let attributes = crate::xattr::portable(&file)?;
                lchown(&path, Some(uid), Some(gid))?;
                // A new owner clears the setuid bits and the capabilities.
                fs::set_permissions(&path, found.permissions())?;
                for (name, value) in attributes {
                    fsetxattr(&file, name, &value, XattrFlags::empty())?;
                }
                lremovexattr(&path, ATTRIBUTE)?;
            }
            directories.extend(found.is_dir().then_some(path));
        }
    }
    fs::remove_file(mark)
}

/// Returns the owner that an open file could not get.
pub(crate) fn intended(file: &impl AsRawFd) -> Option<(u32, u32)> {
    IDS.filter(|ids| ids.is_single())?;
    remembered(format!("/proc/self/fd/{}", file.as_raw_fd()).as_ref())
}

fn remembered(path: &Path) -> Option<(u32, u32)> {
    let mut value = [0; 24];
    let length = getxattr(path, ATTRIBUTE, &mut value[..]).ok()?;
    let (uid, gid) = str::from_utf8(&value[..length]).ok()?.split_once(':')?;
    uid.parse().ok().zip(gid.parse().ok())
}
