//! The addresses of a network during a round, and the limits for the number of tasks.

use std::collections::BTreeSet;
use std::net::IpAddr;

use cluster::limits::{ENDPOINTS, TASKS};
use cluster::{AddressSet, Network, Service, State};

use crate::decide::Round;
use crate::wait::WaitReason;

/// The addresses of a network, including those that this round allocates.
pub(crate) struct Pool {
    pub(super) used: AddressSet,
    /// The addresses that are used or reserved.
    pub(super) unavailable: AddressSet,
    pub(super) reserved: BTreeSet<IpAddr>,
    /// The number of tasks in the network.
    pub(super) endpoints: usize,
}

impl Pool {
    pub(super) fn of<'r>(round: &'r mut Round<'_>, network: &Network) -> &'r mut Self {
        let (state, name) = (round.state, &network.spec.name);
        round
            .allocations
            .pools
            .entry(name.clone())
            .or_insert_with(|| {
                let used = state.used_addresses(name).cloned().unwrap_or_default();
                let (mut unavailable, reserved) =
                    (used.clone(), reserved_addresses(state, network));
                for address in &reserved {
                    unavailable.insert(*address);
                }
                Self {
                    used,
                    unavailable,
                    reserved,
                    endpoints: state.endpoint_count(name),
                }
            })
    }

    pub(super) fn take(&mut self, address: IpAddr) {
        self.used.insert(address);
        self.unavailable.insert(address);
    }
}

/// Checks that the cluster and the networks of a service have room for one more task.
pub(crate) fn check_limits(round: &Round<'_>, service: &Service) -> Result<(), WaitReason> {
    let is_full = |name: &&cluster::NetworkName| {
        let pool = round.allocations.pools.get(*name);
        pool.is_some_and(|pool| pool.endpoints >= ENDPOINTS)
    };
    let text = match service.spec.networks.keys().find(is_full) {
        Some(name) => format!("network `{name}` has reached its limit of {ENDPOINTS} containers"),
        None if round.allocations.tasks >= TASKS => {
            format!("the cluster has reached its limit of {TASKS} containers")
        }
        None => return Ok(()),
    };
    Err(WaitReason::permanent(text))
}

/// Returns addresses that are never chosen automatically: gateways, `aux_addresses`, fixed
/// addresses, and those that the nodes have on a LAN.
fn reserved_addresses(state: &State, network: &Network) -> BTreeSet<IpAddr> {
    let name = &network.spec.name;
    let places = state
        .services_in(name)
        .filter_map(|key| state.service(key)?.spec.networks.get(name));
    let asked = places.flat_map(|place| [place.ipv4, place.ipv6]).flatten();
    let pools = network
        .spec
        .compose
        .ipam
        .iter()
        .flat_map(|ipam| &ipam.config);
    let aux = pools
        .flat_map(|pool| pool.aux_addresses.values())
        .filter_map(|text| text.parse().ok());
    let stacks: BTreeSet<_> = state.services_in(name).map(|key| &key.stack).collect();
    let in_files = stacks
        .into_iter()
        .filter_map(|stack| state.stacks.get(stack))
        .flat_map(|stack| {
            let is_here = |key: &String| {
                stack
                    .networks
                    .get(key)
                    .is_some_and(|spec| spec.name == *name)
            };
            stack
                .fixed_addresses
                .iter()
                .filter(move |(key, _)| is_here(key))
        });
    let asked = asked.chain(in_files.flat_map(|(_, addresses)| addresses.iter().copied()));
    let nodes = network.spec.is_lan().then(|| state.nodes.values());
    let of_nodes = nodes
        .into_iter()
        .flatten()
        .flat_map(|node| node.description.addresses.iter().copied());
    aux.chain(asked)
        .chain(network.gateways())
        .chain(of_nodes)
        .collect()
}
