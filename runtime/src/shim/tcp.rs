//! Resets TCP connections that belong to the kernel or to other processes, through sock_diag(7).

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;

use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink};

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const SOCK_DESTROY: u16 = 21;
/// Bytes of `struct nlmsghdr`.
const HEADER: usize = 16;
/// `struct inet_diag_sockid`: both ports, both addresses, the interface and a cookie.
type SocketId = [u8; 48];

/// Resets all connections to a server, which discards their unsent data.
pub(super) fn reset_connections_to(server: SocketAddr) -> io::Result<()> {
    let socket = rustix::net::socket_with(
        AddressFamily::NETLINK,
        SocketType::DGRAM,
        SocketFlags::CLOEXEC,
        Some(netlink::SOCK_DIAG),
    )?;
    let (family, address) = match server.ip() {
        IpAddr::V4(ip) => (libc::AF_INET, ip.octets().to_vec()),
        IpAddr::V6(ip) => (libc::AF_INET6, ip.octets().to_vec()),
    };
    let all = request(
        &socket,
        SOCK_DIAG_BY_FAMILY,
        libc::NLM_F_DUMP,
        family,
        &[0; 48],
    )?;
    for id in all {
        if id[2..4] == server.port().to_be_bytes() && id[20..].starts_with(&address) {
            match request(&socket, SOCK_DESTROY, libc::NLM_F_ACK, family, &id) {
                // The connection has ended meanwhile.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                result => drop(result?),
            }
        }
    }
    Ok(())
}

/// Sends a `struct inet_diag_req_v2`, and returns the sockets in the answer.
fn request(
    socket: &OwnedFd,
    kind: u16,
    flags: i32,
    family: i32,
    id: &SocketId,
) -> io::Result<Vec<SocketId>> {
    /// All states but `TCP_TIME_WAIT` and `TCP_LISTEN`, which hold no data.
    const STATES: u32 = !(1 << 6 | 1 << 10);
    let body = [
        &[family as u8, libc::IPPROTO_TCP as u8, 0, 0][..],
        &STATES.to_ne_bytes(),
        id,
    ]
    .concat();
    let message = [
        &((HEADER + body.len()) as u32).to_ne_bytes()[..],
        &kind.to_ne_bytes(),
        &((libc::NLM_F_REQUEST | flags) as u16).to_ne_bytes(),
        &[0; 8],
        &body,
    ];
    rustix::net::send(socket, &message.concat(), SendFlags::empty())?;

    let mut found = Vec::new();
    let mut buffer = vec![0; 32 << 10];
    loop {
        let (length, _) = rustix::net::recv(socket, &mut buffer[..], RecvFlags::empty())?;
        let mut rest = &buffer[..length];
        while let Some([l0, l1, l2, l3, k0, k1, .., e0, e1, e2, e3]) =
            rest.first_chunk::<{ HEADER + 4 }>().copied()
        {
            if let libc::NLMSG_DONE | libc::NLMSG_ERROR = i32::from(u16::from_ne_bytes([k0, k1])) {
                return match i32::from_ne_bytes([e0, e1, e2, e3]) {
                    0 => Ok(found),
                    error => Err(io::Error::from_raw_os_error(-error)),
                };
            }
            // In `struct inet_diag_msg`, the id follows four single bytes.
            found.extend(rest[HEADER + 4..].first_chunk());
            let length = u32::from_ne_bytes([l0, l1, l2, l3]) as usize;
            rest = rest.get(length.max(HEADER)..).unwrap_or_default();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn only_the_connections_to_the_server_are_reset() {
        skip::unless_privileged();
        let servers = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let addresses = servers
            .each_ref()
            .map(|server| server.local_addr().unwrap());
        let [mut reset, mut other] = addresses.map(|address| TcpStream::connect(address).unwrap());
        match reset_connections_to(addresses[0]) {
            Err(error) if error.kind() == io::ErrorKind::Unsupported => {
                skip::kernel_lacks("CONFIG_INET_DIAG_DESTROY")
            }
            result => result.unwrap(),
        }
        let error = reset.read(&mut [0]).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionAborted);
        other.write_all(b"still open").unwrap();
    }
}
