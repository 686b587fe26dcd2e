//! Detects when other programs change the engine's interfaces, routes and rules. The kernel reports changes, so there
//! is no polling.

use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::time::Duration;

use rustix::net::sockopt;
use tokio::io::unix::AsyncFd;
use tokio::sync::watch;
use tokio::task::AbortHandle;

use crate::link::tunnel::is_tunnel_route;
use crate::link::{Link, parse_link};
use crate::netlink::{Family, Socket, messages};
use crate::nft::Names;
use crate::nft::foreign::{self, Damage};
use crate::nft::routing::is_bridge_of_an_engine;
use crate::plan::LEAVING;
use crate::worker::Worker;
use crate::{Error, Fault, Result};

/// A flush causes many messages. The repair waits this long, until they have arrived.
const REPAIR_DELAY: Duration = Duration::from_millis(20);
/// Large enough for a burst of changes while this process is not running.
const RECEIVE_BUFFER: usize = 4 * 1024 * 1024;

/// `NFNLGRP_NFTABLES` as a bit.
const NFTABLES_GROUP: u32 = 1 << 6;
/// `RTMGRP_IPV4_ROUTE`, `RTMGRP_IPV6_ROUTE`.
const ROUTE_GROUPS: u32 = 0x40 | 0x400;
/// `RTMGRP_IPV4_RULE`, and `RTNLGRP_IPV6_RULE` as a bit.
const RULE_GROUPS: u32 = 0x80 | 1 << 18;
/// `RTMGRP_LINK`, `RTMGRP_IPV4_IFADDR`, `RTMGRP_IPV6_IFADDR`.
const LINK_GROUPS: u32 = 0x1 | 0x10 | 0x100;
/// `RTNLGRP_IPV4_NETCONF` and `RTNLGRP_IPV6_NETCONF` as bits.
const SETTING_GROUPS: u32 = 1 << 23 | 1 << 24;
const NEW_LINK: u16 = 16;
const DEL_LINK: u16 = 17;
const NEW_ADDRESS: u16 = 20;
const DEL_ADDRESS: u16 = 21;
const DEL_ROUTE: u16 = 25;
const DEL_RULE: u16 = 33;
const NEW_SETTING: u16 = 80;
/// The sender of changes that no program has asked for.
const KERNEL: u32 = 0;

/// The ports of the sockets with which the engine itself changes the kernel's state. Their changes are ignored.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Own {
    pub(crate) filter: u32,
    pub(crate) links: u32,
}

/// The sockets that report changes.
#[derive(Debug)]
pub(crate) struct Sources {
    filter: Socket,
    links: Socket,
    names: Names,
    own: Own,
}

impl Sources {
    /// Opens the sockets in the calling thread's network namespace.
    pub(crate) fn open(names: &Names, own: Own) -> Result<Sources> {
        let failed = |source: io::Error| Error::system("watch the network for changes", source);
        Ok(Sources {
            filter: open(Family::Netfilter, NFTABLES_GROUP).map_err(failed)?,
            links: open(
                Family::Route,
                LINK_GROUPS | ROUTE_GROUPS | RULE_GROUPS | SETTING_GROUPS,
            )
            .map_err(failed)?,
            names: names.clone(),
            own,
        })
    }
}

fn open(family: Family, groups: u32) -> io::Result<Socket> {
    let socket = Socket::open(family, groups)?;
    // Only the host's root can exceed `net.core.rmem_max`.
    sockopt::set_socket_recv_buffer_size_force(&socket, RECEIVE_BUFFER)
        .or_else(|_| sockopt::set_socket_recv_buffer_size(&socket, RECEIVE_BUFFER))?;
    Ok(socket)
}

/// A running watch, which stops when it is dropped.
#[derive(Debug)]
pub(crate) struct Watch {
    tasks: [AbortHandle; 2],
    routes: watch::Receiver<()>,
}

impl Watch {
    /// Starts watching on the current runtime.
    pub(crate) fn start(
        sources: Sources,
        worker: Worker,
        fault: watch::Receiver<Option<Fault>>,
    ) -> Result<Watch> {
        let failed = |source| Error::system("watch the network for changes", source);
        let reports = Reports {
            filter: register(sources.filter).map_err(failed)?,
            links: register(sources.links).map_err(failed)?,
            names: sources.names,
            own: sources.own,
        };
        // The caller is always in the network namespace of the host.
        let routes = open(Family::Route, ROUTE_GROUPS).map_err(failed)?;
        let (changed, changes) = watch::channel(());
        let tasks = [
            tokio::spawn(crate::repair::run(reports, worker, fault)).abort_handle(),
            tokio::spawn(report_routes(register(routes).map_err(failed)?, changed)).abort_handle(),
        ];
        Ok(Watch {
            tasks,
            routes: changes,
        })
    }

    /// Returns a receiver that changes whenever the host's routes change.
    pub(crate) fn routes(&self) -> watch::Receiver<()> {
        self.routes.clone()
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.tasks.iter().for_each(AbortHandle::abort);
    }
}

#[allow(unsafe_code)]
pub(crate) fn register<T: Into<OwnedFd> + AsRawFd>(socket: T) -> io::Result<AsyncFd<T>> {
    // SAFETY: a type that converts into an `OwnedFd` owns its descriptor, always gives the same one, and closes it only when it is dropped,
    // which `AsyncFd` does after having deregistered it.
    Ok(unsafe { AsyncFd::register(socket) }?)
}

async fn report_routes(mut routes: AsyncFd<Socket>, changed: watch::Sender<()>) {
    while let Ok(damage) = next(&mut routes, route_damage).await {
        if damage != Damage::None {
            changed.send_replace(());
        }
    }
}

/// The kernel's reports about changes that other programs make.
pub(crate) struct Reports {
    filter: AsyncFd<Socket>,
    links: AsyncFd<Socket>,
    names: Names,
    own: Own,
}

impl Reports {
    /// Waits for a change that may need a repair.
    pub(crate) async fn next(&mut self) -> io::Result<Damage> {
        let (names, own) = (&self.names, self.own);
        loop {
            let damage = tokio::select! {
                damage = next(&mut self.filter, |bytes| filter_damage(bytes, names, own)) => damage?,
                damage = next(&mut self.links, |bytes| link_damage(bytes, names, own)) => damage?,
            };
            if damage != Damage::None {
                return Ok(damage);
            }
        }
    }

    /// Waits for the rest of a burst of changes, and returns their worst damage.
    pub(crate) async fn settle(&mut self) -> Damage {
        tokio::time::sleep(REPAIR_DELAY).await;
        let (names, own) = (&self.names, self.own);
        let filter = read_all(self.filter.get_mut(), |bytes| {
            filter_damage(bytes, names, own)
        });
        let links = read_all(self.links.get_mut(), |bytes| link_damage(bytes, names, own));
        filter.max(links)
    }
}

/// Waits for reports, and returns the worst damage.
async fn next(socket: &mut AsyncFd<Socket>, judge: impl Fn(&[u8]) -> Damage) -> io::Result<Damage> {
    let mut ready = socket.readable_mut().await?;
    let damage = read_all(ready.get_inner_mut(), judge);
    ready.clear_ready();
    Ok(damage)
}

fn read_all(socket: &mut Socket, judge: impl Fn(&[u8]) -> Damage) -> Damage {
    let mut worst = Damage::None;
    loop {
        match socket.notification() {
            Ok(bytes) => worst = worst.max(judge(bytes)),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return worst,
            // Some reports were lost.
            Err(_) => worst = worst.max(Damage::Perhaps),
        }
    }
}

fn filter_damage(bytes: &[u8], names: &Names, own: Own) -> Damage {
    let foreign = messages(bytes).filter(|message| message.sender != own.filter);
    foreign
        .map(|message| foreign::damage(message.kind, message.payload, names))
        .max()
        .unwrap_or_default()
}

/// Ignores routes to tasks on other nodes, which change often.
fn route_damage(bytes: &[u8]) -> Damage {
    if messages(bytes).all(|message| is_tunnel_route(message.payload)) {
        Damage::None
    } else {
        Damage::Perhaps
    }
}

fn link_damage(bytes: &[u8], names: &Names, own: Own) -> Damage {
    let ours = |name: &str| names.is_own_link(name);
    // A new bridge of another program may need a forwarding rule.
    let foreign = |link: &Link| link.is_bridge && !is_bridge_of_an_engine(&link.name);
    let damages = messages(bytes).map(|message| match message.kind {
        NEW_ADDRESS if is_foreign_address(message.payload, names) => Damage::Order,
        NEW_SETTING if turns_forwarding_off(message.payload) => Damage::Perhaps,
        DEL_ADDRESS => Damage::Perhaps,
        DEL_RULE if message.sender != own.links => Damage::Perhaps,
        // The kernel itself removes routes only together with a link or an address, which it reports too.
        DEL_ROUTE
            if ![KERNEL, own.links].contains(&message.sender)
                && has_own_protocol(message.payload) =>
        {
            Damage::Perhaps
        }
        DEL_LINK if parse_link(message.payload).is_some_and(|link| ours(&link.name)) => {
            Damage::Perhaps
        }
        NEW_LINK
            if parse_link(message.payload)
                .is_some_and(|link| foreign(&link) || ours(&link.name) && is_lowered(&link)) =>
        {
            Damage::Perhaps
        }
        // It may be the parent interface of a `macvlan` or `ipvlan` network, which each repair looks for.
        NEW_LINK | DEL_LINK
            if parse_link(message.payload).is_some_and(|link| !ours(&link.name)) =>
        {
            Damage::Order
        }
        _ => Damage::None,
    });
    damages.max().unwrap_or_default()
}

/// Returns whether a route may be the engine's. Routing daemons and DHCP clients, which change theirs often, use other protocols.
fn has_own_protocol(route: &[u8]) -> bool {
    matches!(
        route.get(5),
        Some(&(libc::RTPROT_KERNEL | libc::RTPROT_STATIC))
    )
}

/// Returns whether IP forwarding was turned off for all interfaces, as `sysctl --system` does on a hardened host.
fn turns_forwarding_off(payload: &[u8]) -> bool {
    const NETCONFA_IFINDEX: u16 = 1;
    const NETCONFA_FORWARDING: u16 = 2;
    const ALL_INTERFACES: u32 = u32::MAX;
    let attribute = |kind| crate::netlink::attrs(payload.get(4..).unwrap_or(&[])).u32(kind);
    attribute(NETCONFA_IFINDEX) == Some(ALL_INTERFACES) && attribute(NETCONFA_FORWARDING) == Some(0)
}

/// Ignores the addresses of the engine's own links, as far as a report shows that: only those of IPv4 have a label.
fn is_foreign_address(payload: &[u8], names: &Names) -> bool {
    let label = crate::netlink::attrs(payload.get(8..).unwrap_or(&[])).text(3);
    // Each new port gets an IPv6 address with the scope of a link.
    payload.get(3) != Some(&libc::RT_SCOPE_LINK)
        && !label.is_some_and(|name| names.is_own_link(name))
}

/// Returns whether a complete link was set down, and is not being removed.
fn is_lowered(link: &Link) -> bool {
    !link.up && link.alias.as_deref().is_some_and(|alias| alias != LEAVING)
}
