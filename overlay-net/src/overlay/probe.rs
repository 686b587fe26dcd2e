//! Finds out which packets reach another node.
//!
//! A probe is the first packet of a TCP connection, filled to a size. The other node's packet filter answers it with a reset.
//! Unlike ICMP, that has no rate limit, and hosts do not turn it off.
//!
//! A probe must fail exactly if container traffic does. So the other node answers before its firewall's rules for the host
//! itself apply, and forwards one kind of probe through the same chains as the packets for its containers.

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

/// The node that a check probes.
#[derive(Debug, Clone, Copy)]
pub struct ProbeTarget {
    /// Its address in the overlay.
    pub node: Ipv4Addr,
    /// The UDP port for packets in the clear.
    pub port: u16,
}

/// The reason why container traffic does not reach another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PathProblem {
    /// No packet arrives at this UDP port.
    Unreachable { port: u16 },
    /// Packets arrive at this UDP port only if they are `excess` bytes below the MTU.
    LosesLargePackets { port: u16, excess: u16 },
    /// Packets arrive, but the node does not forward them.
    NotForwarded,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Way {
    /// To the node's address in the overlay.
    Direct,
    /// The same, and on through the node's forward chains.
    Forwarded,
    /// Through WireGuard, if only some tasks of the node use it.
    Encrypted,
}

#[derive(Debug, Clone, Copy)]
struct Path {
    from: Ipv4Addr,
    to: Ipv4Addr,
    port: u16,
    mtu: u16,
}

/// Returns an address that is routed to a node, but does not belong to its host. It is next to [`inner_address`] in the
/// reserved range.
pub(super) fn forwarded_address(node: Ipv4Addr) -> Ipv4Addr {
    Ipv4Addr::from_bits(inner_address(node).to_bits() ^ 1 << 24)
}

impl Host {
    /// Returns a path to a node, or `None` if no traffic takes that way.
    fn path(&self, node: Ipv4Addr, way: Way) -> Option<Path> {
        let tunnels = self.overlay.tunnels.as_ref()?;
        let mtu = |name| {
            self.observed
                .links
                .get(&name)
                .map_or(SMALLEST, |link| u16::try_from(link.mtu).unwrap_or(u16::MAX))
        };
        let device = tunnels.device;
        let wireguard = tunnels.wireguard.as_ref();
        let direct = Path {
            from: device.address,
            to: node,
            port: wireguard
                .filter(|_| device.encrypts_all)
                .map_or(device.port, |config| config.port),
            mtu: mtu(self.names.overlay()),
        };
        match way {
            Way::Direct => Some(direct),
            Way::Forwarded => Some(Path {
                to: forwarded_address(node),
                mtu: SMALLEST,
                ..direct
            }),
            Way::Encrypted => {
                let config = wireguard.filter(|_| !device.encrypts_all)?;
                let inner = inner_address(node);
                let has_task = tunnels.routes.iter().any(|(to, tunnel)| {
                    !to.example().is_unspecified() && tunnel.to == IpAddr::V4(inner)
                });
                has_task.then(|| Path {
                    from: config.address,
                    to: inner,
                    port: config.port,
                    mtu: mtu(self.names.wireguard()),
                })
            }
        }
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

/// Checks all ways to a node, and returns the most basic problem.
pub(crate) async fn check(worker: &Worker, target: ProbeTarget) -> Option<PathProblem> {
    worker.post(move |host| {
        host.greet(target.node);
        Ok(())
    });
    let (direct, encrypted) = tokio::join!(
        check_way(worker, target, Way::Direct),
        check_way(worker, target, Way::Encrypted),
    );
    if let Some(problem) = direct.or(encrypted) {
        return Some(problem);
    }
    check_way(worker, target, Way::Forwarded).await?;
    // The whole node may have failed since the first probes.
    let problem = check_way(worker, target, Way::Direct).await;
    problem.or(Some(PathProblem::NotForwarded))
}

async fn check_way(worker: &Worker, target: ProbeTarget, way: Way) -> Option<PathProblem> {
    let mut problem = PathProblem::Unreachable { port: target.port };
    for (attempt, time) in PATH_ATTEMPTS_MS.into_iter().enumerate() {
        let end = Instant::now() + Duration::from_millis(time);
        let find = move |host: &mut Host| Ok(host.path(target.node, way));
        match worker.run(find).await.ok()? {
            Some(path @ Path { port, mtu, .. }) => {
                let between = (SMALLEST..mtu)
                    .step_by(8)
                    .filter(|_| attempt >= FIRST_SEARCH);
                let mut largest = 0;
                // The full size goes first. Otherwise, a slow node would seem to lose the sizes that it has not answered yet.
                let sizes = [mtu].into_iter().chain(between);
                let sent = timeout_at(end, exchange(path, sizes, &mut largest));
                // If this host's firewall forbids the probe, nothing is known about the traffic that it forwards. Any
                // other error of the socket means that no packet arrives.
                let is_forbidden = matches!(sent.await, Ok(Err(error)) if error.kind() == io::ErrorKind::PermissionDenied);
                if is_forbidden || largest >= mtu {
                    return None;
                }
                problem = match largest {
                    0 => PathProblem::Unreachable { port },
                    _ => PathProblem::LosesLargePackets {
                        port,
                        excess: mtu - largest,
                    },
                };
            }
            None if way == Way::Encrypted => return None,
            // The overlay is still being set up.
            None => {}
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
