//! The settings of `macvlan` and `ipvlan` networks, as plain values.

use std::net::Ipv6Addr;

/// How a network connects its members to an interface of the host. Such a network has no bridge, and the host neither
/// routes, translates nor filters its packets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LanSpec {
    /// The kind of the members' interfaces.
    pub driver: LanDriver,
    /// The interface of the host. Without one, members only reach each other.
    pub parent: Option<String>,
    /// The interface and the VLAN id from which the parent is created if it does not exist.
    pub vlan: Option<(String, u16)>,
    /// The IPv6 router. Without one, members learn it from router advertisements.
    pub router6: Option<Ipv6Addr>,
}

/// The kind of a member's interface.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LanDriver {
    /// Each member has its own MAC address.
    Macvlan {
        /// How members reach each other.
        mode: MacvlanMode,
    },
    /// Members share the MAC address of the parent.
    Ipvlan {
        /// The layer at which the parent passes packets on.
        mode: IpvlanMode,
        /// How members reach each other.
        flag: IpvlanFlag,
    },
}

/// How the members of a `macvlan` network reach each other; see ip-link(8).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MacvlanMode {
    /// Directly.
    Bridge,
    /// Not at all.
    Private,
    /// Through the external switch.
    Vepa,
    /// There is only one member, which takes over the parent.
    Passthru,
}

/// The layer at which the parent of an `ipvlan` network passes packets on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IpvlanMode {
    /// Members are on the parent's link.
    L2,
    /// The parent routes their packets.
    L3,
    /// Like `L3`, and incoming packets pass the host's packet filter.
    L3s,
}

/// How the members of an `ipvlan` network reach each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IpvlanFlag {
    /// Directly.
    Bridge,
    /// Not at all.
    Private,
    /// Through the external switch.
    Vepa,
}

impl LanDriver {
    /// Returns whether each member has its own MAC address.
    pub(super) fn has_own_mac(self) -> bool {
        matches!(self, Self::Macvlan { mode } if mode != MacvlanMode::Passthru)
    }

    /// Returns whether the parent routes the packets, so that members need no gateway.
    pub(super) fn is_routed(self) -> bool {
        matches!(self, Self::Ipvlan { mode, .. } if mode != IpvlanMode::L2)
    }
}
