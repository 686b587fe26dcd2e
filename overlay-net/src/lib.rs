//! Creates the network interfaces of containers on this host, with addresses, DNS names, published ports and load
//! balancing.
//!
//! [`Net`] is the interface of this crate, which does not know about services or clusters.
//!
//! Invariant: this crate runs no external tools. It uses netlink, and changes firewall tables in transactions. In
//! rootless mode, a transaction larger than `net.core.wmem_max` is split into parts, and packets that depend on a later
//! part are dropped until that part is applied.
//!
//! Invariant: every namespace, interface and firewall table carries the engine's ID. The engines on one machine share
//! only the `orc-user` table, which holds the user's own firewall rules.

#[cfg(test)]
#[macro_use]
extern crate skip;

mod apply;
mod balance;
mod check;
mod dns;
mod elements;
mod error;
mod forwarding;
mod helper;
mod host;
mod interface;
mod lan;
mod legacy;
pub mod limits;
mod link;
mod net;
mod netlink;
mod nft;
mod overlay;
mod plan;
pub mod relay;
mod repair;
mod routers;
mod spec;
mod tables;
#[cfg(test)]
mod tests;
mod udp;
pub mod wireguard;
mod worker;

pub use balance::port_owner::{is_connected, listening_ports};
pub use dns::hold_dns_queries;
pub use error::{Error, Result};
pub use lan::{IpvlanFlag, IpvlanMode, LanDriver, LanSpec, MacvlanMode};
pub use link::netns::socket_beside;
pub use link::tunnel::{has_vxlan, interface_of, source_towards};
pub use net::Net;
pub use nft::{bridge_prefix, overlay_device};
pub use overlay::probe::{PathProblem, ProbeTarget};
pub use repair::{Fault, Firewall};
pub use spec::{
    BalancerSpec, Conflict, DnsView, EndpointSpec, GatewayMode, Inventory, Names, NetConfig,
    NetnsId, NetworkId, NetworkSpec, NetworkV4, NetworkV6, OverlaySpec, PortForward, PortOwner,
    Protocol, RemoteNode, RemoteTask, Vip, ZoneChanges,
};
