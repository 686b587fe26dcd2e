//! Encrypts the packets of the VXLAN device with WireGuard: the kernel's, or else a library in a process of its own.
//!
//! Each node has an address inside WireGuard. Routes for encrypted traffic use these as their outer addresses. Other programs
//! may remove rules, routes and tables while no engine runs, so each of the three keeps these packets from the default route:
//!
//! - A routing rule sends all packets from such an address into the device, and the next one drops them.
//! - The main routing table leads to the addresses of the other nodes through the device.
//! - The packet filter drops packets for these addresses on any other device.

mod kernel;
mod process;

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::path::PathBuf;
use std::{fmt, io};

use boringtun::x25519;
use data_encoding::BASE64;
use ipnet::Ipv4Net;

pub use process::serve;

use crate::host::Host;
use crate::limits::GREETED_PEERS;
use crate::link::policy::wireguard_table;
use crate::link::requests::Requests;
use crate::plan::NetOp;
use crate::spec::NetConfig;
use crate::{Error, Result};

/// The prefix length of the largest subnet that the nodes can have.
const SHORTEST_NODE_PREFIX: u8 = 18;

/// The secret key of a node.
#[derive(Clone, PartialEq, Eq)]
pub struct PrivateKey(pub [u8; 32]);

/// The key by which other nodes know a node. It is written in base64, as `wg` does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PublicKey(pub [u8; 32]);

impl PrivateKey {
    #[must_use]
    pub fn public(&self) -> PublicKey {
        PublicKey(x25519::PublicKey::from(&x25519::StaticSecret::from(self.0)).to_bytes())
    }
}

impl fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PrivateKey")
    }
}

impl PublicKey {
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        BASE64
            .decode(text.as_bytes())
            .ok()?
            .try_into()
            .ok()
            .map(Self)
    }
}

impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&BASE64.encode(&self.0))
    }
}

/// The settings of the device.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Config {
    pub(crate) address: Ipv4Addr,
    pub(crate) port: u16,
    pub(crate) peers: BTreeMap<PublicKey, Peer>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Peer {
    /// The only address that it may send from.
    pub(crate) address: Ipv4Addr,
    pub(crate) endpoint: SocketAddr,
}

/// A change of the device.
enum Step<'a> {
    /// Sets the key and the port.
    Start(&'a PrivateKey, u16),
    RemoveAll,
    Remove(PublicKey),
    Add(PublicKey, Peer),
}

/// Returns a node's address inside WireGuard: its address in the overlay, moved into the reserved range 240.0.0.0/4.
pub(crate) fn inner_address(overlay: Ipv4Addr) -> Ipv4Addr {
    Ipv4Addr::from_bits(overlay.to_bits() | 0xf << 28)
}

/// Returns the device's MTU on a link with this one. The headers take 80 bytes over IPv6, and the library reads at most 1,500.
pub(crate) fn mtu(link: u32) -> u32 {
    link.min(1_500).saturating_sub(80)
}

/// The device of this engine.
#[derive(Debug)]
pub(crate) struct WireGuard {
    key: Option<PrivateKey>,
    socket: PathBuf,
    /// The settings that the device with this index has.
    applied: Option<(u32, Config)>,
}

impl WireGuard {
    pub(crate) fn new(config: &NetConfig) -> Self {
        Self {
            key: config.key.clone(),
            socket: config.run_dir.join("wireguard.sock"),
            applied: None,
        }
    }
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

impl Host {
    /// Creates the device, or adopts it, and sets its peers. The sessions with unchanged ones continue.
    pub(crate) fn raise_wireguard(&mut self, wanted: &Config, underlay: IpAddr) -> Result<()> {
        let name = self.names.wireguard();
        let found = self.observed.links.get(&name).cloned();
        let applied = self.wireguard.applied.take();
        let applied = applied.filter(|(index, _)| {
            found
                .as_ref()
                .is_some_and(|link| link.index == *index && link.up)
        });
        if applied
            .as_ref()
            .is_some_and(|(_, applied)| applied == wanted)
        {
            self.wireguard.applied = applied;
            return Ok(());
        }
        let key = self
            .wireguard
            .key
            .clone()
            .ok_or_else(|| Error::Invalid("this node has no key".to_owned()))?;
        // The alias tells the next engine what the device has.
        let own = format!(
            "orc wireguard {} {} {} ",
            wanted.address,
            wanted.port,
            key.public()
        );
        let alias = format!("{own}{:x}", hash(&wanted.peers));
        let former = found
            .and_then(|link| link.alias)
            .filter(|alias| alias.starts_with(&own));
        let (mut steps, mut known) = (Vec::new(), &BTreeMap::new());
        match (&former, &applied) {
            (None, _) => {
                self.create_wireguard()?;
                steps.push(Step::Start(&key, wanted.port));
            }
            (Some(_), Some((_, applied))) => known = &applied.peers,
            (Some(former), None) if *former == alias => known = &wanted.peers,
            (Some(_), None) => steps.push(Step::RemoveAll),
        }
        let differs =
            |all: &BTreeMap<_, _>, (key, peer): &(&PublicKey, &Peer)| all.get(*key) != Some(*peer);
        let added = Vec::from_iter(wanted.peers.iter().filter(|peer| differs(known, peer)));
        steps.extend(
            known
                .iter()
                .filter(|peer| differs(&wanted.peers, peer))
                .map(|(key, _)| Step::Remove(*key)),
        );
        steps.extend(added.iter().map(|(key, peer)| Step::Add(**key, **peer)));
        let index = self.links.get(&name)?.index;
        let mut requests = Requests::default();
        requests.alias(index, &own);
        self.links.apply(requests)?;
        if let Err(error) = self
            .change_wireguard(index, &steps)
            .and_then(|()| self.complete_wireguard(index, wanted, underlay, &alias))
        {
            self.remove_wireguard()?;
            return Err(error);
        }
        self.wireguard.applied = Some((index, wanted.clone()));
        // A peer that still has a session with an earlier device would wait 15 seconds before it starts a new one.
        if let Ok(socket) = UdpSocket::bind((wanted.address, 0)) {
            added
                .iter()
                .take(GREETED_PEERS)
                .for_each(|(_, peer)| drop(socket.send_to(&[], (peer.address, 9))));
        }
        Ok(())
    }

    fn create_wireguard(&mut self) -> Result<()> {
        self.remove_wireguard()?;
        let name = self.names.wireguard();
        if !self.links.add_wireguard(&name)? {
            // The process passes packets on one by one, and each would cross the packet filter alone. This is only for speed.
            let _ = crate::link::sysctl::join_segments(
                &self.names.overlay(),
                crate::limits::SEGMENT_WAIT,
            );
            let started = process::start(&self.wireguard.socket, &name);
            started.map_err(|source| {
                Error::system(
                    "start WireGuard on a TUN device, as the kernel has none",
                    source,
                )
            })?;
        }
        self.observed
            .links
            .insert(name.clone(), self.links.get(&name)?);
        crate::overlay::set_sysctls(&name)
    }

    fn change_wireguard(&self, index: u32, steps: &[Step]) -> Result<()> {
        let changed = match process::Connection::open(&self.wireguard.socket) {
            Ok(Some(mut connection)) => steps.iter().try_for_each(|step| connection.apply(step)),
            Ok(None) => kernel::apply(index, steps),
            Err(error) => Err(error),
        };
        changed.map_err(|source: io::Error| Error::system("configure WireGuard", source))
    }

    fn complete_wireguard(
        &mut self,
        index: u32,
        wanted: &Config,
        underlay: IpAddr,
        alias: &str,
    ) -> Result<()> {
        self.route_wireguard(index, wanted, underlay)?;
        let mut requests = Requests::default();
        requests.alias(index, alias);
        self.links.apply(requests)?;
        let link = self.links.get(&self.names.wireguard())?;
        self.observed.links.insert(link.name.clone(), link);
        Ok(())
    }

    /// Sets the device's MTU, address and routes.
    pub(crate) fn route_wireguard(
        &mut self,
        index: u32,
        wanted: &Config,
        underlay: IpAddr,
    ) -> Result<()> {
        let address = IpAddr::V4(wanted.address);
        let mut requests = Requests::default();
        requests.mtu(index, mtu(self.underlay_mtu(underlay)?));
        requests.address(index, address.into(), false);
        requests.up(index);
        requests.route(
            crate::apply::everywhere(address),
            None,
            index,
            Some(wireguard_table(&self.names)),
        );
        let nodes = Ipv4Net::new_assert(wanted.address, SHORTEST_NODE_PREFIX).trunc();
        requests.fallback_route(nodes.into(), address, index);
        self.links.apply(requests)
    }

    /// Removes the device, and ends its process.
    pub(crate) fn remove_wireguard(&mut self) -> Result<()> {
        self.wireguard.applied = None;
        process::stop(&self.wireguard.socket)
            .map_err(|source| Error::system("stop WireGuard", source))?;
        let name = self.names.wireguard();
        match self.observed.links.contains_key(&name) {
            true => self.run(&[NetOp::RemoveLink { name }]),
            false => Ok(()),
        }
    }
}
