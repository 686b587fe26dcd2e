//! Finds out which packets reach another node.
//!
//! A probe is the first packet of a TCP connection, filled to a size. The other node's packet filter answers it with a reset.
//! Unlike ICMP, that has no rate limit, and hosts do not turn it off.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, ipproto};
use tokio::io::Interest;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::host::Host;
use crate::limits::PATH_ATTEMPTS_MS;
use crate::link::watch::register;
use crate::wireguard::inner_address;
use crate::worker::Worker;

/// Bytes of the headers of IP and of TCP.
const HEADER: u16 = 20;
const SMALLEST: u16 = 2 * HEADER;
/// Any port: a node accepts no connections at these addresses.
const PORT: u16 = 9;
/// The attempts from this one on try the sizes between the smallest and the largest, too.
const FIRST_SEARCH: usize = 6;

/// A way to another node that fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PathProblem {
    /// The UDP port that the way uses.
    pub port: u16,
    /// The size of the packets that should arrive.
    pub mtu: u16,
    /// The largest size that does; 0 if none does.
    pub largest: u16,
}

#[derive(Debug, Clone, Copy)]
struct Path {
    from: Ipv4Addr,
    to: Ipv4Addr,
    port: u16,
    mtu: u16,
}

impl Host {
    /// Returns the way to a node's own address, and the encrypted one if that is another and leads to a task.
    fn paths(&self, node: Ipv4Addr) -> Vec<Path> {
        let Some(tunnels) = &self.overlay.tunnels else {
            return Vec::new();
        };
        let mtu = |name| {
            self.observed
                .links
                .get(&name)
                .map_or(SMALLEST, |link| u16::try_from(link.mtu).unwrap_or(u16::MAX))
        };
        let (device, inner) = (tunnels.device, inner_address(node));
        let port = tunnels
            .wireguard
            .as_ref()
            .filter(|_| device.encrypts_all)
            .map_or(device.port, |own| own.port);
        let first = Path {
            from: device.address,
            to: node,
            port,
            mtu: mtu(self.names.overlay()),
        };
        let mut routes = tunnels.routes.iter();
        let has_task = routes
            .any(|(to, tunnel)| !to.example().is_unspecified() && tunnel.to == IpAddr::V4(inner));
        let second = tunnels
            .wireguard
            .iter()
            .filter(|_| has_task && !device.encrypts_all);
        let second = second.map(|own| Path {
            from: own.address,
            to: inner,
            port: own.port,
            mtu: mtu(self.names.wireguard()),
        });
        [first].into_iter().chain(second).collect()
    }

    /// Sends an empty packet through WireGuard, which begins a handshake if the session is dead. The other node cannot do
    /// that after its clock was set back: this one takes its handshakes for replays.
    fn greet(&self, node: Ipv4Addr) {
        let own = self
            .overlay
            .tunnels
            .iter()
            .flat_map(|tunnels| &tunnels.wireguard);
        for socket in own.flat_map(|own| std::net::UdpSocket::bind((own.address, 0))) {
            // The next check sends another one.
            let _ = socket.send_to(&[], (inner_address(node), PORT));
        }
    }
}

/// Returns the first way to a node that fails. `port` is the one for packets in the clear.
pub(crate) async fn check(worker: &Worker, node: Ipv4Addr, port: u16) -> Option<PathProblem> {
    let (mut problem, mut passed) = (
        PathProblem {
            port,
            mtu: SMALLEST,
            largest: 0,
        },
        0,
    );
    for (attempt, time) in PATH_ATTEMPTS_MS.into_iter().enumerate() {
        let end = Instant::now() + Duration::from_millis(time);
        let look = move |host: &mut Host| {
            if attempt == 0 {
                host.greet(node);
            }
            Ok(host.paths(node))
        };
        let paths = worker.run(look).await.ok()?;
        while let Some(path) = paths.get(passed) {
            let between = (SMALLEST..path.mtu)
                .step_by(8)
                .filter(|_| attempt >= FIRST_SEARCH);
            let sizes = between.chain([path.mtu]);
            let mut largest = 0;
            // An error of the socket means that no packet arrives.
            let _ = timeout_at(end, exchange(*path, sizes, &mut largest)).await;
            if largest < path.mtu {
                problem = PathProblem {
                    port: path.port,
                    mtu: path.mtu,
                    largest,
                };
                break;
            }
            passed += 1;
        }
        if passed > 0 && passed >= paths.len() {
            return None;
        }
        sleep_until(end).await;
    }
    Some(problem)
}

/// Sends probes, and notes the largest that is answered. Returns when that has the full size.
async fn exchange(
    path: Path,
    sizes: impl Iterator<Item = u16>,
    largest: &mut u16,
) -> io::Result<()> {
    let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
    let socket = rustix::net::socket_with(
        AddressFamily::INET,
        SocketType::RAW,
        flags,
        Some(ipproto::TCP),
    )?;
    rustix::net::bind(&socket, &SocketAddrV4::new(path.from, 0))?;
    rustix::net::connect(&socket, &SocketAddrV4::new(path.to, 0))?;
    let socket = register(socket)?;
    let mut note = |socket: &_| {
        let mut packet = [0; SMALLEST as usize];
        rustix::net::recv(socket, &mut packet, RecvFlags::empty())?;
        if packet[20..22] == PORT.to_be_bytes() {
            *largest = u16::from_be_bytes([packet[22], packet[23]]).max(*largest);
        }
        Ok(*largest >= path.mtu)
    };
    for size in sizes {
        let probe = probe(path, size);
        let send = |socket: &_| Ok(rustix::net::send(socket, &probe, SendFlags::empty())?);
        socket.async_io(Interest::WRITABLE, send).await?;
        // Answers must not overflow the socket meanwhile.
        if note(socket.get_ref()).unwrap_or(false) {
            return Ok(());
        }
    }
    while !socket.async_io(Interest::READABLE, &mut note).await? {}
    Ok(())
}

/// Returns a TCP segment for a packet of this size. Its source port is the size, which the answer then names.
fn probe(path: Path, size: u16) -> Vec<u8> {
    const SYN: u16 = 5 << 12 | 2;
    let halves = |address: Ipv4Addr| (address.to_bits() >> 16) + (address.to_bits() & 0xffff);
    let words = [size, PORT, SYN, size - HEADER, 6].map(u32::from);
    let sum = halves(path.from) + halves(path.to) + words.iter().sum::<u32>();
    let checksum = !(((sum - 1) % 0xffff + 1) as u16);
    let header = [size, PORT, 0, 0, 0, 0, SYN, 0, checksum, 0];
    let mut segment = Vec::from_iter(header.into_iter().flat_map(u16::to_be_bytes));
    segment.resize(usize::from(size - HEADER), 0);
    segment
}
