//! The user namespace of a stack, in which root of a container is an id that means nothing on the host.
//!
//! It owns the network namespaces of the stack's containers, so that their capabilities count there. It lives as long as they do, and the
//! kernel names it for each of them. So nothing about it is stored: its range of ids begins at its creator's id.
//!
//! The shim prepares a container as the host's root, and its processes enter the namespace in their last steps.
#![allow(unsafe_code)] // The requests of ioctl_ns(2) have no safe wrapper.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Command, Stdio};

use host_ops::id_range::IdRange;
use libcontainer::syscall::linux::{self, MountAttr};
use libcontainer::syscall::syscall::SyscallType;
use nix::sched::{CloneFlags, unshare};
use rustix::process::{Gid, Uid};
use rustix::thread::{self, LinkNameSpaceType, move_into_link_name_space};

use crate::detached_mount;

/// The argument that makes a shim create namespaces. The owner of a new user namespace may follow.
pub(crate) const CREATE: &str = "--create-namespaces";

/// An open user namespace.
#[derive(Debug)]
pub(crate) struct Users {
    namespace: OwnedFd,
    pub(crate) ids: IdRange,
}

impl Users {
    /// Returns the user namespace that owns a network namespace, if it is that of a stack.
    pub(crate) fn of(netns: &File) -> Option<Users> {
        let mut owner: libc::uid_t = 0;
        // SAFETY: the first request returns a new descriptor, and the second one writes one id.
        let namespace = unsafe {
            let found = libc::ioctl(netns.as_raw_fd(), libc::NS_GET_USERNS);
            let namespace = (found >= 0).then(|| OwnedFd::from_raw_fd(found))?;
            libc::ioctl(found, libc::NS_GET_OWNER_UID, &raw mut owner);
            namespace
        };
        let ids = IdRange::containing(owner)?;
        Some(Users { namespace, ids })
    }

    /// Does the same for the network namespace at a path.
    pub(crate) fn at(netns: &Path) -> Option<Users> {
        Users::of(&File::open(netns).ok()?)
    }

    /// Returns a detached copy of a mount, on which files belong to the containers' ids instead of the host's.
    pub(crate) fn map(&self, path: &Path, is_recursive: bool) -> io::Result<OwnedFd> {
        let below = if is_recursive { linux::AT_RECURSIVE } else { 0 };
        let tree = detached_mount::clone(path, is_recursive)?;
        let attributes = MountAttr {
            attr_set: libc::MOUNT_ATTR_IDMAP,
            attr_clr: 0,
            propagation: 0,
            userns_fd: self.namespace.as_raw_fd() as u64,
        };
        let (flags, size) = (linux::AT_EMPTY_PATH | below, size_of::<MountAttr>());
        (SyscallType::Linux.create_syscall())
            .mount_setattr(tree.as_fd(), Path::new(""), flags, &attributes, size)
            .map_err(io::Error::other)?;
        Ok(tree)
    }

    /// Makes this process root of the namespace, with all capabilities there. It must have one thread.
    pub(crate) fn enter(&self) -> io::Result<()> {
        move_into_link_name_space(self.namespace.as_fd(), Some(LinkNameSpaceType::User))?;
        thread::set_thread_groups(&[])?;
        thread::set_thread_res_gid(Gid::ROOT, Gid::ROOT, Gid::ROOT)?;
        Ok(thread::set_thread_res_uid(Uid::ROOT, Uid::ROOT, Uid::ROOT)?)
    }
}

/// The user namespace that will own a network namespace.
pub(crate) enum Owner {
    Existing(Users),
    New(IdRange),
}

/// Creates a network namespace.
///
/// A process with several threads cannot change its user namespace, so a shim does that. It stops after each step.
pub(crate) fn create_netns(mut shim: Command, owner: Owner) -> io::Result<File> {
    let (mut here, there) = UnixStream::pair()?;
    let (new, existing) = match owner {
        Owner::Existing(users) => (None, users.namespace.into()),
        Owner::New(ids) => (Some(ids), Stdio::null()),
    };
    shim.arg(CREATE)
        .args(new.map(|ids| ids.outside(0).to_string()))
        .stdin(OwnedFd::from(there))
        .stdout(existing)
        .stderr(Stdio::piped());
    let child = shim.spawn()?;
    drop(shim);
    let file = |name| format!("/proc/{}/{name}", child.id());
    let mut steps = || {
        if let Some(ids) = new {
            here.read_exact(&mut [0])?;
            fs::write(file("uid_map"), ids.map())?;
            fs::write(file("gid_map"), ids.map())?;
            here.write_all(&[0])?;
        }
        here.read_exact(&mut [0])?;
        File::open(file("ns/net"))
    };
    let netns = steps();
    drop(here);
    let said = child.wait_with_output()?.stderr;
    netns.map_err(|error| match error.kind() {
        io::ErrorKind::UnexpectedEof => io::Error::other(String::from_utf8_lossy(&said)),
        _ => error,
    })
}

/// Does the shim's part of [`create_netns`].
pub(crate) fn create_main(owner: Option<u32>) -> io::Result<()> {
    let mut engine = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let mut stop = || engine.write_all(&[0]).and_then(|()| engine.read(&mut [0]));
    if let Some(owner) = owner {
        // Some hosts allow user namespaces only with capabilities.
        let kept = thread::capabilities(None)?;
        thread::set_thread_res_uid(Uid::ROOT, Uid::from_raw(owner), Uid::ROOT)?;
        thread::set_capabilities(None, kept)?;
        unshare(CloneFlags::CLONE_NEWUSER)?;
        stop()?;
    } else {
        move_into_link_name_space(io::stdout().as_fd(), Some(LinkNameSpaceType::User))?;
    }
    unshare(CloneFlags::CLONE_NEWNET)?;
    stop().map(drop)
}
