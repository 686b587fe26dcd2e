//! Keeps the NFS writes of a container from reaching the server after its lease has ended.
//!
//! Killing the container is not enough while the server is out of reach. The kernel keeps its writes in the page cache, in
//! pending requests and in the TCP connection, and sends them when the network returns, over the replacement's data.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsRawFd, OwnedFd};
use std::time::Instant;

use host_ops::mounts::{self, MountInfo};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::{ForkResult, Pid, fork};
use rustix::fs::{Mode, OFlags};
use rustix::mount::UnmountFlags;

use super::tcp;
use crate::limits::{FENCE_BLIND_ABORTS, FENCE_CHECK, FENCE_LONGEST};

const NFS_PORT: u16 = 2049;

/// The NFS mounts that a container can write to.
#[derive(Default)]
pub(super) struct Fence {
    shares: Vec<Share>,
    /// Set once the lease is about to end.
    deadline: Option<Instant>,
}

struct Share {
    /// The top of the mount. It is opened early, because that blocks while the server is out of reach. It also keeps the
    /// mount busy, so that a forced unmount only aborts its requests.
    root: OwnedFd,
    server: Option<SocketAddr>,
}

impl Fence {
    /// Finds the mounts of the container with this main process.
    pub(super) fn around(pid: u32) -> io::Result<Self> {
        let inside = std::fs::read(format!("/proc/{pid}/mountinfo"))?;
        let inside = String::from_utf8_lossy(&inside);
        let writable = inside.lines().filter_map(mounts::parse).filter(|mount| {
            mount.fs_type.starts_with("nfs") && mount.mount_options.contains_key("rw")
        });
        let mut devices = BTreeSet::from_iter(writable.map(|mount| mount.majmin));
        let mut shares = Vec::new();
        for mount in mounts::list()? {
            if devices.contains(&mount.majmin)
                && let Ok(share) = Share::open(&mount)
            {
                devices.remove(&mount.majmin);
                shares.push(share);
            }
        }
        if !devices.is_empty() {
            tracing::error!("cannot open an NFS mount, so its late writes would not be discarded");
        }
        Ok(Self {
            shares,
            deadline: None,
        })
    }

    /// Sets the time after which no write may arrive.
    pub(super) fn end_at(&mut self, deadline: Instant) {
        self.deadline = Some(deadline);
    }

    /// Gives the buffered writes until the deadline to arrive, and then discards the rest. Does nothing without a deadline,
    /// or a second time.
    pub(super) fn close(&mut self) {
        let Some(deadline) = self.deadline.take() else {
            return;
        };
        let flushes = Vec::from_iter(self.shares.iter().map(Share::start_flush));
        for (share, flush) in self.shares.iter().zip(flushes) {
            let has_flushed = || flush.as_ref().is_ok_and(|flush| has_exited(*flush));
            while !has_flushed() && Instant::now() < deadline {
                std::thread::sleep(FENCE_CHECK);
            }
            // Even without buffered writes, the connection may hold a last request of the container.
            share.reset_connections();
            if has_flushed() {
                continue;
            }
            let end = Instant::now() + FENCE_LONGEST;
            // The kernel writes the pages in batches, and drops those whose request is aborted.
            while !has_flushed() && Instant::now() < end {
                share.abort_requests();
                std::thread::sleep(FENCE_CHECK);
            }
            share.reset_connections();
            if !has_flushed() {
                tracing::error!("cannot discard all buffered NFS writes, so some may arrive late");
            }
        }
    }
}

impl Share {
    fn open(mount: &MountInfo) -> io::Result<Self> {
        let open =
            |flags| rustix::fs::open(&mount.mount_point, flags | OFlags::CLOEXEC, Mode::empty());
        // The server may deny root any access.
        let root = open(OFlags::RDONLY | OFlags::NONBLOCK).or_else(|_| open(OFlags::PATH))?;
        let server = server_of(mount);
        Ok(Self { root, server })
    }

    /// Starts a process that exits when the server has all buffered writes.
    #[allow(unsafe_code)]
    fn start_flush(&self) -> nix::Result<Pid> {
        // SAFETY: the shim has one thread, and the child only makes system calls.
        if let ForkResult::Parent { child } = unsafe { fork() }? {
            return Ok(child);
        }
        // Without access to the mount, an answer of the server has to suffice. Each abort ends one of these calls.
        if rustix::fs::syncfs(&self.root) == Err(rustix::io::Errno::BADF) {
            (0..FENCE_BLIND_ABORTS).any(|_| rustix::fs::fstatfs(&self.root).is_ok());
        }
        // SAFETY: this ends the child without running the exit handlers of the shim.
        unsafe { libc::_exit(0) }
    }

    /// Discards the unsent data. The kernel connects again, and repeats only the requests that are still pending.
    fn reset_connections(&self) {
        if let Some(server) = self.server
            && let Err(error) = tcp::reset_connections_to(server)
        {
            tracing::error!("cannot discard the unsent data for the NFS server {server}: {error}");
        }
    }

    fn abort_requests(&self) {
        let path = format!("/proc/self/fd/{}", self.root.as_raw_fd());
        match rustix::mount::unmount(path, UnmountFlags::FORCE) {
            Ok(()) | Err(rustix::io::Errno::BUSY) => {}
            Err(error) => tracing::error!("cannot abort the requests of an NFS mount: {error}"),
        }
    }
}

fn has_exited(child: Pid) -> bool {
    waitpid(child, Some(WaitPidFlag::WNOHANG)) != Ok(WaitStatus::StillAlive)
}

fn server_of(mount: &MountInfo) -> Option<SocketAddr> {
    let option = |name: &str| mount.super_options.get(name)?.as_deref();
    let address: IpAddr = option("addr")?.parse().ok()?;
    let port = option("port").and_then(|port| port.parse().ok());
    Some((address, port.filter(|port| *port != 0).unwrap_or(NFS_PORT)).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_server_is_read_from_the_mount_options() {
        for (options, expect) in [
            (
                "rw,vers=4.2,clientaddr=10.0.0.13,addr=10.0.0.11",
                Some("10.0.0.11:2049"),
            ),
            (
                "rw,vers=3,port=0,mountport=635,addr=10.0.0.11",
                Some("10.0.0.11:2049"),
            ),
            ("rw,port=2050,addr=fd00::11", Some("[fd00::11]:2050")),
            ("rw", None),
        ] {
            let line = format!("2 1 0:40 / /data rw - nfs4 :/srv {options}");
            let server = server_of(&mounts::parse(&line).unwrap());
            assert_eq!(server, expect.map(|server| server.parse().unwrap()));
        }
    }
}
