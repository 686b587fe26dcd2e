//! Allocates what a slot needs before it gets a task: addresses, host ports, and virtual addresses
//! of its service. A slot gets everything or nothing, and keeps what it has.

mod address;
mod pool;
mod port;
mod subnet;

use std::collections::BTreeMap;
use std::net::IpAddr;

use cluster::view::PublishedPort;
use cluster::{Addresses, ChangeKind, NetworkName, Service, ServiceKey, StackName};

pub(crate) use self::pool::{Pool, check_limits};
use crate::decide::Round;
use crate::wait::WaitReason;

/// Allocations that slots of a service need in addition to those they have.
#[derive(Default)]
pub(crate) struct NewAllocations {
    addresses: BTreeMap<u32, BTreeMap<NetworkName, Addresses>>,
    vips: BTreeMap<NetworkName, IpAddr>,
    host_ports: BTreeMap<String, PublishedPort>,
    /// The results of [`usable_network`], which are the same for all slots.
    networks: BTreeMap<NetworkName, Result<cluster::Network, WaitReason>>,
}

/// Allocates subnets for the networks that a stack declares, if they do not exist or must be
/// recreated.
pub(crate) fn networks(round: &mut Round<'_>, stack: &StackName) {
    let state = round.state;
    let Some(value) = state.stacks.get(stack).filter(|value| !value.removing) else {
        return;
    };
    for spec in value
        .networks
        .values()
        .filter(|spec| !spec.compose.external)
    {
        // Another stack may have created a shared network in this round.
        let found = round.allocations.network(&spec.name);
        let shared = found.is_some_and(|found| found.stack != *stack && !found.removing);
        if shared || found.is_some_and(|found| found.spec == *spec) || !state.is_vacant(&spec.name)
        {
            continue;
        }
        if let Ok(network) = subnet::choose(round, stack, spec) {
            round
                .allocations
                .networks
                .insert(spec.name.clone(), network.clone());
            round
                .changes
                .push(ChangeKind::PutNetwork(Box::new(network)));
        }
    }
}

impl NewAllocations {
    /// Returns what one more slot needs in addition to what it and its service have, without
    /// reserving it.
    ///
    /// With `is_beside`, the current task of the slot keeps its addresses, so the new task gets
    /// others. With `starts_later`, the new task starts after the old one has stopped, and ignores
    /// networks that are recreated then.
    pub(crate) fn for_slot(
        &mut self,
        round: &mut Round<'_>,
        key: &ServiceKey,
        service: &Service,
        (slot, is_beside, starts_later): (u32, bool, bool),
    ) -> Result<NewAllocations, WaitReason> {
        check_volumes(round, key, service, slot)?;
        let mut new = NewAllocations::default();
        let mut addresses = BTreeMap::new();
        let is_new_standalone =
            service.spec.standalone().is_some() && round.state.tasks_of(key).next().is_none();
        for (name, attachment) in &service.spec.networks {
            if starts_later && is_outdated(round, key, name) {
                continue;
            }
            let network = self
                .networks
                .entry(name.clone())
                .or_insert_with(|| usable_network(round, key, name));
            let network = network.as_ref().map_err(Clone::clone)?;
            let (state, reserved) = (round.state, &Pool::of(round, network).reserved);
            let current = service
                .slots
                .get(&slot)
                .and_then(|slot| slot.addresses.get(name));
            let fits = |current: &Addresses| {
                address::fits(network, attachment, *current)
                    && !(current.each().any(|own| reserved.contains(&own))
                        && address::is_fixed_elsewhere(state, name, (key, attachment), *current))
            };
            if is_beside || !current.is_some_and(fits) {
                match address::choose(round, network, attachment, service) {
                    // Docker Compose creates a container before it removes the one that has the address. Only the start waits.
                    Err(reason) if !reason.permanent && is_new_standalone => continue,
                    chosen => addresses.insert(name.clone(), chosen?),
                };
            }
            let has_vip = service.vips.contains_key(name) || self.vips.contains_key(name);
            // The packets of a LAN pass no load balancer, so names lead to the replicas there.
            let wants_vip = service.spec.wants_virtual_address() && !key.stack.is_system();
            if wants_vip && !has_vip && !network.spec.is_lan() {
                let vip = address::choose_virtual(round, network, addresses.get(name))?;
                new.vips.insert(name.clone(), vip);
            }
        }
        if !addresses.is_empty() {
            new.addresses.insert(slot, addresses);
        }
        new.host_ports = port::choose(round, service, slot, &self.host_ports)?;
        Ok(new)
    }

    /// Reserves the allocations of a new task, so that nothing else gets them in this round.
    pub(crate) fn reserve(&mut self, round: &mut Round<'_>, new: NewAllocations) {
        round.allocations.tasks += 1;
        for name in self.networks.keys() {
            let Some(pool) = round.allocations.pools.get_mut(name) else {
                continue;
            };
            let own = new
                .addresses
                .values()
                .filter_map(|slot| slot.get(name))
                .flat_map(Addresses::each);
            own.chain(new.vips.get(name).copied())
                .for_each(|address| pool.take(address));
            pool.endpoints += 1;
        }
        for port in new.host_ports.values() {
            round.allocations.reserve_port(port.clone());
        }
        self.addresses.extend(new.addresses);
        self.vips.extend(new.vips);
        self.host_ports.extend(new.host_ports);
    }

    /// Returns the change that stores the allocations, or `None` if there are none.
    pub(crate) fn into_change(self, key: &ServiceKey, service: &Service) -> Option<ChangeKind> {
        if self.addresses.is_empty() && self.vips.is_empty() && self.host_ports.is_empty() {
            return None;
        }
        Some(ChangeKind::Allocate {
            service: key.clone(),
            version: service.version,
            addresses: self.addresses,
            vips: self.vips,
            host_ports: self
                .host_ports
                .into_iter()
                .map(|(key, port)| (key, port.host_port))
                .collect(),
        })
    }
}

fn check_volumes(
    round: &Round<'_>,
    key: &ServiceKey,
    service: &Service,
    slot: u32,
) -> Result<(), WaitReason> {
    let own = cluster::Templates::of_slot(key, &service.spec, slot);
    let own: BTreeMap<_, _> = own.volumes().collect();
    for declared in service.spec.volumes.values() {
        let name = own.get(declared).unwrap_or(declared);
        let is_external = || {
            let mut volumes = round
                .state
                .stacks
                .get(&key.stack)
                .into_iter()
                .flat_map(|stack| stack.volumes.values());
            volumes.any(|spec| spec.name == *declared && spec.compose.external)
                && !cluster::has_template(&name.0)
        };
        match round.state.volumes.get(name) {
            Some(volume) if !volume.removing => {}
            None if own.contains_key(declared) && is_external() => {
                return Err(WaitReason::permanent(format!(
                    "external volume `{name}` does not exist"
                )));
            }
            None if own.contains_key(declared) => {}
            Some(volume) => {
                let text = format!("waiting for volume `{name}` to be deleted");
                return Err(match volume.nodes().find(|node| round.is_lost(*node)) {
                    Some(node) => WaitReason::transient(format!(
                        "{text} on node `{}`, which is down",
                        round.name_of(node)
                    ))
                    .until_a_node_fits(),
                    None => WaitReason::transient(text),
                });
            }
            None => {
                return Err(WaitReason::transient(format!(
                    "waiting for volume `{name}`, which does not exist"
                )));
            }
        }
    }
    Ok(())
}

/// Returns whether a network differs from its spec and is not recreated in this round.
fn is_outdated(round: &Round<'_>, key: &ServiceKey, name: &NetworkName) -> bool {
    !round.allocations.networks.contains_key(name) && round.state.is_outdated(&key.stack, name)
}

/// Returns whether a service may be in a network that its stack does not declare. Only containers that Docker's API has
/// created or connected may, and those that a worker has brought only keep their networks.
fn may_visit(state: &cluster::State, key: &ServiceKey, name: &NetworkName) -> bool {
    let is_trusted = |service: &Service| service.spec.brought_by().is_none();
    let mut endpoints = state.tasks_of(key).flat_map(|task| &task.endpoints);
    let is_connected = |service: &Service| {
        let mut connections = service.connections.values();
        connections.any(|networks| networks.contains_key(name))
    };
    (key.stack.is_standalone() || state.service(key).is_some_and(is_connected))
        && (state.service(key).is_some_and(is_trusted) || endpoints.any(|own| own.network == *name))
}

/// Returns a network that the service's tasks can join: it exists and matches its spec.
pub(crate) fn usable_network(
    round: &mut Round<'_>,
    key: &ServiceKey,
    name: &NetworkName,
) -> Result<cluster::Network, WaitReason> {
    let stack = round.state.stacks.get(&key.stack);
    let spec = stack.and_then(|stack| stack.networks.values().find(|spec| spec.name == *name));
    let may_join = spec.is_some() || may_visit(round.state, key, name);
    match (round.allocations.network(name).filter(|_| may_join), spec) {
        (Some(network), _) if round.state.is_as_declared(network) => Ok(network.clone()),
        (Some(_), _) if spec.is_none() || !round.state.is_vacant(name) => {
            Err(WaitReason::transient(format!(
                "waiting to recreate network `{name}`: containers still use it"
            )))
        }
        (_, Some(spec)) if !spec.compose.external => {
            match subnet::choose(round, &key.stack, spec) {
                Err(reason) => Err(reason),
                Ok(_) => Err(WaitReason::transient(format!(
                    "waiting for network `{name}`"
                ))),
            }
        }
        _ => Err(WaitReason::permanent(format!(
            "network `{name}` does not exist"
        ))),
    }
}
