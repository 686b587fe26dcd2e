//! Lets `docker` stop its Compose plugin. It does not forward signals, but closes a socket.

use std::io;
use std::os::unix::net::UnixStream;

use client::project::variable;
use rustix::process::{Signal, getpid, kill_process};

/// Sends SIGTERM to this process when `docker` closes its socket. Older versions of `docker` have none.
pub(super) fn terminate_when_closed() {
    let name = variable("DOCKER_CLI_PLUGIN_SOCKET");
    let Some(mut socket) = name.and_then(|name| connect(&name).ok()) else {
        return;
    };
    std::thread::spawn(move || {
        // A reset connection means the same as a closed one.
        let _ = io::copy(&mut socket, &mut io::sink());
        let _ = kill_process(getpid(), Signal::TERM);
    });
}

fn connect(name: &str) -> io::Result<UnixStream> {
    #[cfg(target_os = "linux")]
    if let Some(name) = name.strip_prefix('@') {
        use std::os::linux::net::SocketAddrExt;
        return UnixStream::connect_addr(&std::os::unix::net::SocketAddr::from_abstract_name(
            name,
        )?);
    }
    UnixStream::connect(name)
}
