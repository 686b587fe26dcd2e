//! Asks the kernel about the other end of a socket.

use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::time::Duration;

use rustix::process::{Pid, Uid};

/// The process that has connected to a socket, or that listens on it.
#[derive(Clone, Copy, Debug)]
pub struct Peer {
    /// `None` if the process is outside of the caller's PID namespace.
    pub pid: Option<Pid>,
    pub uid: Uid,
}

/// Returns how long the host at the other end of a TCP socket has been silent, if it owes an answer. A host whose program
/// has stopped reading still answers the kernel's probes.
#[allow(unsafe_code)]
pub fn unanswered_for(socket: impl AsFd) -> Option<Duration> {
    let mut info = std::mem::MaybeUninit::<libc::tcp_info>::zeroed();
    let (fd, value) = (socket.as_fd().as_raw_fd(), info.as_mut_ptr().cast());
    let mut length = size_of::<libc::tcp_info>() as libc::socklen_t;
    // SAFETY: the kernel writes at most `length` bytes, and all bytes are valid for these integers. A failure leaves zeros.
    let info = unsafe {
        libc::getsockopt(fd, libc::SOL_TCP, libc::TCP_INFO, value, &raw mut length);
        info.assume_init()
    };
    // The answer to the latest probe may still be on its way.
    let owes_answer = info.tcpi_retransmits > 0 || info.tcpi_probes > 1;
    owes_answer.then(|| Duration::from_millis(info.tcpi_last_ack_recv.into()))
}

/// Returns the peer of a connected socket. The kernel reports the PID 0 for a hidden process, which the result of rustix's
/// `socket_peercred` cannot hold.
///
/// # Errors
/// The descriptor is not a socket.
#[allow(unsafe_code)]
pub fn of(socket: impl AsFd) -> io::Result<Peer> {
    let mut peer = libc::ucred {
        pid: 0,
        uid: 0,
        gid: 0,
    };
    let (fd, value) = (socket.as_fd().as_raw_fd(), (&raw mut peer).cast());
    let mut length = size_of::<libc::ucred>() as libc::socklen_t;
    // SAFETY: the kernel writes at most `length` bytes, and all bytes are valid for these integers.
    match unsafe {
        libc::getsockopt(
            fd,
            libc::SOL_SOCKET,
            libc::SO_PEERCRED,
            value,
            &raw mut length,
        )
    } {
        0 => Ok(Peer {
            pid: Pid::from_raw(peer.pid),
            uid: Uid::from_raw_unchecked(peer.uid),
        }),
        _ => Err(io::Error::last_os_error()),
    }
}
