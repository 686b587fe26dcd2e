//! Creates, mounts, enters and removes network namespaces.
//!
//! A namespace is a property of a thread. So work inside a namespace runs on a separate thread that ends afterwards.
//! Only the worker of a relayed engine changes its namespace, once.
#![allow(unsafe_code)]

use std::fs::File;
use std::io;
use std::net::IpAddr;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use rustix::mount::{MountFlags, UnmountFlags, mount, mount_bind, unmount};
use rustix::thread::{LinkNameSpaceType, UnshareFlags, move_into_link_name_space, unshare_unsafe};
use tokio::net::TcpSocket;

use crate::link::sysctl;
use crate::link::{Links, Requests};
use crate::{Error, Result};

/// The index of `lo` in every namespace.
pub(crate) const LOOPBACK: u32 = 1;

/// Settings of a new namespace, before it has interfaces. Names are below `/proc/sys`.
const SYSCTLS: [(&str, &str); 5] = [
    // Programs can bind port 80 without capabilities, as in Docker. For example, haproxy runs as uid 99.
    ("net/ipv4/ip_unprivileged_port_start", "0"),
    // Addresses are usable at once. Duplicates cannot occur, because the engine assigns the addresses.
    ("net/ipv6/conf/default/accept_dad", "0"),
    ("net/ipv6/conf/default/dad_transmits", "0"),
    // No link-local address, because the host would drop its packets, and no router other than the gateway.
    ("net/ipv6/conf/default/addr_gen_mode", "1"),
    ("net/ipv6/conf/default/accept_ra", "0"),
];

/// The namespaces of one engine, in one directory.
#[derive(Debug, Clone)]
pub(crate) struct Namespaces {
    directory: PathBuf,
}

impl Namespaces {
    pub(crate) fn new(run_dir: &Path) -> Namespaces {
        Namespaces {
            directory: run_dir.join("netns"),
        }
    }

    /// Returns the path where the namespace is mounted.
    pub(crate) fn path(&self, id: &str) -> PathBuf {
        self.directory.join(id)
    }

    pub(crate) fn exists(&self, id: &str) -> bool {
        is_namespace(&self.path(id))
    }

    /// Creates the namespace, unless it exists. With `source`, it is the one at that path, not a new one.
    pub(crate) fn create(&self, id: &str, source: Option<&Path>) -> Result<PathBuf> {
        let path = self.path(id);
        let failed = |source| {
            Error::system(
                format!("create the network namespace {}", path.display()),
                source,
            )
        };
        if is_namespace(&path) {
            return Ok(path);
        }
        std::fs::create_dir_all(&self.directory).map_err(failed)?;
        // Each shim starts with a copy of all mounts. With a mount above them, it can drop these at once.
        if self.is_empty() {
            self.release_directory();
            let flags = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
            mount("orc", &self.directory, "tmpfs", flags, c"mode=755")
                .map_err(|error| failed(error.into()))?;
        }
        File::create(&path).map_err(failed)?;
        if let Err(error) = in_thread(|| make(&path, source)) {
            // Removes the file, so that it is not mistaken for a namespace later.
            let _ = std::fs::remove_file(&path);
            self.release_directory();
            return Err(error);
        }
        Ok(path)
    }

    /// Removes the namespace, if it exists; the kernel removes its interfaces when the last process has left.
    pub(crate) fn remove(&self, id: &str) -> Result<()> {
        let path = self.path(id);
        let failed = |source| {
            Error::system(
                format!("remove the network namespace {}", path.display()),
                source,
            )
        };
        match unmount(&path, UnmountFlags::DETACH) {
            Ok(()) | Err(rustix::io::Errno::INVAL | rustix::io::Errno::NOENT) => {}
            Err(error) => return Err(failed(error.into())),
        }
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(failed(error)),
            _ => self.release_directory(),
        }
        Ok(())
    }

    fn is_empty(&self) -> bool {
        std::fs::read_dir(&self.directory).is_ok_and(|mut entries| entries.next().is_none())
    }

    /// Unmounts the directory after its last namespace. It is not a mount if an earlier release has filled it.
    fn release_directory(&self) {
        if self.is_empty() {
            let _ = unmount(&self.directory, UnmountFlags::DETACH);
        }
    }

    /// Removes the empty files that an interrupted [`Namespaces::create`] or [`Namespaces::remove`] left.
    pub(crate) fn sweep(&self) -> Result<()> {
        let entries = std::fs::read_dir(&self.directory)
            .into_iter()
            .flatten()
            .flatten();
        for path in entries
            .map(|entry| entry.path())
            .filter(|path| !is_namespace(path))
        {
            std::fs::remove_file(&path).map_err(|source| {
                Error::system(
                    format!("remove the unfinished namespace {}", path.display()),
                    source,
                )
            })?;
        }
        self.release_directory();
        Ok(())
    }

    /// Returns the ids of all namespaces in the directory.
    pub(crate) fn list(&self) -> Vec<String> {
        let entries = std::fs::read_dir(&self.directory)
            .into_iter()
            .flatten()
            .flatten();
        let mut ids: Vec<_> = entries
            .filter(|entry| is_namespace(&entry.path()))
            .filter_map(|entry| entry.file_name().into_string().ok())
            .collect();
        ids.sort();
        ids
    }

    /// Opens the namespace, for example to move an interface into it.
    pub(crate) fn open(&self, id: &str) -> Result<File> {
        let path = self.path(id);
        File::open(&path).map_err(|source| {
            Error::system(
                format!("open the network namespace {}", path.display()),
                source,
            )
        })
    }

    /// Runs `work` inside the namespace, on a separate thread.
    pub(crate) fn within<T: Send>(
        &self,
        id: &str,
        work: impl FnOnce() -> Result<T> + Send,
    ) -> Result<T> {
        in_thread(|| self.enter(id).and_then(|()| work()))
    }

    /// Moves the calling thread into the namespace.
    pub(crate) fn enter(&self, id: &str) -> Result<()> {
        move_into_link_name_space(self.open(id)?.as_fd(), Some(LinkNameSpaceType::Network))
            .map_err(|source| Error::system(format!("enter the network namespace of {id}"), source))
    }
}

/// Moves the calling thread to a new namespace or that at `source`, and mounts it at `path`.
fn make(path: &Path, source: Option<&Path>) -> Result<()> {
    let failed = |action: &str, source: io::Error| {
        Error::system(
            format!("{action} for the network namespace {}", path.display()),
            source,
        )
    };
    if let Some(source) = source {
        let enter = |file: File| {
            Ok(move_into_link_name_space(
                file.as_fd(),
                Some(LinkNameSpaceType::Network),
            )?)
        };
        File::open(source)
            .and_then(enter)
            .map_err(|source| failed("enter another namespace", source))?;
    } else {
        // SAFETY: NEWNET changes only this thread's network namespace. The flag that makes `unshare` unsafe
        // (FILES, which parts the threads' tables of descriptors) is not among the flags.
        unsafe { unshare_unsafe(UnshareFlags::NEWNET) }
            .map_err(|source| failed("unshare", source.into()))?;
    }
    for (name, value) in SYSCTLS {
        sysctl::write_if_known(name, value)?;
    }
    // `ping` without any capability. A user namespace has only some of the groups.
    let allow_ping = |groups| sysctl::write_if_known("net/ipv4/ping_group_range", groups);
    allow_ping("0 2147483647")
        .or_else(|_| allow_ping("0 65535"))
        .or_else(|_| allow_ping("0 0"))?;
    let mut requests = Requests::default();
    requests.up(LOOPBACK);
    Links::open()
        .map_err(|source| failed("open netlink", source))?
        .apply(requests)?;
    mount_bind("/proc/thread-self/ns/net", path).map_err(|source| failed("mount", source.into()))
}

/// Creates a socket for an address in the network namespace of a process.
///
/// # Errors
/// Fails if the process has exited.
pub fn socket_beside(pid: u32, address: IpAddr) -> Result<TcpSocket> {
    let create = || {
        let theirs = File::open(format!("/proc/{pid}/ns/net"))?;
        // Without root, the engine is in the host's network, but may not enter it.
        if rustix::fs::fstat(&theirs)?.st_ino
            != rustix::fs::stat("/proc/thread-self/ns/net")?.st_ino
        {
            move_into_link_name_space(theirs.as_fd(), Some(LinkNameSpaceType::Network))?;
        }
        match address {
            IpAddr::V4(_) => TcpSocket::new_v4(),
            IpAddr::V6(_) => TcpSocket::new_v6(),
        }
    };
    in_thread(|| create().map_err(|source| Error::system("create a socket in a container", source)))
}

/// Returns whether the calling thread's namespace belongs to the user namespace of a stack. Its files belong to that root.
pub(crate) fn has_other_root() -> bool {
    rustix::fs::stat("/proc/thread-self/net/dev").is_ok_and(|file| file.st_uid != 0)
}

/// Returns whether a namespace is mounted at the path. An interrupted `create` leaves an empty file.
fn is_namespace(path: &Path) -> bool {
    /// `NSFS_MAGIC`.
    const NSFS: u64 = 0x6e73_6673;
    rustix::fs::statfs(path).is_ok_and(|statfs| statfs.f_type as u64 == NSFS)
}

/// Runs `work` on a separate thread and waits for it.
fn in_thread<T: Send>(work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    std::thread::scope(|scope| {
        std::thread::Builder::new()
            .name("orc-netns".into())
            .spawn_scoped(scope, work)
            .map_err(|source| Error::system("start a thread", source))?
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Moves the calling thread, and the threads it starts, to new network and mount namespaces for a test.
#[cfg(test)]
pub(crate) fn isolate_this_thread() -> io::Result<()> {
    use rustix::mount::{MountPropagationFlags, mount_change};
    // SAFETY: as above; NEWNS concerns mounts, and only this thread's.
    unsafe { unshare_unsafe(UnshareFlags::NEWNET | UnshareFlags::NEWNS) }?;
    mount_change(
        "/",
        MountPropagationFlags::REC | MountPropagationFlags::PRIVATE,
    )?;
    Ok(())
}
