//! Checks `macvlan` and `ipvlan` networks, and the services in them. Only the state knows the drivers of external networks.

use std::sync::Arc;

use crate::apply::{conflict, conflict_with_hint};
use crate::network::lan::{Driver, is_lan_only};
use crate::{ApplyStack, NetworkSpec, Refusal, ServiceSpec, StackSpec, State};

/// Refuses invalid options, and a parent interface that another network uses in a way that excludes this one.
pub(crate) fn check_network<'a>(
    spec: &NetworkSpec,
    others: impl Iterator<Item = &'a NetworkSpec>,
) -> Result<(), Refusal> {
    if !spec.is_lan() {
        return Ok(());
    }
    spec.options().map_err(conflict)?;
    let Some((driver, parent)) = spec.lan().and_then(|lan| Some((lan.driver, lan.parent?))) else {
        return Ok(());
    };
    for other in others.filter(|other| other.name != spec.name) {
        let Some(lan) = other
            .lan()
            .filter(|lan| lan.parent.as_ref() == Some(&parent))
        else {
            continue;
        };
        // The kernel keeps the mode and the flag of `ipvlan` once for each parent.
        let can_share = driver.has_own_mac() && lan.driver.has_own_mac()
            || matches!(driver, Driver::Ipvlan { .. }) && driver == lan.driver;
        if !can_share {
            return Err(conflict_with_hint(
                format!(
                    "network `{}` cannot share the parent interface `{parent}` with network `{}`",
                    spec.name, other.name
                ),
                "networks on one parent need the same driver and `ipvlan` options, and `passthru` needs a parent of its own",
            ));
        }
    }
    Ok(())
}

/// Checks the networks of a request against each other, and refuses routes and MAC addresses that cannot work.
pub(crate) fn check_stack(state: &State, request: &ApplyStack) -> Result<(), Refusal> {
    let stack = &request.spec;
    for spec in stack.networks.values() {
        check_network(spec, stack.networks.values())?;
    }
    let services = stack.services.iter();
    for (name, spec) in services.filter(|(name, _)| request.selects(name)) {
        let networks = networks_of(state, stack, spec);
        if is_lan_only(networks.iter().map(|network| &network.compose))
            && spec.routes().iter().any(|route| route.redirect.is_none())
        {
            return Err(conflict_with_hint(
                format!(
                    "the proxy cannot reach service `{name}` through a `macvlan` or `ipvlan` network"
                ),
                "also add the service to a bridge network, such as `default`",
            ));
        }
        for (index, network) in networks.into_iter().enumerate() {
            let has_mac = spec.networks[&network.name].mac.is_some()
                || index == 0 && spec.compose.mac_address.is_some();
            if has_mac && network.lan().is_some_and(|lan| !lan.driver.has_own_mac()) {
                return Err(conflict_with_hint(
                    format!(
                        "service `{name}` cannot have a `mac_address` in network `{}`, whose containers share that of the parent interface",
                        network.name
                    ),
                    "remove `mac_address`, or use the `macvlan` driver in `bridge` mode",
                ));
            }
        }
    }
    Ok(())
}

/// Drops the published ports of services that the host cannot reach. As in Docker, they must not occupy host ports.
pub(crate) fn drop_unreachable_ports(state: &State, stack: &mut StackSpec) {
    let unreachable = stack.services.iter().filter(|(_, spec)| {
        let networks = || networks_of(state, stack, spec).into_iter();
        !spec.compose.ports.is_empty() && is_lan_only(networks().map(|network| &network.compose))
    });
    for name in Vec::from_iter(unreachable.map(|(name, _)| name.clone())) {
        if let Some(spec) = stack.services.get_mut(&name) {
            Arc::make_mut(spec).compose.ports.clear();
        }
    }
}

/// Drops the ports that [`drop_unreachable_ports`] would drop if all external networks were LANs. Without the state, a
/// conflict between such ports is not certain.
pub(crate) fn drop_uncertain_ports(stack: &mut StackSpec) {
    let mut assumed = stack.clone();
    for network in assumed.networks.values_mut() {
        if std::mem::take(&mut network.compose.external) {
            network.compose.driver = Some("macvlan".to_owned());
        }
    }
    drop_unreachable_ports(&State::new(), &mut assumed);
    stack.services = assumed.services;
}

/// Refuses these networks to a restricted source or a user, even with a permit: the host's firewall does not see their packets.
pub(crate) fn check_restricted(
    state: &State,
    stack: &StackSpec,
    reason: &str,
) -> Result<(), Refusal> {
    let declared = stack.networks.values();
    let mut existing = declared.filter_map(|spec| state.networks.get(&spec.name));
    match existing.find(|network| network.spec.is_lan()) {
        Some(network) => Err(conflict(format!(
            "network `{}` gives direct access to the node's LAN, and {reason}",
            network.spec.name
        ))),
        None => Ok(()),
    }
}

/// Returns the networks of a service in the order of its interfaces.
fn networks_of<'a>(
    state: &'a State,
    stack: &'a StackSpec,
    spec: &ServiceSpec,
) -> Vec<&'a NetworkSpec> {
    let names = spec.networks_in_order().into_iter().map(|(name, _)| name);
    names
        .filter_map(|name| state.spec_of_network(&stack.name, stack.networks.values(), name))
        .collect()
}
