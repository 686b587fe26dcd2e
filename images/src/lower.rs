//! Finds a path in a stack of unpacked layers without mounting them.

use std::ffi::CStr;
use std::fs::{File, Metadata};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Component, Path, PathBuf};

use rustix::fs::{Dir, Mode, OFlags};
use rustix::io::Errno;

use super::inside;

/// Returns the attribute with which a directory hides the content that lower layers have there.
pub(crate) fn opaque() -> &'static str {
    match crate::owners::has_user_attributes() {
        true => "user.overlay.opaque",
        false => "trusted.overlay.opaque",
    }
}

/// Removes that attribute from a directory, and from all directories below it.
pub(crate) fn clear_opaque(parent: BorrowedFd<'_>, name: &CStr) -> rustix::io::Result<()> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let directory = match rustix::fs::openat(parent, name, flags, Mode::empty()) {
        Err(Errno::NOTDIR) => return Ok(()),
        opened => opened?,
    };
    match rustix::fs::fremovexattr(&directory, opaque()) {
        Ok(()) | Err(Errno::NODATA | Errno::NOTSUP) => {}
        Err(error) => return Err(error),
    }
    for entry in Dir::read_from(&directory)? {
        let entry = entry?;
        if !matches!(entry.file_name().to_bytes(), b"." | b"..") {
            clear_opaque(directory.as_fd(), entry.file_name())?;
        }
    }
    Ok(())
}

/// Returns the metadata of `path` in the highest layer that contains it, or `None` if no layer has the path or a
/// higher layer deleted it. `layers` are ordered from top to bottom. `path` is relative; if it is a symbolic link
/// itself, the link is not followed.
///
/// Links in parent directories are followed within their own layer only. This is enough for the few paths that this
/// crate looks up.
pub(crate) fn find(layers: &[PathBuf], path: &Path) -> Option<Metadata> {
    for layer in layers {
        let Ok(root) = rustix::fs::open(layer, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())
        else {
            continue;
        };
        if let Some(found) = stat(&root, path) {
            return (!is_whiteout(&found)).then_some(found);
        }
        if hides(&root, path) {
            return None;
        }
    }
    None
}

/// Returns the relative path that `path` leads to if all symbolic links in it are followed. It need not exist.
pub(crate) fn resolve(layers: &[PathBuf], path: &Path) -> PathBuf {
    let (mut path, mut resolved) = (path.to_owned(), PathBuf::new());
    // Links may form a cycle.
    for _ in 0..crate::limits::TREE_DEPTH {
        let mut parts = path.components();
        match parts.next() {
            None => break,
            Some(Component::Normal(name)) => resolved.push(name),
            Some(Component::ParentDir) => _ = resolved.pop(),
            Some(Component::RootDir) => resolved.clear(),
            Some(_) => {}
        }
        path = parts.as_path().to_owned();
        if find(layers, &resolved).is_some_and(|found| found.is_symlink())
            && let Some(target) = layers
                .iter()
                .find_map(|layer| layer.join(&resolved).read_link().ok())
        {
            resolved.pop();
            path = target.join(path);
        }
    }
    resolved
}

/// Returns whether this is a whiteout. overlayfs marks deleted names with a character device 0:0.
pub(crate) fn is_whiteout(metadata: &Metadata) -> bool {
    metadata.file_type().is_char_device() && metadata.rdev() == 0
}

/// Returns whether the layer hides `path` in the layers below: one of its parent directories is deleted, replaced
/// or opaque.
fn hides(root: &OwnedFd, path: &Path) -> bool {
    path.ancestors()
        .skip(1)
        .filter(|dir| !dir.as_os_str().is_empty())
        .any(|dir| {
            let Some(found) = stat(root, dir) else {
                return false;
            };
            if !found.is_dir() {
                return !found.file_type().is_symlink();
            }
            let mut value = [0u8; 1];
            open(root, dir, OFlags::RDONLY | OFlags::DIRECTORY).is_some_and(|fd| {
                rustix::fs::fgetxattr(fd, opaque(), &mut value[..]).is_ok() && value == *b"y"
            })
        })
}

fn stat(root: &OwnedFd, path: &Path) -> Option<Metadata> {
    open(root, path, OFlags::PATH).and_then(|fd| File::from(fd).metadata().ok())
}

fn open(root: &OwnedFd, path: &Path, flags: OFlags) -> Option<OwnedFd> {
    inside::open(root, path, flags | OFlags::NOFOLLOW).ok()
}

#[cfg(test)]
mod tests {
    use rustix::fs::{XattrFlags, setxattr};

    use super::*;

    #[test]
    fn cleared_directories_hide_nothing() {
        skip::unless_temp_holds_layers();
        skip::unless_root();
        let (top, below) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let layers = [top.path().to_owned(), below.path().to_owned()];
        for layer in &layers {
            std::fs::create_dir_all(layer.join("a/b")).unwrap();
        }
        std::fs::write(below.path().join("a/b/file"), "").unwrap();
        std::os::unix::fs::symlink("b", top.path().join("a/link")).unwrap();
        setxattr(top.path().join("a/b"), opaque(), b"y", XattrFlags::empty()).unwrap();
        assert!(find(&layers, Path::new("a/b/file")).is_none());
        clear_opaque(File::open(top.path()).unwrap().as_fd(), c".").unwrap();
        assert!(find(&layers, Path::new("a/b/file")).is_some());
    }
}
