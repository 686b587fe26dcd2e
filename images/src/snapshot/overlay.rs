//! Mounts overlays with as many layers as the kernel supports.

use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};

use nix::sched::{CloneFlags, unshare};
use rustix::fs::{CWD, Mode, OFlags};
use rustix::io::Errno;
use rustix::mount::{
    FsMountFlags, FsOpenFlags, MountAttrFlags, MountFlags, MountPropagationFlags, MoveMountFlags,
    OpenTreeFlags, fsconfig_create, fsconfig_set_string, fsmount, fsopen, mount_change, move_mount,
    open_tree,
};
use serde::{Deserialize, Serialize};

use crate::{Error, Result};

/// With these options, a writable layer contains all changed files completely. Some kernels otherwise store only references
/// to the layers below, which an image created from the layer would not have.
fn options(dirs: &OpenDirs) -> impl Iterator<Item = &'static str> {
    let complete: &[&str] = match crate::owners::has_user_attributes() {
        // Linux 6.1 refuses `userxattr` with `redirect_dir=off`.
        true => &["userxattr", "redirect_dir=nofollow", "metacopy=off"],
        false => &["redirect_dir=off", "metacopy=off"],
    };
    complete
        .iter()
        .copied()
        .chain(dirs.volatile.then_some("volatile"))
}

/// The directories of an overlay. Serializable, so that it can be sent to another process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OverlayMount {
    /// Read-only layers from top to bottom.
    pub lower: Vec<PathBuf>,
    /// The writable layer.
    pub upper: PathBuf,
    /// A scratch directory for the kernel, on the same file system as `upper`.
    pub work: PathBuf,
    /// Never waits for the disk. Otherwise, unmounting syncs the whole file system. Such an overlay can be mounted only once.
    #[serde(default)]
    pub volatile: bool,
}

/// Mounts an overlay at `target`. The caller should have its own mount namespace, and needs `CAP_SYS_ADMIN` and a
/// mounted `/proc`.
///
/// Layers are passed as file descriptors (`/proc/self/fd/N`), so that long paths and many layers do not exceed the
/// limits of mount options: 256 bytes per value of fsconfig(2), one page in total for mount(2).
///
/// # Errors
/// A directory does not exist, or the overlay cannot be mounted.
pub fn mount(overlay: &OverlayMount, target: &Path) -> Result<()> {
    let dirs = OpenDirs::open(overlay)?;
    // In the other order, kernels without `lowerdir+` would log an error at each start of a container.
    match mount_legacy(&dirs, target) {
        Err(Errno::TOOBIG) => mount_with_fsopen(&dirs, target),
        other => other,
    }
    .map_err(Error::file("cannot mount the root file system at", target))
}

/// Mounts an overlay without a path. The kernel unmounts it when the last file descriptor is closed.
///
/// # Errors
/// A directory does not exist, or the overlay cannot be mounted.
pub fn mount_detached(overlay: &OverlayMount) -> Result<OwnedFd> {
    let path = &overlay.upper;
    let mount_privately = || {
        private_namespace().map_err(Error::file("cannot create a mount namespace for", path))?;
        mount(overlay, path)?;
        let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
        open_tree(CWD, path, flags)
            .map_err(Error::file("cannot open the root file system at", path))
    };
    // The new mount namespace disappears with this thread, so that no mount is left behind.
    std::thread::scope(|scope| {
        scope
            .spawn(mount_privately)
            .join()
            .unwrap_or_else(|panic| resume_unwind(panic))
    })
}

/// Open file descriptors of an overlay's directories.
struct OpenDirs {
    lower: Vec<OwnedFd>,
    upper: OwnedFd,
    work: OwnedFd,
    volatile: bool,
}

impl OpenDirs {
    fn open(overlay: &OverlayMount) -> Result<OpenDirs> {
        let open = |path: &PathBuf| {
            let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
            rustix::fs::open(path, flags, Mode::empty()).map_err(Error::file("cannot open", path))
        };
        Ok(OpenDirs {
            lower: overlay.lower.iter().map(open).collect::<Result<_>>()?,
            upper: open(&overlay.upper)?,
            work: open(&overlay.work)?,
            volatile: overlay.volatile,
        })
    }
}

fn by_descriptor(fd: &OwnedFd) -> String {
    format!("/proc/self/fd/{}", fd.as_raw_fd())
}

fn mount_with_fsopen(dirs: &OpenDirs, target: &Path) -> rustix::io::Result<()> {
    move_mount(
        &create_overlay(dirs)?,
        "",
        CWD,
        target,
        MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH,
    )
}

/// Creates an overlay with any number of layers. The option `lowerdir+` came with Linux 6.7.
fn create_overlay(dirs: &OpenDirs) -> rustix::io::Result<OwnedFd> {
    let context = fsopen("overlay", FsOpenFlags::FSOPEN_CLOEXEC)?;
    fsconfig_set_string(&context, "source", "orc")?;
    for lower in &dirs.lower {
        fsconfig_set_string(&context, "lowerdir+", by_descriptor(lower))?;
    }
    fsconfig_set_string(&context, "upperdir", by_descriptor(&dirs.upper))?;
    fsconfig_set_string(&context, "workdir", by_descriptor(&dirs.work))?;
    for option in options(dirs) {
        match option.split_once('=') {
            Some((name, value)) => fsconfig_set_string(&context, name, value)?,
            None => rustix::mount::fsconfig_set_flag(&context, option)?,
        }
    }
    fsconfig_create(&context)?;
    fsmount(
        &context,
        FsMountFlags::FSMOUNT_CLOEXEC,
        MountAttrFlags::empty(),
    )
}

/// Moves this thread into a new mount namespace. Its mounts disappear when the thread exits.
pub fn private_namespace() -> std::io::Result<()> {
    unshare(CloneFlags::CLONE_NEWNS)?;
    Ok(mount_change(
        "/",
        MountPropagationFlags::PRIVATE | MountPropagationFlags::REC,
    )?)
}

/// Mounts an overlay with mount(2), which all kernels support.
fn mount_legacy(dirs: &OpenDirs, target: &Path) -> rustix::io::Result<()> {
    let lower: Vec<String> = dirs.lower.iter().map(by_descriptor).collect();
    let options = format!(
        "lowerdir={},upperdir={},workdir={},{}",
        lower.join(":"),
        by_descriptor(&dirs.upper),
        by_descriptor(&dirs.work),
        Vec::from_iter(options(dirs)).join(",")
    );
    // The kernel would cut longer options off.
    if options.len() >= rustix::param::page_size() {
        return Err(Errno::TOOBIG);
    }
    let options = std::ffi::CString::new(options).map_err(|_| Errno::INVAL)?;
    rustix::mount::mount(
        "orc",
        target.as_os_str().as_bytes(),
        "overlay",
        MountFlags::empty(),
        Some(options.as_c_str()),
    )
}
