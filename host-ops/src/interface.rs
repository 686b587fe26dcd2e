//! The network interfaces of this host.

/// Returns whether the calling thread's network namespace has an interface. `/sys` may show those of another one.
#[must_use]
pub fn exists(name: &str) -> bool {
    let socket = std::os::unix::net::UnixDatagram::unbound();
    socket.is_ok_and(|socket| rustix::net::netdevice::name_to_index(socket, name).is_ok())
}
