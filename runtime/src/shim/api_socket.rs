//! Holds the socket at which the engine answers a container. A bind mount keeps the inode, so a new engine could not
//! replace the socket. It gets the listener from here, and connections wait in its queue meanwhile.

use std::fs::{self, Permissions};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{UnixListener, UnixStream};

use crate::config::{ContainerConfig, Mount};
use crate::container_dirs::{self, ContainerDirs};
use crate::error::{Error, Result};
use crate::protocol::socket;

/// Creates the socket and adds its mounts, if the container needs it.
pub(super) fn listen(
    config: &mut ContainerConfig,
    directories: &ContainerDirs,
) -> Result<Option<UnixListener>> {
    if config.api_sockets.is_empty() {
        return Ok(None);
    }
    let path = directories.api_socket();
    container_dirs::remove_file(&path)?;
    let bind = || {
        let listener = UnixListener::bind(&path)?;
        // All users of the container may connect. On the host, the directory keeps others out.
        fs::set_permissions(&path, Permissions::from_mode(0o666))?;
        io::Result::Ok(listener)
    };
    let listener = bind().map_err(Error::file("cannot listen on", &path))?;
    let mounts = config
        .api_sockets
        .iter()
        .map(|socket| Mount::of_file(path.clone(), socket.target.clone()));
    config.mounts.extend(mounts);
    Ok(Some(listener))
}

/// Sends the listener through the first descriptor.
pub(super) fn send(listener: Option<&UnixListener>, fds: Vec<OwnedFd>) -> io::Result<()> {
    let (listener, to) = listener
        .zip(fds.into_iter().next())
        .ok_or(io::ErrorKind::NotFound)?;
    socket::send(&UnixStream::from(to), &[0], &[listener.as_fd()])
}
