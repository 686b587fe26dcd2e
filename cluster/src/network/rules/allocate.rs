//! Reserves addresses and host ports for services, as decided by the scheduler.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::apply::{Step, check_version, conflict};
use crate::stack::rules::claims::is_shareable;
use crate::task::rules::decision::find_service;
use crate::{Addresses, NetworkName, Refusal, Service, ServiceKey, State, Version};

impl Step<'_> {
    pub(crate) fn grow_network(
        &mut self,
        name: &NetworkName,
        subnet: ipnet::Ipv4Net,
    ) -> Result<(), Refusal> {
        let state = &mut *self.state;
        // Its services wait for addresses, and must be checked again after a refusal, too.
        state
            .touched
            .services
            .extend(state.lookup.services_of_network(name).cloned());
        let is_free = state
            .networks
            .values()
            .all(|other| other.overlap(subnet.into()).is_none());
        let Some(network) = state.networks.get_mut(name).filter(|_| is_free) else {
            return Err(conflict(format!(
                "cannot add subnet {subnet} to network `{name}`"
            )));
        };
        network.further_subnets.push(subnet);
        network.version = self.version;
        self.touch_network(name);
        Ok(())
    }

    pub(crate) fn allocate(
        &mut self,
        key: &ServiceKey,
        version: Version,
        addresses: BTreeMap<u32, BTreeMap<NetworkName, Addresses>>,
        vips: BTreeMap<NetworkName, IpAddr>,
        host_ports: BTreeMap<String, u16>,
    ) -> Result<(), Refusal> {
        let service = find_service(self.state, key)?;
        check_version(|| format!("service {key}"), version, service.version)?;
        check_addresses(self.state, key, &addresses, &vips)?;
        check_host_ports(self.state, key, service, &host_ports)?;
        let State { stacks, lookup, .. } = &mut *self.state;
        let stack = stacks.get_mut(&key.stack);
        let Some(service) = stack.and_then(|stack| stack.services.get_mut(&key.service)) else {
            return Ok(());
        };
        // Without `endpoint_mode`, nobody has been told to restart the clients.
        for network in vips
            .keys()
            .filter(|_| service.spec.endpoint_mode().is_none())
        {
            let slots = service
                .slots
                .values()
                .filter_map(|slot| slot.addresses.get(network));
            for address in slots.flat_map(Addresses::each) {
                if service
                    .cached_addresses
                    .entry(network.clone())
                    .or_default()
                    .insert(address)
                {
                    lookup.add_addresses(network, [address]);
                }
            }
        }
        for (slot, mut addresses) in addresses {
            let slot = service.slots.entry(slot).or_default();
            for (network, new) in &addresses {
                lookup.add_addresses(network, new.each());
                if let Some(old) = slot.addresses.get(network) {
                    lookup.remove_addresses(network, old.each());
                }
            }
            slot.addresses.append(&mut addresses);
        }
        for (network, new) in vips {
            lookup.add_addresses(&network, [new]);
            lookup.remove_addresses(&network, service.vips.insert(network.clone(), new));
        }
        service.host_ports.extend(host_ports);
        self.touch_allocations(key);
        self.update_container_task(key);
        Ok(())
    }
}

/// Refuses addresses outside their network, and those that another slot or service has.
fn check_addresses(
    state: &State,
    key: &ServiceKey,
    addresses: &BTreeMap<u32, BTreeMap<NetworkName, Addresses>>,
    vips: &BTreeMap<NetworkName, IpAddr>,
) -> Result<(), Refusal> {
    let new = addresses.iter().flat_map(|(slot, addresses)| {
        addresses
            .iter()
            .flat_map(move |(network, both)| both.each().map(move |ip| (network, ip, *slot)))
    });
    let vips = vips.iter().map(|(network, address)| (network, *address, 0));
    let mut seen = BTreeMap::new();
    for (name, address, slot) in new.chain(vips) {
        let Some(network) = state.networks.get(name) else {
            return Err(Refusal::NotFound {
                object: format!("network `{name}`"),
            });
        };
        if !network.is_usable_address(address) {
            return Err(conflict(format!(
                "a container in network `{name}` cannot have the address {address}"
            )));
        }
        let is_used = state
            .used_addresses(name)
            .is_some_and(|used| used.contains(address));
        let owner = match seen.insert((address, name), slot) {
            Some(other_slot) => Some((key.clone(), other_slot)),
            None if is_used => state.addresses_in(name).remove(&address),
            None => None,
        };
        match owner {
            Some((other, other_slot)) if (&other, other_slot) != (key, slot) => {
                return Err(conflict(format!(
                    "{address} is already used by {other}.{other_slot}"
                )));
            }
            _ => {}
        }
    }
    Ok(())
}

fn check_host_ports(
    state: &State,
    key: &ServiceKey,
    service: &Service,
    host_ports: &BTreeMap<String, u16>,
) -> Result<(), Refusal> {
    if host_ports.is_empty() {
        return Ok(());
    }
    let mut after = service.clone();
    after.host_ports.extend(host_ports.clone());
    let ports = after.declared_ports();
    let mut sorted = BTreeMap::new();
    for port in &ports {
        if sorted
            .insert((port.host_port, &port.protocol, port.host_ip), port)
            .is_some()
        {
            return Err(conflict(format!(
                "host port {}/{} would be assigned twice",
                port.host_port, port.protocol
            )));
        }
    }
    let others = state.services().filter(|(other, _)| other != key);
    for (other, service) in others {
        for port in service.claimed_ports() {
            let shareable = state.has_several_nodes() && is_shareable(&service.spec, &port);
            if ports.iter().any(|new| {
                new.collides_with(&port) && !(shareable && is_shareable(&after.spec, new))
            }) {
                return Err(conflict(format!(
                    "host port {}/{} is already used by {other}",
                    port.host_port, port.protocol
                )));
            }
        }
    }
    Ok(())
}

impl State {
    /// Returns the addresses in use in a network, with their service and slot. Virtual addresses have slot 0.
    #[must_use]
    pub fn addresses_in(&self, network: &NetworkName) -> BTreeMap<IpAddr, (ServiceKey, u32)> {
        let mut taken = BTreeMap::new();
        for key in self.services_in(network).collect::<BTreeSet<_>>() {
            let Some(service) = self.service(key) else {
                continue;
            };
            let cached = service.cached_addresses.get(network).into_iter().flatten();
            taken.extend(cached.map(|ip| (*ip, (key.clone(), 0))));
            for (slot, value) in &service.slots {
                if let Some(addresses) = value.addresses.get(network) {
                    taken.extend(addresses.each().map(|ip| (ip, (key.clone(), *slot))));
                }
            }
            let former = service
                .former
                .iter()
                .filter_map(|former| former.vips.get(network));
            for vip in service.vips.get(network).into_iter().chain(former) {
                taken.insert(*vip, (key.clone(), 0));
            }
        }
        for task in self.tasks_in(network) {
            for endpoint in task
                .endpoints
                .iter()
                .filter(|endpoint| endpoint.network == *network)
            {
                for ip in endpoint.addresses().each() {
                    taken
                        .entry(ip)
                        .or_insert_with(|| (task.service.clone(), task.slot));
                }
            }
        }
        taken
    }
}
