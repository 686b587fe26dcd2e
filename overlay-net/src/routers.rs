//! Lets a container with `NET_ADMIN` use every source address that belongs to no one else.
//!
//! Such a container can forward packets from a VPN tunnel, or take a floating address. The bridge's filter needs the
//! list of taken addresses for that, which is only maintained while this host has a router.

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::Result;
use crate::host::Host;
use crate::nft::names::{ROUTERS, V4, V6};
use crate::nft::{Datum, Element, Value};
use crate::plan;
use crate::spec::{BalancerSpec, EndpointSpec};
use crate::tables::{Changes, Entry};

/// The owner of the table elements.
const OWNER: &str = "routers";

impl BalancerSpec {
    /// Returns the virtual addresses, and those of the other nodes and their tasks.
    pub(crate) fn taken_addresses(&self) -> Vec<IpAddr> {
        let mut addresses = Vec::from_iter(self.vips.keys().copied());
        let Some(overlay) = &self.overlay else {
            return addresses;
        };
        addresses.extend(overlay.tasks.keys());
        for (address, node) in &overlay.nodes {
            let address6 = crate::overlay::plan::node_v6(*address);
            addresses.extend([IpAddr::V4(*address), address6.into(), node.underlay]);
            addresses.extend(&node.addresses);
        }
        addresses
    }
}

impl Host {
    /// Changes table entries. The same transaction updates the taken addresses, so that a router can never use the
    /// address of a container that has just started.
    pub(crate) fn update_tables(&mut self, mut changes: Changes) -> Result<()> {
        changes.insert(OWNER.to_owned(), self.routers_entry()?);
        self.tables.update(changes)
    }

    /// Returns whether the container that owns a namespace has `NET_ADMIN`.
    pub(crate) fn is_router(&self, netns: &str) -> bool {
        let mut endpoints = self.wanted.endpoints.get(netns).into_iter().flatten();
        endpoints.any(|endpoint| endpoint.is_router)
    }

    fn routers_entry(&mut self) -> Result<Option<Entry>> {
        let mut entry = Entry::default();
        for (netns, endpoints) in &self.wanted.endpoints {
            for endpoint in endpoints.iter().filter(|endpoint| self.may_route(endpoint)) {
                let Some(port) = self.observed.port(netns, &endpoint.interface) else {
                    continue;
                };
                let mac = Datum::Mac(plan::endpoint_mac(endpoint));
                let key = vec![Datum::Ifname(port.name.clone()), mac];
                entry.bridge.insert(Element::new(ROUTERS, key, Value::None));
            }
        }
        if entry.bridge.is_empty() {
            return Ok(None);
        }
        for address in self.taken_addresses()? {
            let set = if address.is_ipv4() {
                V4.taken
            } else {
                V6.taken
            };
            let element = Element::new(set, vec![Datum::ip(address)], Value::None);
            entry.bridge.insert(element);
        }
        Ok(Some(entry))
    }

    /// Returns whether an endpoint may use other addresses. The filter for kernels without bridge tables has no list of
    /// taken addresses.
    fn may_route(&self, endpoint: &EndpointSpec) -> bool {
        let network = self.wanted.networks.get(&endpoint.network);
        endpoint.is_router
            && network.is_some_and(|network| network.enable_icc)
            && !self.tables.lacks.bridge_table
    }

    /// Returns the addresses of this host with its gateways, of all its containers, and of the rest of the cluster.
    fn taken_addresses(&mut self) -> Result<BTreeSet<IpAddr>> {
        let of_host = self.links.addresses()?.into_iter();
        let mut taken = BTreeSet::from_iter(of_host.map(|(_, address)| address));
        taken.extend(self.relayed_host.iter().chain(&self.balancer_addresses));
        for endpoint in self.wanted.endpoints.values().flatten() {
            taken.extend(endpoint.addresses());
            taken.extend(&endpoint.link_local);
        }
        Ok(taken)
    }
}
