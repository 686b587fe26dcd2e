//! Takes over the stacks of a machine that joins. Its containers keep running, so all names, ports, subnets and task ids
//! must be free in the cluster.

mod worker;

use std::collections::{BTreeMap, BTreeSet};

use crate::apply::{Step, conflict_with_hint};
use crate::index::Index;
use crate::membership::import::Import;
use crate::stack::rules::conflict::node_conflict;
use crate::{Candidate, Event, NodeId, Refusal, Role, StackName, State, Task, Touched};

impl Step<'_> {
    /// Adds the stacks of a node to the state. The caller has checked them with [`check_import`].
    pub(crate) fn import_of_node(&mut self, mut import: Import, (node, role): (NodeId, Role)) {
        if role == Role::Worker {
            worker::confine(&mut import, node);
        }
        // A machine may have run a stack whose name means another one in the cluster.
        let state = &*self.state;
        (import.histories).retain(|name, _| !state.histories.contains_key(name));
        (import.homes).retain(|name, _| name.is_standalone() || !state.stacks.contains_key(name));
        for (name, homes) in &mut import.homes {
            homes.splice(..0, state.homes.get(name).cloned().unwrap_or_default());
        }
        let without_history = import.stacks.iter().filter(|(name, stack)| {
            !name.is_standalone() && !stack.removing && !import.histories.contains_key(name)
        });
        let without_history = Vec::from_iter(
            without_history.map(|(name, stack)| (name.clone(), stack.config_files.clone())),
        );
        let stacks = import.stacks.keys().filter(|name| !name.is_standalone());
        let stacks = Vec::from_iter(stacks.cloned());
        self.import(import);
        stacks.iter().for_each(|name| self.adopt_confinement(name));
        for (name, config_files) in without_history {
            self.start_history(&name, config_files);
        }
    }

    pub(crate) fn import(&mut self, mut import: Import) {
        // Most machines bring nothing, and then the lookup tables can stay.
        if import == Import::default() {
            return;
        }
        for stack in import.stacks.values_mut() {
            stack.version = self.version;
            for service in stack.services.values_mut() {
                service.version = self.version;
            }
        }
        import
            .tasks
            .values_mut()
            .for_each(|task| task.version = self.version);
        import
            .networks
            .values_mut()
            .for_each(|network| network.version = self.version);
        import
            .volumes
            .values_mut()
            .for_each(|volume| volume.version = self.version);
        let mut standalone = import.stacks.remove(&StackName::standalone());
        let state = &mut *self.state;
        self.events
            .extend(import.stacks.keys().cloned().map(Event::Stack));
        if let Some(own) = state.stacks.get_mut(&StackName::standalone())
            && let Some(brought) = standalone.take()
        {
            own.networks.extend(brought.networks);
            own.volumes.extend(brought.volumes);
            own.services.extend(BTreeMap::clone(&brought.services));
            own.docker_grants.extend(brought.docker_grants);
        }
        state
            .stacks
            .extend(standalone.map(|stack| (StackName::standalone(), stack)));
        state.stacks.extend(import.stacks);
        state.histories.extend(import.histories);
        let tasks: Vec<_> = import.tasks.keys().copied().collect();
        state.tasks.extend(import.tasks);
        state.networks.extend(import.networks);
        state.volumes.extend(import.volumes);
        for (stack, homes) in import.homes {
            let known = state.homes.entry(stack.clone()).or_default();
            if known.is_empty() || self.events.contains(&Event::Stack(stack)) {
                *known = homes;
            }
        }
        state.lookup = Index::of(state);
        state.touched = Touched::everything(state);
        tasks.into_iter().for_each(|id| self.add_anonymous(id));
        let with_jobs = self.state.services().filter(|(_, own)| own.spec.has_jobs());
        for key in Vec::from_iter(with_jobs.map(|(key, _)| key)) {
            self.sync_jobs(&key);
        }
        if !self.state.lookup.routes.is_empty() {
            self.touch_routes();
        }
    }
}

/// Refuses stacks that conflict with those of the cluster, or that belong to another node. The message lists all
/// conflicts.
pub(crate) fn check_import(
    state: &State,
    (node, role): (NodeId, Role),
    import: &Import,
) -> Result<(), Refusal> {
    let mut conflicts = Vec::new();
    let is_foreign = |task: &Task| task.node != node;
    if import.tasks.values().any(is_foreign) {
        conflicts.push("a container belongs to another node".to_owned());
    }
    let names = import.stacks.keys().filter(|name| !name.is_standalone());
    for name in names.filter(|name| state.stacks.contains_key(name)) {
        conflicts.push(format!("stack `{name}` exists there, too"));
    }
    for (name, network) in &import.networks {
        if state.networks.contains_key(name) {
            conflicts.push(format!("network `{name}` exists there, too"));
            continue;
        }
        for other in state.networks.values() {
            let overlap = network.subnets().find_map(|subnet| other.overlap(subnet));
            if let Some(subnet) = overlap {
                let theirs = &other.spec.name;
                conflicts.push(format!(
                    "network `{name}` overlaps with subnet {subnet} of network `{theirs}`"
                ));
            }
        }
    }
    for name in import
        .volumes
        .keys()
        .filter(|name| state.volumes.contains_key(name))
    {
        conflicts.push(format!("volume `{name}` exists there, too"));
    }
    conflicts.extend(node_conflicts(state, node, import));
    conflicts.extend(port_conflicts(state, import));
    conflicts.extend(route_conflicts(state, role, import));
    conflicts.extend(worker::services(import).filter_map(|(key, service)| {
        let to = service.spec.backup()?.to;
        match role {
            Role::Worker => Some(format!(
                "only a manager can bring `{key}`, which has `x-backup`"
            )),
            Role::Manager => (!state.targets.contains_key(&to)).then(|| {
                format!("`{key}` needs its target, so run `orc backup target add {to}` there first")
            }),
        }
    }));
    if import.tasks.keys().any(|id| state.tasks.contains_key(id)) {
        conflicts.push("a container has the same id as one there".to_owned());
    }
    if conflicts.is_empty() && role == Role::Worker {
        conflicts = worker::conflicts(state, node, import);
    }
    if conflicts.is_empty() {
        return Ok(());
    }
    Err(conflict_with_hint(
        format!("its stacks do not fit: {}", conflicts.join("; ")),
        "`--recreate STACK` gives a stack new containers and subnets; take stacks with a taken name, port or declared subnet down first",
    ))
}

/// Refuses a machine whose address the nodes would route to containers instead.
pub(crate) fn check_address(state: &State, candidate: &Candidate) -> Result<(), Refusal> {
    let Some(cluster) = state.cluster.as_ref() else {
        return Ok(());
    };
    let description = &candidate.description;
    for address in description
        .control
        .iter()
        .chain(&description.data)
        .map(std::net::SocketAddr::ip)
    {
        if ipnet::IpNet::from(cluster.node_subnet).contains(&address) {
            return Err(conflict_with_hint(
                format!(
                    "its address {address} is in {}, which the nodes use in the overlay network",
                    cluster.node_subnet
                ),
                "join with another address of the machine: `orc join --advertise ADDRESS`",
            ));
        }
        // The subnet of a `macvlan` or `ipvlan` network is usually that of the nodes.
        let networks = state.networks.iter();
        for (name, network) in networks.filter(|(_, network)| !network.spec.is_lan()) {
            if let Some(subnet) = network.subnets().find(|subnet| subnet.contains(&address)) {
                return Err(conflict_with_hint(
                    format!("its address {address} is in subnet {subnet} of network `{name}`"),
                    "give the network another subnet with `ipam` in its Compose file, or join with another address: `orc join --advertise ADDRESS`",
                ));
            }
        }
    }
    Ok(())
}

/// Checks the declared subnets, too, because `--recreate` keeps them.
fn node_conflicts(state: &State, node: NodeId, import: &Import) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for network in import.networks.values() {
        let subnets = network.subnets();
        found.extend(
            subnets.filter_map(|subnet| node_conflict(state, &network.spec, subnet, Some(node))),
        );
    }
    for spec in import.stacks.values().flat_map(|own| own.networks.values()) {
        let subnets = spec.subnets().filter_map(|text| text.parse().ok());
        found.extend(subnets.filter_map(|subnet| node_conflict(state, spec, subnet, Some(node))));
    }
    found
}

fn port_conflicts(state: &State, import: &Import) -> Vec<String> {
    let taken: Vec<_> = state
        .services()
        .flat_map(|(key, service)| {
            let ports = service.claimed_ports().into_iter();
            ports.map(move |port| (key.clone(), port))
        })
        .collect();
    let mut conflicts = Vec::new();
    for (stack, value) in &import.stacks {
        for (name, service) in &value.services {
            let own = service.claimed_ports();
            let both = taken
                .iter()
                .find(|(_, port)| own.iter().any(|own| own.collides_with(port)));
            conflicts.extend(both.map(|(other, port)| {
                format!(
                    "port {} of service `{stack}/{name}` is published by `{other}`",
                    port.host_port
                )
            }));
        }
    }
    conflicts
}

fn route_conflicts(state: &State, role: Role, import: &Import) -> Vec<String> {
    let mut conflicts = Vec::new();
    if import.stacks.keys().any(StackName::is_system) {
        conflicts.push("they include the proxy or the dashboard".to_owned());
    }
    let services = Vec::from_iter(worker::services(import));
    let logins = services.iter().filter(|(key, _)| {
        role == Role::Worker && state.lookup.routes.users_of(key).next().is_some()
    });
    conflicts.extend(logins.map(|(key, _)| {
        format!("only a manager can bring `{key}`, which admits the requests of a route")
    }));
    let specs = || services.iter().flat_map(|(_, service)| service.specs());
    let ids = BTreeSet::from_iter(
        specs()
            .flat_map(|spec| spec.routes())
            .map(|route| crate::routes::claim_of(&route)),
    );
    if ids.is_empty() {
        return conflicts;
    }
    let taken = state.claimed_routes();
    let owner = |id| taken.get(id)?.keys().next_back();
    conflicts.extend(ids.iter().filter_map(|id| match owner(id) {
        Some(owner) => Some(format!("the route `{id}` belongs to `{owner}`")),
        None => {
            (role == Role::Worker).then(|| format!("only a manager can bring the route `{id}`"))
        }
    }));
    let external = specs()
        .flat_map(|spec| spec.route_files())
        .filter(|key| !state.files.contains_key(*key));
    conflicts.extend(BTreeSet::from_iter(external).into_iter().map(|key| {
        let missing = crate::files::rules::missing(key).with_hint();
        format!("a route needs a file that the cluster lacks: {missing}")
    }));
    let all = state.services().chain(services);
    let ports = state.check_proxy_ports(&state.routing.settings, Vec::new(), all);
    conflicts.extend(ports.err().map(|refusal| refusal.to_string()));
    conflicts
}
