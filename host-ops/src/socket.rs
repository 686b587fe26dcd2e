//! Asks the kernel about the queue of a socket.

use std::os::fd::{AsFd, AsRawFd};

/// Returns whether a socket has output that its peer has not read (Unix sockets) or not acknowledged (TCP).
#[allow(unsafe_code)]
pub fn has_queued_output(socket: impl AsFd) -> bool {
    let mut bytes: libc::c_int = 0;
    // SAFETY: SIOCOUTQ, which has the number of TIOCOUTQ, writes one `int`.
    let result = unsafe { libc::ioctl(socket.as_fd().as_raw_fd(), libc::TIOCOUTQ, &raw mut bytes) };
    result == 0 && bytes > 0
}
