//! Forwards UDP for the relay and the proxies. A flow is the traffic between one client's port and one destination.

use std::collections::HashMap;
use std::io::{self, IoSlice, IoSliceMut};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::Arc;

use nix::sys::socket::sockopt::{Ipv4OrigDstAddr, Ipv6OrigDstAddr};
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrIn, SockaddrIn6, SockaddrStorage,
    recvmsg, sendmsg, setsockopt,
};
use rustix::net::SendFlags;
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use crate::limits::{UDP_FLOWS, UDP_PACKET, UDP_SILENCE};

/// The client and the destination.
pub(crate) type Ends = (SocketAddr, SocketAddr);

/// The non-blocking sockets of a new flow.
pub(crate) struct FlowSockets {
    /// The socket to connect to `address`.
    pub(crate) server: OwnedFd,
    pub(crate) address: SocketAddr,
    /// The socket for answers to the client, unless that is the listener.
    pub(crate) near: Option<OwnedFd>,
}

struct Flow {
    server: Arc<UdpSocket>,
    address: SocketAddr,
    /// When the client last sent. Dropping it ends the flow.
    sent: watch::Sender<Instant>,
}

/// Makes a socket report the destination of each datagram.
pub(crate) fn report_destinations(socket: &OwnedFd, like: IpAddr) -> io::Result<()> {
    Ok(match like {
        IpAddr::V4(_) => setsockopt(socket, Ipv4OrigDstAddr, &true),
        IpAddr::V6(_) => setsockopt(socket, Ipv6OrigDstAddr, &true),
    }?)
}

/// Forwards the datagrams of a socket that [reports their destinations](report_destinations). A flow is opened again when
/// `is_current` rejects the address of its server.
pub(crate) async fn serve(
    listener: UdpSocket,
    open: impl Fn(Ends) -> io::Result<FlowSockets>,
    is_current: impl Fn(SocketAddr) -> bool,
) {
    let (listener, mut packet) = (Arc::new(listener), vec![0; UDP_PACKET]);
    let (mut flows, mut running) = (HashMap::<Ends, Flow>::new(), JoinSet::new());
    loop {
        let (length, ends) = tokio::select! {
            Some(Ok(ends)) = running.join_next() => {
                if flows.get(&ends).is_some_and(|flow| flow.sent.is_closed()) {
                    flows.remove(&ends);
                }
                continue;
            }
            received = listener.async_io(Interest::READABLE, || receive(&listener, &mut packet)) => match received {
                Ok(received) => received,
                Err(_) => continue,
            },
        };
        if flows
            .get(&ends)
            .is_none_or(|flow| flow.sent.is_closed() || !is_current(flow.address))
        {
            flows.remove(&ends);
            if flows.len() >= UDP_FLOWS
                && let Some((&oldest, _)) = flows.iter().min_by_key(|(_, flow)| *flow.sent.borrow())
            {
                flows.remove(&oldest);
            }
            let Ok(sockets) = open(ends) else {
                continue;
            };
            let address = sockets.address;
            let Ok((server, near)) = connect(sockets, &listener) else {
                continue;
            };
            let (sent, activity) = watch::channel(Instant::now());
            running.spawn(answer(server.clone(), near, ends, activity));
            flows.insert(
                ends,
                Flow {
                    server,
                    address,
                    sent,
                },
            );
        }
        if let Some(flow) = flows.get(&ends) {
            flow.sent.send_replace(Instant::now());
            // UDP allows the loss of datagrams.
            let _ = rustix::net::send(&flow.server, &packet[..length], SendFlags::empty());
        }
    }
}

/// Returns the socket to the server, and the one for answers to the client.
fn connect(
    sockets: FlowSockets,
    listener: &Arc<UdpSocket>,
) -> io::Result<(Arc<UdpSocket>, Arc<UdpSocket>)> {
    let register = |socket: OwnedFd| UdpSocket::from_std(socket.into()).map(Arc::new);
    rustix::net::connect(&sockets.server, &sockets.address)?;
    let near = match sockets.near {
        Some(near) => register(near)?,
        None => listener.clone(),
    };
    Ok((register(sockets.server)?, near))
}

/// Passes answers on until the flow is silent or dropped.
async fn answer(
    server: Arc<UdpSocket>,
    near: Arc<UdpSocket>,
    ends: Ends,
    mut activity: watch::Receiver<Instant>,
) -> Ends {
    let pass_on = || {
        let mut packet = [0; UDP_PACKET];
        // An error reports an earlier datagram that was refused.
        if let Ok(length) = server.try_recv(&mut packet) {
            let _ = send(&near, &packet[..length], ends);
        }
    };
    loop {
        tokio::select! {
            changed = activity.changed() => if changed.is_err() { return ends },
            ready = timeout(UDP_SILENCE, server.readable()) => match ready {
                Ok(Ok(())) => pass_on(),
                _ => return ends,
            },
        }
    }
}

pub(crate) fn receive(socket: &impl AsRawFd, packet: &mut [u8]) -> io::Result<(usize, Ends)> {
    let (mut parts, mut control) = (
        [IoSliceMut::new(packet)],
        nix::cmsg_space!(libc::sockaddr_in6),
    );
    let message = recvmsg::<SockaddrStorage>(
        socket.as_raw_fd(),
        &mut parts,
        Some(&mut control),
        MsgFlags::empty(),
    )?;
    let to = message.cmsgs()?.find_map(|control| match control {
        ControlMessageOwned::Ipv4OrigDstAddr(to) => Some(SockaddrIn::from(to).into()),
        ControlMessageOwned::Ipv6OrigDstAddr(to) => Some(SockaddrIn6::from(to).into()),
        _ => None,
    });
    let client = message.address.and_then(|from| {
        let v4 = from.as_sockaddr_in().map(|from| SocketAddr::from(*from));
        v4.or_else(|| Some((*from.as_sockaddr_in6()?).into()))
    });
    Ok((
        message.bytes,
        client.zip(to).ok_or(io::ErrorKind::InvalidData)?,
    ))
}

/// Sends from the address that the client used. A socket for all addresses of the host might choose another.
pub(crate) fn send(
    socket: &impl AsRawFd,
    packet: &[u8],
    (client, from): Ends,
) -> nix::Result<usize> {
    let (v4, v6);
    let source = match from.ip() {
        IpAddr::V4(ip) => {
            let address = libc::in_addr {
                s_addr: u32::from_ne_bytes(ip.octets()),
            };
            v4 = libc::in_pktinfo {
                ipi_ifindex: 0,
                ipi_spec_dst: address,
                ipi_addr: address,
            };
            ControlMessage::Ipv4PacketInfo(&v4)
        }
        IpAddr::V6(ip) => {
            v6 = libc::in6_pktinfo {
                ipi6_ifindex: 0,
                ipi6_addr: libc::in6_addr {
                    s6_addr: ip.octets(),
                },
            };
            ControlMessage::Ipv6PacketInfo(&v6)
        }
    };
    let client = SockaddrStorage::from(client);
    sendmsg(
        socket.as_raw_fd(),
        &[IoSlice::new(packet)],
        &[source],
        MsgFlags::empty(),
        Some(&client),
    )
}
