//! Creates the relay's two namespaces, and opens sockets in the outer one.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::Path;
use std::sync::mpsc;

use ipnet::IpNet;
use rustix::net::{AddressFamily, SocketFlags, SocketType, ipproto, sockopt};

use super::{INNER, OUTER};
use crate::apply::everywhere;
use crate::link::requests::Requests;
use crate::link::{Links, Peer, sysctl};
use crate::{Error, Result, nft};

const CABLE: &str = "uplink";
const CABLE_MTU: u32 = 65_520;
/// The port in the outer namespace that gets all connections of containers.
pub(super) const INTERCEPTED: u16 = 1;

/// The ends of the cable, for IPv4 and IPv6. RFC 7335 reserves the first pair for translators inside a host.
const OUTER_END: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(192, 0, 0, 1)),
    IpAddr::V6(Ipv6Addr::new(0xfd6f, 0x7263, 0x6361, 0, 0, 0, 0, 1)),
];
const INNER_END: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(192, 0, 0, 2)),
    IpAddr::V6(Ipv6Addr::new(0xfd6f, 0x7263, 0x6361, 0, 0, 0, 0, 2)),
];

/// An address that is only looked up in the host's routes (RFC 5737).
const FAR_AWAY: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(203, 0, 113, 1)), 9);
/// Stands for a host without a network. Programs that listen only on 127.0.0.1 do not answer there.
const LONE_HOST: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 254));

/// Creates the namespaces, unless an earlier relay has.
pub(super) fn lay(run_dir: &Path) -> Result<()> {
    let namespaces = super::namespaces(run_dir);
    if namespaces.list().len() == 2 {
        return Ok(());
    }
    namespaces.create(INNER, None)?;
    namespaces.create(OUTER, None)?;
    let inner = namespaces.open(INNER)?;
    let families = ..1 + usize::from(sysctl::has_ipv6());
    let connect = |links: &mut Links, own: &[IpAddr], other: &[IpAddr]| {
        let (index, mut requests) = (links.get(CABLE)?.index, Requests::default());
        requests.up(index);
        for (own, other) in own.iter().zip(other) {
            requests.address(index, IpNet::from(*own), false);
            requests.route(IpNet::from(*other), None, index, None);
            match OUTER_END.contains(own) {
                true => requests.local_route(everywhere(*own)),
                false => requests.route(everywhere(*own), Some(*other), index, None),
            }
        }
        links.apply(requests)?;
        links.wait_for_carrier(CABLE)
    };
    let links = || Links::open().map_err(|source| Error::system("open route netlink", source));
    let mut outer = namespaces.within(OUTER, || {
        // Otherwise every address in the world would answer.
        sysctl::write("net/ipv4/icmp_echo_ignore_all", "1")?;
        sysctl::write_if_known("net/ipv6/icmp/echo_ignore_all", "1")?;
        nft::relay::intercept(INTERCEPTED)?;
        links()
    })?;
    let peer = Peer {
        name: CABLE,
        mac: [2, 0, 192, 0, 0, 2],
        netns: inner.as_fd(),
    };
    outer.add_port(CABLE, None, Some(CABLE_MTU), &peer)?;
    connect(&mut outer, &OUTER_END[families], &INNER_END[families])?;
    namespaces.within(INNER, || {
        nft::relay::stand_in_for_host(CABLE, &OUTER_END[families])?;
        connect(&mut links()?, &INNER_END[families], &OUTER_END[families])
    })?;
    outer.wait_for_carrier(CABLE)
}

/// Returns the addresses at which containers reach the host. The calling thread must be in the host's network.
pub(crate) fn host_addresses() -> Result<Vec<IpAddr>> {
    let mut links = Links::open().map_err(|source| Error::system("open route netlink", source))?;
    let own = links.addresses()?.into_iter().map(|(_, address)| address);
    Ok(own.chain(OUTER_END).collect())
}

/// The two ends of a connection that the relay opens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Route {
    pub(super) from: Option<IpAddr>,
    pub(super) to: SocketAddr,
}

impl Route {
    /// Leads a client to a port of the inner namespace. It keeps its address if containers can answer that.
    pub(super) fn inward(client: IpAddr, port: u16, has_ipv6: bool) -> Self {
        let is_v6 = client.is_ipv6() && has_ipv6;
        let is_routable = match client {
            IpAddr::V4(ip) => !ip.is_loopback() && !ip.is_link_local(),
            IpAddr::V6(ip) => is_v6 && !ip.is_loopback() && !ip.is_unicast_link_local(),
        };
        Self {
            from: is_routable.then_some(client),
            to: (INNER_END[usize::from(is_v6)], port).into(),
        }
    }

    /// Leads a container to its destination. The host's loopback addresses are out of its reach.
    pub(super) fn outward(to: SocketAddr) -> io::Result<Self> {
        let ip = to.ip().to_canonical();
        if ip.is_loopback() || ip.is_unspecified() || ip.is_multicast() {
            return Err(io::ErrorKind::HostUnreachable.into());
        }
        if !OUTER_END.contains(&ip) {
            return Ok(Self { from: None, to });
        }
        // Connecting a UDP socket chooses an address, and sends nothing.
        let lookup = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
        let host = lookup.connect(FAR_AWAY).and_then(|()| lookup.local_addr());
        let host = host.map_or(LONE_HOST, |address| address.ip());
        Ok(Self {
            from: Some(host),
            to: (host, to.port()).into(),
        })
    }

    /// Binds a socket to the source.
    pub(super) fn bind(self, socket: OwnedFd) -> io::Result<OwnedFd> {
        if let Some(from) = self.from {
            rustix::net::bind(&socket, &SocketAddr::new(from, 0))?;
        }
        Ok(socket)
    }
}

/// Opens a socket in the namespace of the calling thread. A raw one is for TCP.
pub(super) fn socket(like: IpAddr, kind: SocketType) -> io::Result<OwnedFd> {
    let family = if like.is_ipv4() {
        AddressFamily::INET
    } else {
        AddressFamily::INET6
    };
    let is_raw = kind == SocketType::RAW;
    let socket = rustix::net::socket_with(
        family,
        kind,
        SocketFlags::CLOEXEC | SocketFlags::NONBLOCK,
        is_raw.then_some(ipproto::TCP),
    )?;
    if like.is_ipv6() && !is_raw {
        sockopt::set_ipv6_v6only(&socket, true)?;
    }
    Ok(socket)
}

type Order = (IpAddr, SocketType, mpsc::SyncSender<io::Result<OwnedFd>>);

/// A thread in the outer namespace. The relay's own thread could not come back from there.
#[derive(Clone)]
pub(super) struct Outer(mpsc::Sender<Order>);

impl Outer {
    pub(super) fn start(run_dir: &Path) -> Self {
        let (orders, queue) = mpsc::channel::<Order>();
        let namespaces = super::namespaces(run_dir);
        std::thread::spawn(move || {
            namespaces.enter(OUTER).map(|()| {
                for (like, kind, answer) in queue {
                    let _ = answer.send(cable_socket(like, kind));
                }
            })
        });
        Self(orders)
    }

    /// Opens a socket that can use any address as its own.
    pub(super) fn socket(&self, like: IpAddr, kind: SocketType) -> io::Result<OwnedFd> {
        let (answer, answered) = mpsc::sync_channel(1);
        let _ = self.0.send((like, kind, answer));
        answered.recv().map_err(io::Error::other)?
    }
}

fn cable_socket(like: IpAddr, kind: SocketType) -> io::Result<OwnedFd> {
    let socket = socket(like, kind)?;
    if kind == SocketType::STREAM {
        // The cable has no congestion. The host's default may be BBR, whose timers cost a third of the speed.
        let _ = sockopt::set_tcp_congestion(&socket, "reno");
    }
    transparent(socket, like)
}

#[allow(unsafe_code)]
fn transparent(socket: OwnedFd, like: IpAddr) -> io::Result<OwnedFd> {
    let (level, name) = match like {
        IpAddr::V4(_) => (libc::SOL_IP, libc::IP_TRANSPARENT),
        IpAddr::V6(_) => (libc::SOL_IPV6, libc::IPV6_TRANSPARENT),
    };
    let on: libc::c_int = 1;
    // SAFETY: the kernel reads the four bytes of `on`. Neither rustix nor nix has the option for IPv6.
    match unsafe { libc::setsockopt(socket.as_raw_fd(), level, name, (&raw const on).cast(), 4) } {
        0 => Ok(socket),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Lets a BPF program decide which packets a socket gets.
#[allow(unsafe_code)]
pub(super) fn attach_filter(socket: &OwnedFd, steps: &[libc::sock_filter]) -> io::Result<()> {
    let program = libc::sock_fprog {
        len: steps.len() as u16,
        filter: steps.as_ptr().cast_mut(),
    };
    let (value, size) = ((&raw const program).cast(), size_of_val(&program) as u32);
    let (level, name) = (libc::SOL_SOCKET, libc::SO_ATTACH_FILTER);
    // SAFETY: the kernel copies `program` and its steps, and writes to neither. Neither rustix nor nix has the option.
    match unsafe { libc::setsockopt(socket.as_raw_fd(), level, name, value, size) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// The direction of the connections that a listener accepts.
#[derive(Clone)]
pub(super) enum Way {
    /// To a port of the inner namespace. The flag says whether its containers have IPv6.
    In(u16, std::sync::Arc<std::sync::atomic::AtomicBool>),
    Out,
}

impl Way {
    /// Returns a bound socket for the other half of a connection, and where to connect it.
    pub(super) fn open(
        &self,
        outer: &Outer,
        kind: SocketType,
        client: SocketAddr,
        to: SocketAddr,
    ) -> io::Result<(OwnedFd, SocketAddr)> {
        let (route, socket) = match self {
            Way::In(port, has_ipv6) => {
                let route = Route::inward(
                    client.ip(),
                    *port,
                    has_ipv6.load(std::sync::atomic::Ordering::Relaxed),
                );
                (route, outer.socket(route.to.ip(), kind)?)
            }
            Way::Out => {
                let route = Route::outward(to)?;
                (route, socket(route.to.ip(), kind)?)
            }
        };
        Ok((route.bind(socket)?, route.to))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_keep_addresses_that_containers_can_answer() {
        for (client, has_ipv6, keeps, to) in [
            ("198.51.100.2", false, true, "192.0.0.2:7"),
            ("198.51.100.2", true, true, "192.0.0.2:7"),
            ("127.0.0.1", false, false, "192.0.0.2:7"),
            ("2001:db8::2", false, false, "192.0.0.2:7"),
            ("2001:db8::2", true, true, "[fd6f:7263:6361::2]:7"),
            ("fe80::2", true, false, "[fd6f:7263:6361::2]:7"),
        ] {
            let route = Route::inward(client.parse().unwrap(), 7, has_ipv6);
            assert_eq!(
                (route.from.is_some(), route.to),
                (keeps, to.parse().unwrap()),
                "{client}"
            );
        }
    }

    #[test]
    fn no_spelling_of_the_loopback_address_leads_out() {
        for to in [
            "127.0.0.1:80",
            "127.9.9.9:80",
            "0.0.0.0:80",
            "[::1]:80",
            "[::]:80",
            "[::ffff:127.0.0.1]:80",
        ] {
            assert!(Route::outward(to.parse().unwrap()).is_err(), "{to}");
        }
    }
}
