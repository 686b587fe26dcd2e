//! Keeps what a worker brings on its machine. Anybody with a token can send any [`Import`], not only that of a real machine.
//!
//! References from the import to the cluster's objects are therefore rejected, and the imported specs are marked as
//! untrusted (`brought`). Placement, published ports, spare images and the Docker API all respect that mark.

use std::collections::BTreeSet;

use ipnet::IpNet;

use crate::stack::rules::conflict::check_replicas;
use crate::{
    Import, Network, NetworkName, NetworkSpec, NodeId, Service, ServiceKey, ServiceSpec, StackName,
    State, Templates,
};

/// Marks all specs, and drops what could start other specs or reach other services.
pub(crate) fn confine(import: &mut Import, node: NodeId) {
    import.histories.clear();
    let own = BTreeSet::from_iter(services(import).map(|(key, _)| key));
    for stack in import.stacks.values_mut() {
        stack.docker_grants.retain(|key| own.contains(key));
        stack.maintenance = None;
        for service in stack.services.values_mut() {
            let previous = (service.update.as_mut()).map(|update| &mut update.previous_spec);
            let former = service.former.as_mut().map(|former| &mut former.spec);
            let specs = [&mut service.spec]
                .into_iter()
                .chain(previous)
                .chain(former);
            specs.for_each(|spec| spec.mark_as_brought(node));
        }
    }
    // A stack of the cluster must not start on such a volume by accident.
    for volume in import.volumes.values_mut() {
        let is_left = !volume.stack.is_standalone() && !import.stacks.contains_key(&volume.stack);
        volume.tracking.is_undeclared |= is_left;
        volume.tracking.is_foreign = is_left;
    }
    for task in import.tasks.values_mut() {
        task.spec.mark_as_brought(node);
        task.moves_to = None;
    }
}

/// Returns all references to objects of the cluster.
pub(crate) fn conflicts(state: &State, node: NodeId, import: &Import) -> Vec<String> {
    let mut found = BTreeSet::new();
    if !is_consistent(import) {
        found.insert("they refer to objects that they do not contain".to_owned());
    }
    let others = named_nodes(import).filter(|id| *id != node);
    let others = others.filter_map(|id| state.nodes.get(&id));
    found.extend(others.map(|other| format!("they have data or tasks on {}", other.name())));
    let mut taken = |kind: &str, name: &str, is_taken: bool| {
        found.extend(is_taken.then(|| format!("{kind} `{name}` exists there, too")));
    };
    let standalone = state.stacks.get(&StackName::standalone());
    for (name, stack) in &import.stacks {
        taken("stack", &name.0, state.owner_of(name).is_some());
        let known = standalone.filter(|_| name.is_standalone());
        for (key, NetworkSpec { name, .. }) in &stack.networks {
            let is_declared = known.is_some_and(|known| known.networks.contains_key(key));
            let exists = state.networks.contains_key(name);
            taken(
                "network",
                &name.0,
                exists || is_declared && !name.is_shared(),
            );
        }
        for (key, spec) in &stack.volumes {
            let is_declared = known.is_some_and(|known| known.volumes.contains_key(key));
            let exists = state.volumes.contains_key(&spec.name);
            taken("volume", &spec.name.0, exists || is_declared);
        }
    }
    let shared = NetworkName::shared();
    let mut specs = services(import).flat_map(|(_, service)| service.specs());
    let uses_shared = specs.any(|spec| spec.networks.contains_key(&shared));
    taken(
        "network",
        &shared.0,
        uses_shared && state.networks.contains_key(&shared),
    );
    let containers = BTreeSet::from_iter(state.tasks.values().map(|task| task.standard_name()));
    for (key, service) in services(import) {
        taken("container", &key.service, state.service(&key).is_some());
        if let Err(refusal) = check_replicas(&key, &service.spec, service.replicas) {
            return vec![refusal.to_string()];
        }
        let slots = service
            .specs()
            .flat_map(|spec| (1..=service.replicas).map(move |slot| (spec, slot)));
        for (spec, slot) in slots {
            let name = spec.standard_name(&key, slot);
            taken("container", &name, containers.contains(&name));
            for (_, name) in Templates::of_slot(&key, spec, slot).volumes() {
                taken("volume", &name.0, state.volumes.contains_key(&name));
            }
        }
    }
    for task in import.tasks.values() {
        let replaced = task.replaces.filter(|id| state.tasks.contains_key(id));
        taken(
            "task",
            &replaced.unwrap_or(task.id).to_string(),
            replaced.is_some(),
        );
        for name in task.volumes() {
            taken("volume", &name.0, state.volumes.contains_key(name));
        }
    }
    let networks = import.networks.values();
    let lans = networks.clone().filter(|network| network.spec.is_lan());
    found.extend(lans.filter_map(|network| network.spec.options().err()));
    found.extend(networks.filter_map(|network| subnet_conflict(state, node, network)));
    found.into_iter().collect()
}

pub(crate) fn services(import: &Import) -> impl Iterator<Item = (ServiceKey, &Service)> {
    import.stacks.iter().flat_map(|(name, stack)| {
        let services = stack.services.iter();
        services.map(move |(service, value)| (ServiceKey::new(name, service), value))
    })
}

/// Returns whether each object has its own name as its key, and uses only what the machine brings or declares.
fn is_consistent(import: &Import) -> bool {
    let stacks = || import.stacks.values();
    let networks = stacks().flat_map(|stack| stack.networks.values().map(|spec| &spec.name));
    let networks = BTreeSet::from_iter(networks.chain(import.networks.keys()));
    let volumes = stacks().flat_map(|stack| stack.volumes.values().map(|spec| &spec.name));
    let volumes = BTreeSet::from_iter(volumes.chain(import.volumes.keys()));
    let is_closed = |spec: &ServiceSpec| {
        (spec.networks.keys()).all(|name| networks.contains(name) || name.is_shared())
            && spec.volumes.values().all(|name| volumes.contains(name))
    };
    let keys = BTreeSet::from_iter(services(import).map(|(key, _)| key));
    let mut specs = services(import).flat_map(|(_, service)| service.specs());
    let mut joined = services(import).flat_map(|(_, service)| service.networks());
    specs.all(|spec| is_closed(spec))
        && joined.all(|name| networks.contains(name) || name.is_shared())
        && import.tasks.iter().all(|(id, task)| {
            let mut endpoints = task.endpoints.iter();
            *id == task.id
                && keys.contains(&task.service)
                && is_closed(&task.spec)
                && endpoints.all(|endpoint| import.networks.contains_key(&endpoint.network))
        })
        && (import.networks.iter()).all(|(name, network)| *name == network.spec.name)
        && import
            .volumes
            .iter()
            .all(|(name, volume)| *name == volume.spec.name && volume.tracking.owner.is_none())
}

fn named_nodes(import: &Import) -> impl Iterator<Item = NodeId> {
    let of_services = services(import).flat_map(|(_, service)| {
        let slots = service.slots.values().filter_map(|slot| slot.node);
        slots.chain(service.home)
    });
    let of_volumes = import.volumes.values().flat_map(|volume| {
        let tracking = &volume.tracking;
        let moving = (tracking.moving.iter()).flat_map(|moving| [moving.from, moving.to]);
        (volume.nodes().chain(moving)).chain(tracking.discarded.iter().copied())
    });
    let of_networks = import.networks.values().flat_map(|network| &network.nodes);
    let of_homes = import.homes.values().flatten().map(|home| home.node);
    (of_services.chain(of_volumes))
        .chain(of_networks.copied())
        .chain(of_homes)
}

/// Refuses a subnet that the network's spec does not show, and that would take routes from other nodes. It would stay after a
/// manager has applied a harmless file.
fn subnet_conflict(state: &State, node: NodeId, network: &Network) -> Option<String> {
    let spec = &network.spec;
    let declared = spec.subnets().filter_map(|text| text.parse::<IpNet>().ok());
    let declared = Vec::from_iter(declared.filter(|_| !spec.name.is_shared()));
    let others = state.nodes.values().filter(|other| other.id != node);
    let routes = others.flat_map(|other| other.description.routes.iter().copied());
    let routes = Vec::from_iter(routes);
    let is_private = |subnet: &IpNet| match subnet {
        IpNet::V4(net) => net.network().is_private() && net.broadcast().is_private(),
        IpNet::V6(net) => net.network().is_unique_local() && net.broadcast().is_unique_local(),
    };
    let is_free = |subnet: &IpNet| {
        is_private(subnet) && !routes.iter().any(|own| crate::overlap(*own, *subnet))
    };
    let subnet = network
        .subnets()
        .find(|subnet| !declared.iter().any(|own| own.trunc() == *subnet) && !is_free(subnet))?;
    Some(format!(
        "network `{}` has the subnet {subnet}, which other nodes route elsewhere",
        spec.name
    ))
}
