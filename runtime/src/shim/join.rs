//! Mounts the namespaces of other containers, so that the OCI runtime can join them. A mount keeps a namespace alive,
//! while a path with a pid may belong to another process a moment later.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::mount::{UnmountFlags, mount_bind, unmount};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::bundle::{Bundle, Failure, JoinedNamespace, Kind};
use crate::container_dirs::ContainerDirs;
use crate::detached_mount;
use crate::process::ProcessId;

/// Mounts all namespaces that the container joins, in the shim's own mount namespace.
pub(super) fn mount_namespaces(bundle: &Bundle) -> Result<(), Failure> {
    for joined in &bundle.joined {
        mount_namespace(bundle, *joined).map_err(|error| {
            let kind = joined.kind.file();
            Failure::new(format!(
                "cannot join the {kind} namespace of another container: {error}"
            ))
        })?;
    }
    Ok(())
}

/// Drops the network namespaces of other containers from the shim's mounts, which libcontainer reads more than ten times.
/// Returns the new path of the container's own.
pub(super) fn keep_only(netns: &Path, directories: &ContainerDirs) -> io::Result<PathBuf> {
    let own = directories.joined().join("own-net");
    fs::create_dir_all(directories.joined())?;
    fs::write(&own, "")?;
    mount_bind(netns, &own)?;
    unmount(netns.parent().unwrap_or(netns), UnmountFlags::DETACH)?;
    Ok(own)
}

fn mount_namespace(
    bundle: &Bundle,
    JoinedNamespace { kind, main_process }: JoinedNamespace,
) -> io::Result<()> {
    let Some(target) = bundle.joined(kind) else {
        return Ok(());
    };
    fs::create_dir_all(bundle.directories().joined())?;
    fs::write(&target, "")?;
    mount_bind(
        format!("/proc/{}/ns/{}", main_process.pid, kind.file()),
        &target,
    )?;
    if kind == Kind::Ipc {
        let memory = clone_shared_memory(main_process.pid)?;
        let target = bundle.shared_memory();
        fs::create_dir_all(&target)?;
        detached_mount::attach(&memory, &target)?;
    }
    // Checked after mounting: if the process is still the same, everything above belongs to it.
    match ProcessId::of(main_process.pid) {
        Ok(found) if found == main_process => Ok(()),
        _ => Err(io::Error::other("that container has exited")),
    }
}

/// Clones the mount at `/dev/shm` that a process sees. This only works in its mount namespace. The container may have
/// mounted something else there, but only something that it can access anyway.
fn clone_shared_memory(pid: u32) -> io::Result<OwnedFd> {
    let current = File::open("/proc/self/ns/mnt")?;
    let owner = File::open(format!("/proc/{pid}/ns/mnt"))?;
    let enter = |namespace: &File| {
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Mount))
            .map_err(io::Error::from)
    };
    enter(&owner)?;
    let copied = detached_mount::clone(Path::new("/dev/shm"), false);
    enter(&current)?;
    copied
}
