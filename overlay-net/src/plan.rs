//! Compares the desired links with the existing ones, and plans which to create or remove. Pure functions; steps print
//! as text.
//!
//! The alias of a link describes it completely (`ip link` shows it). It is set when the link is complete. So a link of
//! this engine without an alias is left over from an interrupted attempt, and one with a different alias is outdated.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::link::Link;
use crate::nft::Names;
use crate::spec::{EndpointSpec, NetnsId, NetworkId, NetworkSpec};

/// The desired state of this host.
#[derive(Debug, Clone, Default)]
pub(crate) struct Wanted {
    pub(crate) networks: BTreeMap<NetworkId, NetworkSpec>,
    pub(crate) endpoints: BTreeMap<NetnsId, Vec<EndpointSpec>>,
}

/// The existing links of this engine by name, and other state that it depends on.
#[derive(Debug, Clone, Default)]
pub(crate) struct Observed {
    pub(crate) links: BTreeMap<String, Link>,
    /// Bridges of other programs and engines.
    pub(crate) foreign_bridges: BTreeSet<String>,
}

/// A step of a plan. Steps must run in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum NetOp {
    RemoveLink {
        name: String,
    },
    AddBridge {
        name: String,
        alias: String,
        network: NetworkId,
    },
    AddPort {
        name: String,
        alias: String,
        network: NetworkId,
        netns: NetnsId,
        interface: String,
    },
    AttachPort {
        port: String,
        alias: String,
        network: NetworkId,
        netns: NetnsId,
        interface: String,
    },
}

impl fmt::Display for NetOp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            NetOp::RemoveLink { name } => write!(f, "remove {name}"),
            NetOp::AddBridge { name, alias, .. } => write!(f, "bridge {name} ({alias})"),
            NetOp::AddPort { name, alias, .. } => write!(f, "port {name} ({alias})"),
            NetOp::AttachPort { port, network, .. } => {
                write!(f, "attach {port} to the bridge of {network}")
            }
        }
    }
}

impl Observed {
    /// Creates the observed state from the links of the network namespace.
    pub(crate) fn new(names: &Names, links: impl IntoIterator<Item = Link>) -> Observed {
        let ours = |link: &Link| names.is_own_link(&link.name);
        let (own, foreign): (Vec<_>, Vec<_>) = links.into_iter().partition(ours);
        Observed {
            links: own
                .into_iter()
                .map(|link| (link.name.clone(), link))
                .collect(),
            foreign_bridges: foreign
                .into_iter()
                .filter(|link| link.is_bridge)
                .map(|link| link.name)
                .collect(),
        }
    }

    /// Returns the bridge of a network.
    pub(crate) fn bridge(&self, network: &str) -> Option<&Link> {
        self.with_prefix(format!("orc network {network} ")).next()
    }

    /// Returns the bridge port of an interface.
    pub(crate) fn port(&self, netns: &str, interface: &str) -> Option<&Link> {
        self.with_prefix(format!("orc port {netns} {interface} "))
            .next()
    }

    /// Returns the bridge ports of a namespace.
    pub(crate) fn ports(&self, netns: &str) -> impl Iterator<Item = &Link> {
        self.with_prefix(format!("orc port {netns} "))
    }

    /// Returns all networks that have a bridge, with the bridge's name.
    pub(crate) fn bridges(&self) -> BTreeMap<NetworkId, String> {
        let network = |link: &Link| {
            let id = link
                .alias
                .as_deref()?
                .strip_prefix("orc network ")?
                .split(' ')
                .next()?;
            Some((id.to_owned(), link.name.clone()))
        };
        self.links.values().filter_map(network).collect()
    }

    fn with_prefix(&self, prefix: String) -> impl Iterator<Item = &Link> {
        self.links.values().filter(move |link| {
            link.alias
                .as_deref()
                .is_some_and(|a| a.starts_with(&prefix))
        })
    }
}

/// Plans everything: cleans up after interrupted attempts, then handles all networks, then all namespaces.
pub(crate) fn plan(names: &Names, wanted: &Wanted, observed: &Observed) -> Vec<NetOp> {
    let mut ops = plan_cleanup(observed);
    for spec in wanted.networks.values() {
        ops.extend(plan_network(names, spec, wanted, observed));
    }
    for (netns, endpoints) in &wanted.endpoints {
        ops.extend(plan_netns(names, netns, endpoints, observed));
    }
    ops
}

/// The alias of a port whose namespace was removed. The kernel removes such ports later.
pub(crate) const LEAVING: &str = "orc leaving";

/// Plans the removal of links that an interrupted attempt left, or that the kernel will remove.
pub(crate) fn plan_cleanup(observed: &Observed) -> Vec<NetOp> {
    let rests = observed
        .links
        .values()
        .filter(|link| link.alias.as_deref().is_none_or(|alias| alias == LEAVING));
    rests
        .map(|link| NetOp::RemoveLink {
            name: link.name.clone(),
        })
        .collect()
}

/// Plans one network. Existing ports are attached to its bridge if the bridge is created or recreated.
pub(crate) fn plan_network(
    names: &Names,
    spec: &NetworkSpec,
    wanted: &Wanted,
    observed: &Observed,
) -> Vec<NetOp> {
    let mut ops = Vec::new();
    let alias = network_alias(spec);
    let present = observed.bridge(&spec.id);
    let keep = present.is_some_and(|link| link.alias.as_deref() == Some(&alias));
    if !keep {
        ops.extend(present.map(|link| NetOp::RemoveLink {
            name: link.name.clone(),
        }));
        let name = free_name(&names.bridge_prefix(), &spec.id, observed);
        ops.push(NetOp::AddBridge {
            name,
            alias,
            network: spec.id.clone(),
        });
    }
    for (netns, endpoint) in endpoints_of(wanted, &spec.id) {
        let Some(port) = observed.port(netns, &endpoint.interface) else {
            continue;
        };
        let current = port.alias.as_deref() == Some(&port_alias(netns, endpoint));
        if current && (!keep || port.master != present.map(|link| link.index)) {
            ops.push(NetOp::AttachPort {
                port: port.name.clone(),
                alias: port_alias(netns, endpoint),
                network: spec.id.clone(),
                netns: netns.clone(),
                interface: endpoint.interface.clone(),
            });
        }
    }
    ops
}

/// Plans the ports of one namespace.
pub(crate) fn plan_netns(
    names: &Names,
    netns: &str,
    endpoints: &[EndpointSpec],
    observed: &Observed,
) -> Vec<NetOp> {
    let wanted: BTreeMap<String, &EndpointSpec> = endpoints
        .iter()
        .map(|endpoint| (port_alias(netns, endpoint), endpoint))
        .collect();
    let mut present: Vec<_> = observed.ports(netns).collect();
    present.sort_by_key(|link| &link.alias);
    let mut ops = Vec::new();
    for link in &present {
        if !link
            .alias
            .as_ref()
            .is_some_and(|alias| wanted.contains_key(alias))
        {
            ops.push(NetOp::RemoveLink {
                name: link.name.clone(),
            });
        }
    }
    for endpoint in endpoints {
        let alias = port_alias(netns, endpoint);
        if present
            .iter()
            .all(|link| link.alias.as_ref() != Some(&alias))
        {
            let name = free_name(
                &names.port_prefix(),
                &format!("{netns} {}", endpoint.interface),
                observed,
            );
            ops.push(NetOp::AddPort {
                name,
                alias,
                network: endpoint.network.clone(),
                netns: netns.to_owned(),
                interface: endpoint.interface.clone(),
            });
        }
    }
    ops
}

/// Plans the removal of a network with all its ports.
pub(crate) fn plan_removal(network: &str, observed: &Observed) -> Vec<NetOp> {
    let Some(bridge) = observed.bridge(network) else {
        return Vec::new();
    };
    let ports = observed
        .links
        .values()
        .filter(|link| link.master == Some(bridge.index));
    let names = ports.chain([bridge]).map(|link| link.name.clone());
    names.map(|name| NetOp::RemoveLink { name }).collect()
}

/// Returns the endpoints of a network.
pub(crate) fn endpoints_of<'a>(
    wanted: &'a Wanted,
    network: &'a str,
) -> impl Iterator<Item = (&'a NetnsId, &'a EndpointSpec)> {
    let all = wanted
        .endpoints
        .iter()
        .flat_map(|(netns, list)| list.iter().map(move |spec| (netns, spec)));
    all.filter(move |(_, endpoint)| endpoint.network == network)
}

/// Returns the MAC address of a network's gateway. It never changes, because containers have a fixed neighbour entry
/// for it.
pub(crate) fn gateway_mac(names: &Names, network: &str) -> [u8; 6] {
    let [a, b, c, d, ..] = hash(&format!("{} {network}", names.table())).to_be_bytes();
    [0x02, 0x6f, a, b, c, d]
}

/// Returns the MAC address of an endpoint: the requested one, or else a derived one.
pub(crate) fn endpoint_mac(endpoint: &EndpointSpec) -> [u8; 6] {
    endpoint.mac.unwrap_or_else(|| mac_of(endpoint))
}

/// Derives a MAC address from the IP address, so that it stays the same when the container is recreated.
fn mac_of(endpoint: &EndpointSpec) -> [u8; 6] {
    let [a, b, c, d] = match (endpoint.addr4, endpoint.addr6) {
        (Some(v4), _) => v4.octets(),
        (None, Some(v6)) => (hash(&v6.to_string()) as u32).to_be_bytes(),
        (None, None) => [0; 4],
    };
    [0x0a, 0x6f, a, b, c, d]
}

fn network_alias(spec: &NetworkSpec) -> String {
    let mut alias = format!("orc network {}", spec.id);
    if let Some(v4) = spec.v4 {
        alias.push_str(&format!(" {} {}", v4.subnet, v4.gateway));
    }
    if let Some(v6) = spec.v6 {
        alias.push_str(&format!(" {} {}", v6.subnet, v6.gateway));
    }
    if let Some(mtu) = spec.mtu {
        alias.push_str(&format!(" mtu {mtu}"));
    }
    alias
}

fn port_alias(netns: &str, endpoint: &EndpointSpec) -> String {
    let EndpointSpec {
        network,
        interface,
        link_local,
        ..
    } = endpoint;
    let mut alias = format!("orc port {netns} {interface} {network}");
    for address in endpoint.addresses().chain(link_local.iter().copied()) {
        alias.push_str(&format!(" {address}"));
    }
    for (index, byte) in endpoint_mac(endpoint).iter().enumerate() {
        alias.push_str(&format!("{}{byte:02x}", if index == 0 { ' ' } else { ':' }));
    }
    alias
}

/// Returns a free interface name. Only five characters fit after the prefix. If two objects get the same name, the
/// later one gets a different name. Links are found by their alias, so names are never computed again.
fn free_name(prefix: &str, thing: &str, observed: &Observed) -> String {
    const DIGITS: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";
    let mut number = hash(thing);
    loop {
        let mut name = prefix.to_owned();
        let mut rest = number;
        for _ in 0..5 {
            name.push(char::from(DIGITS[(rest % 36) as usize]));
            rest /= 36;
        }
        // A link that will be replaced can keep its name, because it is removed first.
        let taken_by_another = |link: &Link| {
            link.alias.as_deref().is_some_and(|alias| {
                !alias
                    .splitn(3, ' ')
                    .nth(2)
                    .is_some_and(|a| a.starts_with(thing))
            })
        };
        if !observed.links.get(&name).is_some_and(taken_by_another) {
            return name;
        }
        number = number.wrapping_add(1);
    }
}

/// Returns the FNV-1a hash, which is used only to distribute names.
pub(crate) fn hash(text: &str) -> u64 {
    text.bytes().fold(0xcbf2_9ce4_8422_2325, |sum, byte| {
        (sum ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

#[cfg(test)]
mod tests;
