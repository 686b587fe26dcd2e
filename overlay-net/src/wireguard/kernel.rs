//! Configures the kernel's WireGuard over generic netlink (`include/uapi/linux/{genetlink,wireguard}.h`).

use std::io;
use std::net::SocketAddr;

use super::{Peer, PublicKey, Step};
use crate::netlink::{ACK, Family, Message, REQUEST, Socket, attrs};

/// `GENL_ID_CTRL`, and its command `CTRL_CMD_GETFAMILY` in version 1.
const CONTROLLER: (u16, [u8; 4]) = (0x10, [3, 1, 0, 0]);
const FAMILY_ID: u16 = 1;
const FAMILY_NAME: u16 = 2;
/// `WG_CMD_SET_DEVICE` in version 1.
const SET_DEVICE: [u8; 4] = [1, 1, 0, 0];

const DEVICE_INDEX: u16 = 1;
const DEVICE_KEY: u16 = 3;
const DEVICE_FLAGS: u16 = 5;
const DEVICE_PORT: u16 = 6;
const DEVICE_PEERS: u16 = 8;
const PEER_KEY: u16 = 1;
const PEER_FLAGS: u16 = 3;
const PEER_ENDPOINT: u16 = 4;
const PEER_ADDRESSES: u16 = 9;
/// `WGDEVICE_F_REPLACE_PEERS`, and `WGPEER_F_REMOVE_ME`.
const REMOVE: u32 = 1;

pub(super) fn apply(index: u32, steps: &[Step]) -> io::Result<()> {
    let (mut socket, mut family) = (Socket::open(Family::Generic, 0)?, None);
    let mut query = Message::new(CONTROLLER.0, REQUEST | ACK, &CONTROLLER.1);
    query.attr_str(FAMILY_NAME, "wireguard");
    socket.dump(query, |_, payload| {
        let id = payload
            .get(4..)
            .and_then(|answer| attrs(answer).get(FAMILY_ID)?.first_chunk());
        family = id.copied().map(u16::from_ne_bytes);
    })?;
    let family = family.ok_or(io::ErrorKind::Unsupported)?;
    let request = |step: &Step| {
        let mut message = Message::new(family, REQUEST | ACK, &SET_DEVICE);
        message.attr_u32(DEVICE_INDEX, index);
        match step {
            Step::Start(key, port) => message
                .attr(DEVICE_KEY, &key.0)
                .attr(DEVICE_PORT, &port.to_ne_bytes()),
            Step::RemoveAll => message.attr_u32(DEVICE_FLAGS, REMOVE),
            Step::Remove(key) => {
                with_peer(&mut message, key, |m| _ = m.attr_u32(PEER_FLAGS, REMOVE))
            }
            Step::Add(key, peer) => with_peer(&mut message, key, |m| describe(m, peer)),
        };
        message
    };
    socket
        .request(steps.iter().map(request).collect(), None)
        .map_err(|(_, error)| error)
}

fn with_peer<'a>(
    message: &'a mut Message,
    key: &PublicKey,
    more: impl FnOnce(&mut Message),
) -> &'a mut Message {
    message.nest(DEVICE_PEERS, |m| {
        _ = m.nest(0, |m| more(m.attr(PEER_KEY, &key.0)))
    })
}

fn describe(message: &mut Message, peer: &Peer) {
    let (v4, v6) = (
        (libc::AF_INET as u16).to_ne_bytes(),
        (libc::AF_INET6 as u16).to_ne_bytes(),
    );
    let port = peer.endpoint.port().to_be_bytes();
    // `struct sockaddr_in`, or `struct sockaddr_in6`.
    let endpoint = match peer.endpoint {
        SocketAddr::V4(to) => [&v4[..], &port, &to.ip().octets(), &[0; 8]].concat(),
        SocketAddr::V6(to) => [&v6[..], &port, &[0; 4], &to.ip().octets(), &[0; 4]].concat(),
    };
    // `WGALLOWEDIP_A_FAMILY`, `_IPADDR` and `_CIDR_MASK`.
    let address = |m: &mut Message| {
        _ = m
            .attr(1, &v4)
            .attr(2, &peer.address.octets())
            .attr(3, &[32])
    };
    message
        .attr(PEER_ENDPOINT, &endpoint)
        .nest(PEER_ADDRESSES, |m| _ = m.nest(0, address));
}
