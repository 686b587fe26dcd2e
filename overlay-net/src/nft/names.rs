//! The names of tables, interfaces, maps and chains, in one place. Pure.

use super::rule::{Family, Field};

use Field::{Daddr4, Daddr6, OriginalDaddr4, OriginalDaddr6, Saddr4, Saddr6};

/// How the names of engines' tables begin.
pub(super) const TABLE_PREFIX: &str = "orc-";

/// The bits of a mark that belong to [`Names::marks`]. The others name the node that a packet came from, and its way.
pub(crate) const ENGINE_BITS: u32 = 0xffff_0000;
/// The bit of a mark which says that the packet was encrypted.
pub(crate) const ENCRYPTED_BIT: u32 = 1;

/// The names that keep engines apart.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Names {
    engine: String,
}

/// How the names of an engine's bridges begin, and the name of the device that connects it to other nodes.
#[must_use]
pub fn bridge_prefix(engine_id: &str) -> String {
    Names::new(engine_id).prefix()
}

/// Returns the name of the device that connects an engine to other nodes. It uses the port for the packets of containers.
#[must_use]
pub fn overlay_device(engine_id: &str) -> String {
    Names::new(engine_id).overlay()
}

impl Names {
    pub(crate) fn new(engine_id: &str) -> Names {
        Names {
            engine: engine_id.to_owned(),
        }
    }

    /// The name of both tables.
    pub(crate) fn table(&self) -> String {
        format!("{TABLE_PREFIX}{}", self.engine)
    }

    /// The number of the group into which links are put to be removed together.
    pub(crate) fn group(&self) -> u32 {
        // The id is hexadecimal; the highest bit keeps away from the small numbers that people use.
        u32::from_str_radix(&self.engine, 16).unwrap_or_default() | 1 << 31
    }

    /// How the name of each of this engine's interfaces begins.
    pub(crate) fn prefix(&self) -> String {
        format!("o{}", self.engine)
    }

    /// How the name of each of this engine's bridges begins.
    pub(crate) fn bridge_prefix(&self) -> String {
        format!("o{}b", self.engine)
    }

    /// How the name of each of this engine's bridge ports begins.
    pub(crate) fn port_prefix(&self) -> String {
        format!("o{}v", self.engine)
    }

    /// How the name of the device begins that connects this host to other nodes.
    pub(crate) fn overlay_prefix(&self) -> String {
        format!("o{}x", self.engine)
    }

    /// Returns whether an interface belongs to this engine.
    pub(crate) fn is_own_link(&self, name: &str) -> bool {
        let prefixes = [
            self.bridge_prefix(),
            self.port_prefix(),
            self.overlay_prefix(),
        ];
        prefixes.iter().any(|prefix| name.starts_with(prefix))
    }

    /// The name of this device.
    pub(crate) fn overlay(&self) -> String {
        format!("{}0", self.overlay_prefix())
    }

    /// The name of the device that encrypts its packets.
    pub(crate) fn wireguard(&self) -> String {
        format!("{}1", self.overlay_prefix())
    }

    /// The upper half of this engine's packet marks and of the numbers of its routing tables.
    pub(crate) fn marks(&self) -> u32 {
        self.group() << 16 | 1 << 31
    }
}

/// The maps and chains of one address family.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FamilyNames {
    pub(crate) family: Family,
    pub(crate) daddr: Field,
    pub(crate) saddr: Field,
    /// The destination that the client of the connection used.
    pub(crate) original_daddr: Field,
    /// Addresses that are masqueraded when they leave the machine.
    pub(crate) masquerade: &'static str,
    /// (address . the same address) of each endpoint: a connection to itself through a published port or VIP.
    pub(crate) hairpin: &'static str,
    /// Addresses that the outside reaches whole.
    pub(crate) unprotected: &'static str,
    /// (address . protocol . port) that the outside reaches.
    pub(crate) open_ports: &'static str,
    pub(crate) vip: &'static str,
    pub(crate) vip_be: &'static str,
    pub(crate) vip_none: &'static str,
    pub(crate) any: &'static str,
    pub(crate) any_be: &'static str,
    pub(crate) any_none: &'static str,
    pub(crate) addr: &'static str,
    pub(crate) addr_be: &'static str,
    pub(crate) addr_none: &'static str,
    /// (bridge . address) of each task on another node: a member of the bridge's network.
    pub(crate) remote: &'static str,
    /// Addresses of other nodes inside the overlay and inside WireGuard.
    pub(crate) node: &'static str,
    /// (address . protocol . port) of each container on this host that is a backend of a published port.
    pub(crate) target: &'static str,
    /// The addresses of the proxies on this host.
    pub(crate) proxy: &'static str,
    /// (address . protocol . port) that they may connect to.
    pub(crate) routed: &'static str,
    /// Virtual addresses.
    pub(crate) virtual_ip: &'static str,
    /// Addresses from which other nodes send to this host.
    pub(crate) underlay: &'static str,
    /// Addresses from which packets of containers are accepted, each with the mark for them.
    pub(crate) origin: &'static str,
    /// All addresses of the hosts of other nodes, and this node's address for them.
    pub(crate) host: &'static str,
    /// Containers that must reach neither those addresses nor published ports.
    pub(crate) kept_apart: &'static str,
    /// Backends on other nodes that see the addresses of their clients.
    pub(crate) direct: &'static str,
    /// Tasks whose packets never travel in the clear.
    pub(crate) encrypted: &'static str,
    /// In the bridge table: who may send what.
    pub(crate) allowed_sources: &'static str,
    /// Those of them that neighbors can look up with ARP or neighbor discovery.
    pub(crate) link: &'static str,
    /// The addresses that routers must not use.
    pub(crate) taken: &'static str,
    pub(super) chains: [&'static str; 7],
}

pub(crate) const V4: FamilyNames = FamilyNames {
    family: Family::V4,
    daddr: Daddr4,
    saddr: Saddr4,
    original_daddr: OriginalDaddr4,
    masquerade: "out4",
    hairpin: "self4",
    unprotected: "bare4",
    open_ports: "opened4",
    vip: "vip4",
    vip_be: "vip_be4",
    vip_none: "vip_none4",
    any: "any4",
    any_be: "any_be4",
    any_none: "any_none4",
    addr: "addr4",
    addr_be: "addr_be4",
    addr_none: "addr_none4",
    remote: "remote4",
    node: "node4",
    target: "target4",
    proxy: "proxy4",
    routed: "behind_proxy4",
    virtual_ip: "virtual4",
    underlay: "underlay4",
    origin: "origin4",
    host: "host4",
    kept_apart: "kept_apart4",
    direct: "direct4",
    encrypted: "encrypted4",
    allowed_sources: "own4",
    link: "link4",
    taken: "taken4",
    chains: [
        "container-nat4",
        "host-nat4",
        "source-nat4",
        "no-backend4",
        "to-network4",
        "from-overlay4",
        "overlay-nat4",
    ],
};

pub(crate) const V6: FamilyNames = FamilyNames {
    family: Family::V6,
    daddr: Daddr6,
    saddr: Saddr6,
    original_daddr: OriginalDaddr6,
    masquerade: "out6",
    hairpin: "self6",
    unprotected: "bare6",
    open_ports: "opened6",
    vip: "vip6",
    vip_be: "vip_be6",
    vip_none: "vip_none6",
    any: "any6",
    any_be: "any_be6",
    any_none: "any_none6",
    addr: "addr6",
    addr_be: "addr_be6",
    addr_none: "addr_none6",
    remote: "remote6",
    node: "node6",
    target: "target6",
    proxy: "proxy6",
    routed: "behind_proxy6",
    virtual_ip: "virtual6",
    underlay: "underlay6",
    origin: "origin6",
    host: "host6",
    kept_apart: "kept_apart6",
    direct: "direct6",
    encrypted: "encrypted6",
    allowed_sources: "own6",
    link: "link6",
    taken: "taken6",
    chains: [
        "container-nat6",
        "host-nat6",
        "source-nat6",
        "no-backend6",
        "to-network6",
        "from-overlay6",
        "overlay-nat6",
    ],
};

/// Pairs of a bridge with itself: traffic inside one network.
pub(crate) const SAME: &str = "same";
/// In the bridge table: the ports and MAC addresses of containers that may use further IP addresses.
pub(crate) const ROUTERS: &str = "routers";
/// Bridges with a way out of the machine.
pub(crate) const OPEN: &str = "open";
/// Pairs of an internal network's bridge with itself: the only place that its members reach.
pub(crate) const WITHIN: &str = "within";
/// IPv4 addresses of members that must not reach the host.
pub(crate) const KEPT_OUT: &str = "kept_out";
/// Their IPv6 addresses.
pub(crate) const KEPT_OUT6: &str = "kept_out6";
/// Pairs of such a member and an address that leads to the host through the relay.
pub(crate) const KEPT_FROM: &str = "kept_from";
/// The same pairs for IPv6.
pub(crate) const KEPT_FROM6: &str = "kept_from6";
/// Address families for which an engine turned on forwarding.
pub(crate) const GUARDED: &str = "guarded";
/// (UDP . port) for traffic between nodes.
pub(crate) const DATA_PORT: &str = "data_port";
/// Bridges of other programs that need forwarding.
pub(crate) const ROUTED: &str = "routed";
