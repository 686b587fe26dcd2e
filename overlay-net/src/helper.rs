//! Reaches the processes that outlive an engine: the relay, and WireGuard.

use std::io::{self, ErrorKind};
use std::os::unix::net::UnixStream;
use std::path::Path;

/// Connects to a process, and lets `greeted` read its first words. Returns `None` if there is none, or if it exits meanwhile.
pub(crate) fn connect<T>(
    socket: &Path,
    greeted: fn(UnixStream) -> io::Result<T>,
) -> io::Result<Option<T>> {
    use ErrorKind::{ConnectionRefused, ConnectionReset, NotFound, UnexpectedEof};
    match UnixStream::connect(socket).and_then(greeted) {
        Err(error) => match error.kind() {
            NotFound | ConnectionRefused | ConnectionReset | UnexpectedEof => Ok(None),
            _ => Err(error),
        },
        Ok(connection) => Ok(Some(connection)),
    }
}
