//! Checks the subnets of a network against other networks and the nodes.

use super::lan;
use crate::apply::{conflict, conflict_with_hint};
use crate::{Network, NetworkSpec, NodeId, Refusal, State};

/// Refuses a network without IPv4 and IPv6, invalid subnets, and subnets that overlap with other networks or with nodes.
pub(crate) fn check_subnets(state: &State, spec: &NetworkSpec) -> Result<(), Refusal> {
    let name = &spec.name;
    if !spec.has_ipv4() && !spec.has_ipv6() {
        return Err(conflict_with_hint(
            format!("network `{name}` has neither IPv4 nor IPv6"),
            "set `enable_ipv6: true`, or remove `enable_ipv4: false`",
        ));
    }
    lan::check_network(spec, state.networks.values().map(|other| &other.spec))?;
    for text in spec.subnets() {
        let subnet: ipnet::IpNet = text.parse().map_err(|_| {
            conflict(format!(
                "network `{name}`: `{text}` is not a subnet in CIDR notation"
            ))
        })?;
        match subnet {
            ipnet::IpNet::V4(_) if !spec.has_ipv4() => {
                return Err(conflict(format!(
                    "network `{name}` has the subnet {subnet}, but IPv4 is disabled"
                )));
            }
            // Docker also ignores IPv6 subnets if IPv6 is disabled.
            ipnet::IpNet::V6(_) if !spec.has_ipv6() => continue,
            _ => {}
        }
        let reserved = state
            .routing
            .settings
            .subnet
            .filter(|_| !name.is_of_proxy());
        if let Some(reserved) = reserved.filter(|range| crate::overlap(subnet, (*range).into())) {
            return Err(conflict_with_hint(
                format!(
                    "network `{name}`: subnet {subnet} overlaps with {reserved} of the reverse proxy"
                ),
                "choose another subnet here, or with `orc route set --subnet`",
            ));
        }
        let mut others = state
            .networks
            .values()
            .filter(|other| other.spec.name != *name);
        if let Some((other, theirs)) =
            others.find_map(|other| Some((other, other.overlap(subnet)?)))
        {
            let other_name = &other.spec.name;
            let message = format!(
                "network `{name}`: subnet {subnet} overlaps with {theirs} of network `{other_name}`"
            );
            let hint = format!(
                "to share the LAN, declare it with `external: true` and `name: {other_name}`"
            );
            let hint = (spec.is_lan() && other.spec.is_lan()).then_some(hint);
            return Err(Refusal::Conflict { message, hint });
        }
        let mut existing = state
            .networks
            .get(name)
            .filter(|old| old.spec.is_lan() == spec.is_lan())
            .into_iter()
            .flat_map(Network::subnets);
        if !existing.any(|known| known == subnet.trunc())
            && let Some(message) = node_conflict(state, spec, subnet, None)
        {
            return Err(conflict_with_hint(
                message,
                "choose another subnet, or leave it out to get a free one",
            ));
        }
    }
    Ok(())
}

/// Describes a subnet whose bridge would take the packets that nodes send to each other.
///
/// A `joining` node does not count. Its stacks are checked before and after its admission, and both checks must agree.
pub(crate) fn node_conflict(
    state: &State,
    network: &NetworkSpec,
    subnet: ipnet::IpNet,
    joining: Option<NodeId>,
) -> Option<String> {
    let cluster = state.cluster.as_ref()?;
    let range = cluster.node_subnet;
    let cause = if crate::overlap(subnet, range.into()) {
        format!("overlaps with {range}, which the nodes use in the overlay network")
    } else if network.is_lan() {
        return None;
    } else {
        let mut nodes = state.nodes.values().filter(|node| Some(node.id) != joining);
        nodes.find_map(|node| {
            let mut own = node
                .description
                .control
                .iter()
                .chain(&node.description.data);
            let address = own.find(|address| subnet.contains(&address.ip()))?.ip();
            Some(format!(
                "contains {address}, the address of {}",
                node.name()
            ))
        })?
    };
    Some(format!(
        "network `{}`: subnet {subnet} {cause}",
        network.name
    ))
}
