//! Sets up the addresses and routes of an interface inside a container's namespace.
//!
//! Each subnet has two routes. Packets take the one through the gateway, because the host must see both directions of a
//! connection to balance it, and knows the way to other nodes. The on-link route ranks behind it. VPN clients look for
//! such a route to find their local network, and the kernel needs it to accept a neighbor as the gateway of a route.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;

use crate::Result;
use crate::apply::{FIRST_TABLE, everywhere};
use crate::link::requests::Requests;
use crate::link::{Links, sysctl};

/// The configuration of an interface inside its namespace.
#[derive(Debug)]
pub(crate) struct Interface {
    pub(crate) name: String,
    pub(crate) addresses: Vec<(IpNet, IpAddr)>,
    pub(crate) link_local: Vec<IpNet>,
    /// The subnets of its network.
    pub(crate) subnets: Vec<IpNet>,
    pub(crate) gateway_mac: [u8; 6],
    pub(crate) has_default_route: bool,
    pub(crate) sysctls: BTreeMap<String, String>,
}

pub(crate) fn configure_interface(links: &mut Links, interface: &Interface) -> Result<()> {
    let index = links.get(&interface.name)?.index;
    for (name, value) in &interface.sysctls {
        let name = name.replacen("IFNAME", &interface.name, 1);
        sysctl::write(&name.replace('.', "/"), value)?;
    }
    let mut requests = Requests::default();
    for (address, _) in &interface.addresses {
        requests.address(index, *address, false);
    }
    for address in &interface.link_local {
        requests.address(index, *address, true);
    }
    requests.up(index);
    let table = (!interface.has_default_route).then_some(FIRST_TABLE + index);
    for (address, gateway) in &interface.addresses {
        let everywhere = everywhere(*gateway);
        if gateway.is_ipv6() {
            // IPv6 checks a gateway against the best route only, which would be the one through that gateway.
            requests.route(IpNet::from(*gateway), None, index, None);
        }
        requests.neighbour(index, *gateway, interface.gateway_mac);
        let subnets = interface.subnets.iter();
        for subnet in subnets.filter(|subnet| everywhere.contains(*subnet)) {
            requests.fallback_route(*subnet, address.addr(), index);
            requests.route(*subnet, Some(*gateway), index, None);
        }
        if let Some(table) = table {
            // Packets from this address leave through its own network, for example answers to other hosts.
            requests.route(IpNet::from(*gateway), None, index, Some(table));
            requests.rule(address.addr(), table);
        }
        requests.route(everywhere, Some(*gateway), index, table);
    }
    links.apply(requests)?;
    links.wait_for_carrier(&interface.name)
}
