//! Determines which table elements a network or an endpoint needs.

use std::net::IpAddr;

use crate::host::{Host, endpoint_owner, network_owner};
use crate::nft::names::{
    FamilyNames, KEPT_FROM, KEPT_FROM6, KEPT_OUT, KEPT_OUT6, OPEN, SAME, V4, V6, WITHIN,
};
use crate::nft::{Datum, Element, Value};
use crate::plan;
use crate::spec::{EndpointSpec, GatewayMode, NetworkSpec};
use crate::tables::{Changes, Entry};
use crate::{Error, Result};

impl Host {
    /// Returns the table elements of a network.
    pub(crate) fn network_entry(&self, spec: &NetworkSpec) -> Result<Entry> {
        let Some(bridge) = self.observed.bridge(&spec.id) else {
            return Err(Error::Invalid(format!(
                "the network {} does not exist",
                spec.id
            )));
        };
        let name = Datum::Ifname(bridge.name.clone());
        let mut entry = Entry::default();
        if spec.enable_icc {
            entry.inet.insert(Element::new(
                SAME,
                vec![name.clone(), name.clone()],
                Value::None,
            ));
        }
        if spec.internal {
            entry
                .inet
                .insert(Element::new(WITHIN, vec![name.clone(), name], Value::None));
        } else {
            entry
                .inet
                .insert(Element::new(OPEN, vec![name], Value::None));
        }
        Ok(entry)
    }

    /// Returns the table elements of each endpoint of a namespace.
    pub(crate) fn endpoint_entries(&self, netns: &str) -> Result<Changes> {
        let mut changes = Changes::new();
        for endpoint in self.wanted.endpoints.get(netns).into_iter().flatten() {
            let Some(port) = self.observed.port(netns, &endpoint.interface) else {
                return Err(Error::Invalid(format!(
                    "{netns} has no port for {}",
                    endpoint.interface
                )));
            };
            let network = &self.wanted.networks[&endpoint.network];
            let owner = endpoint_owner(netns, &endpoint.interface);
            let entry = endpoint_entry(endpoint, &port.name, network, &self.relayed_host);
            changes.insert(owner, Some(entry));
        }
        Ok(changes)
    }

    /// Returns the table elements of everything on this host.
    pub(crate) fn all_entries(&mut self) -> Result<Changes> {
        let mut changes = Changes::new();
        for (id, spec) in &self.wanted.networks {
            changes.insert(network_owner(id), Some(self.network_entry(spec)?));
        }
        for netns in self.wanted.endpoints.keys() {
            changes.extend(self.endpoint_entries(netns)?);
        }
        changes.extend(self.balancer.renamed_bridges(&self.observed.bridges()));
        changes.extend(self.overlay_entries());
        Ok(changes)
    }
}

fn endpoint_entry(
    endpoint: &EndpointSpec,
    port: &str,
    network: &NetworkSpec,
    relayed_host: &[IpAddr],
) -> Entry {
    let mut entry = Entry::default();
    let mac = Datum::Mac(plan::endpoint_mac(endpoint));
    let names = |ip: IpAddr| -> &FamilyNames { if ip.is_ipv4() { &V4 } else { &V6 } };
    let own = |ip: &Datum| vec![Datum::Ifname(port.to_owned()), mac.clone(), ip.clone()];
    for ip in endpoint
        .link_local
        .iter()
        .copied()
        .filter(|_| network.enable_icc)
    {
        let own = own(&Datum::ip(ip));
        for set in [names(ip).allowed_sources, names(ip).link] {
            let element = Element::new(set, own.clone(), Value::None);
            entry.bridge.insert(element);
        }
    }
    for ip in endpoint.addresses() {
        let reach = if ip.is_ipv4() {
            network.reach4
        } else {
            network.reach6
        };
        let masquerade = network.masquerade && !network.internal && reach != GatewayMode::Routed;
        let names = names(ip);
        entry.inet.extend(restrictions(endpoint, ip, relayed_host));
        let ip = Datum::ip(ip);
        match reach {
            _ if network.internal => {}
            GatewayMode::Nat => {}
            GatewayMode::NatUnprotected => {
                _ = entry.inet.insert(Element::new(
                    names.unprotected,
                    vec![ip.clone()],
                    Value::None,
                ))
            }
            GatewayMode::Routed => {
                entry
                    .inet
                    .extend(endpoint.open_ports.iter().map(|(protocol, port)| {
                        let key = vec![ip.clone(), Datum::Proto(*protocol), Datum::Port(*port)];
                        Element::new(names.open_ports, key, Value::None)
                    }))
            }
        }
        entry
            .bridge
            .insert(Element::new(names.allowed_sources, own(&ip), Value::None));
        if network.enable_icc {
            entry
                .bridge
                .insert(Element::new(names.link, own(&ip), Value::None));
        }
        entry.inet.insert(Element::new(
            names.hairpin,
            vec![ip.clone(), ip.clone()],
            Value::None,
        ));
        if masquerade {
            entry
                .inet
                .insert(Element::new(names.masquerade, vec![ip], Value::None));
        }
    }
    entry
}

/// Returns the elements that keep an address of an endpoint from its host, or from all nodes.
fn restrictions(endpoint: &EndpointSpec, ip: IpAddr, relayed_host: &[IpAddr]) -> Vec<Element> {
    let (kept_out, kept_from, kept_apart) = match ip {
        IpAddr::V4(_) => (KEPT_OUT, KEPT_FROM, V4.kept_apart),
        IpAddr::V6(_) => (KEPT_OUT6, KEPT_FROM6, V6.kept_apart),
    };
    let mut all = Vec::new();
    if endpoint.is_kept_from_host {
        let hosts = relayed_host
            .iter()
            .filter(|host| host.is_ipv4() == ip.is_ipv4());
        all.extend(hosts.map(|host| (kept_from, vec![Datum::ip(ip), Datum::ip(*host)])));
        all.push((kept_out, vec![Datum::ip(ip)]));
    }
    all.extend(
        endpoint
            .is_kept_from_nodes
            .then(|| (kept_apart, vec![Datum::ip(ip)])),
    );
    Vec::from_iter(
        all.into_iter()
            .map(|(set, key)| Element::new(set, key, Value::None)),
    )
}
