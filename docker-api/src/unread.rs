//! Waits until a client has read everything that was sent to it.

use std::os::fd::BorrowedFd;
use std::time::{Duration, Instant};

use crate::limits::UNREAD_POLL;

/// Returns when the peer of a Unix socket has read all data or has disconnected, but after `limit` at the latest.
pub(crate) async fn wait_until_read(socket: BorrowedFd<'_>, limit: Duration) {
    let deadline = Instant::now() + limit;
    // The socket is writable all the time, so readiness does not show that its queue has become empty.
    while host_ops::socket::has_queued_output(socket) && Instant::now() < deadline {
        tokio::time::sleep(UNREAD_POLL).await;
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::os::fd::AsFd;
    use std::os::unix::net::UnixStream;

    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn only_unread_data_causes_a_wait_and_the_wait_is_bounded() {
        let (mut server, mut client) = UnixStream::pair().unwrap();
        let waits = |server: &UnixStream| {
            let wait = wait_until_read(server.as_fd(), Duration::from_secs(60));
            wait.now_or_never().is_none()
        };
        server.write_all(b"ab").unwrap();
        wait_until_read(server.as_fd(), Duration::from_millis(10)).await;
        for _ in 0..2 {
            assert!(waits(&server));
            client.read_exact(&mut [0]).unwrap();
        }
        assert!(!waits(&server));
    }
}
