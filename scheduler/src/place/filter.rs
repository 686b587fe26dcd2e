//! Finds out whether a node can run a task.
//!
//! Constraints, `max_replicas_per_node` and reservations choose between nodes, so they apply only in a cluster. On a single
//! machine, the client warns about them.

use std::net::IpAddr;

use cluster::{
    Availability, Constraint, Demand, Node, NodeState, Service, ServiceKey, ServiceSpec, Usage,
};

use crate::decide::Round;
use crate::place::needs::Needs;
use crate::place::pins::{self, Cause, Pin};

/// Why a node cannot run a task.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reason {
    /// The node is not connected.
    Down,
    /// It has missed heartbeats.
    Suspect,
    /// It does not have a device, a path or the like.
    Lacks(cluster::HostNeed),
    /// A user closed it for new tasks.
    Cordoned,
    /// Its tasks are moving to other nodes.
    Drained,
    /// Its disk is nearly full.
    Full,
    /// Its platform, which is this one, does not match that of the service.
    Platform(String),
    /// It does not meet a constraint of `deploy.placement.constraints`.
    Constraint(String),
    /// It does not have the address of a port with `mode: host`.
    Address(IpAddr),
    /// The service is bound to another node.
    Elsewhere(Cause),
    /// A host port is in use on the node.
    HostPort(u16),
    /// It already runs `max_replicas_per_node` tasks of the service.
    MaxReplicas(u64),
    /// Another replica uses the node's database files.
    DatabaseInUse,
    /// It does not have enough of a generic resource.
    Resource {
        /// The name of the resource.
        name: String,
        /// The amount that the task reserves.
        requested: u64,
        /// Whether the node has this amount at all.
        exists: bool,
    },
    /// It does not have enough free memory.
    Memory {
        /// Bytes that the task reserves.
        requested: u64,
        /// Bytes that are not reserved yet.
        free: u64,
        /// Bytes that the node has.
        total: u64,
    },
    /// It does not have enough free processor time.
    Cpu {
        /// Billionths of a core that the task reserves.
        requested: u64,
        /// Billionths of a core that are not reserved yet.
        free: u64,
        /// Billionths of a core that the node has.
        total: u64,
    },
}

/// The requirements of a service for its nodes, parsed once.
pub(crate) struct Requirements {
    service: ServiceKey,
    pub(crate) demand: Demand,
    pub(crate) needs: Needs,
    /// Those of all services that must run on the same node.
    selectors: Vec<Selector>,
    pins: Vec<Pin>,
    per_node: Option<u64>,
    has_database_per_node: bool,
}

/// The properties that a node must have, whatever runs there.
pub(crate) struct Selector {
    /// The node must run one of them, if there are any.
    platforms: Vec<Platform>,
    constraints: Vec<Constraint>,
    addresses: Vec<IpAddr>,
}

/// The parsed `platform` of a service.
struct Platform {
    os: String,
    architecture: Option<String>,
    variant: Option<String>,
}

impl Requirements {
    pub(crate) fn of(round: &Round<'_>, key: &ServiceKey, service: &Service) -> Self {
        let deploy = service.spec.compose.deploy.as_ref();
        let placement = deploy.and_then(|deploy| deploy.placement.as_ref());
        let mut requirements = Self {
            service: key.clone(),
            demand: Demand::of(&service.spec),
            selectors: vec![Selector::of(round, &service.spec)],
            pins: Vec::new(),
            needs: Needs::default(),
            per_node: placement
                .and_then(|placement| placement.max_replicas_per_node)
                .filter(|max| *max > 0 && !is_single_machine(round.state)),
            has_database_per_node: round.state.has_database_per_node(key, &service.spec),
        };
        requirements.needs.add(round.state, key, service);
        if !service.spec.is_global() {
            let group = pins::group(round.state, key, service);
            let others = group.iter().skip(1);
            for (key, member) in others.clone() {
                requirements.needs.add(round.state, key, member);
            }
            let selectors = others.map(|(_, member)| Selector::of(round, &member.spec));
            requirements.selectors.extend(selectors);
            requirements.pins = pins::of_data(round, &group);
            if requirements.pins.is_empty() {
                requirements.pins.extend(pins::of_group(round, &group));
            }
        }
        requirements
    }

    /// Returns the requirements for a node that would get the service's data.
    pub(super) fn without_pins(self) -> Self {
        Self {
            pins: Vec::new(),
            ..self
        }
    }

    /// Returns the nodes that the service is bound to; more than one cannot be satisfied.
    pub(crate) fn pins(&self) -> &[Pin] {
        &self.pins
    }
}

impl Selector {
    pub(crate) fn of(round: &Round<'_>, spec: &ServiceSpec) -> Self {
        // A single machine has the address, or `orc up` has reported the error.
        let ports =
            spec.compose.ports.iter().filter(|port| {
                round.state.cluster.is_some() && port.mode.as_deref() == Some("host")
            });
        let addresses = ports.filter_map(|port| port.host_ip.as_deref()?.parse::<IpAddr>().ok());
        Self {
            platforms: platforms(round.state, spec),
            constraints: match is_single_machine(round.state) {
                true => Vec::new(),
                // Specs with invalid constraints are refused.
                false => spec.constraints().unwrap_or_default(),
            },
            addresses: addresses
                .filter(|address| !address.is_unspecified() && !address.is_loopback())
                .collect(),
        }
    }

    /// Returns the first constraint that a node does not meet.
    pub(crate) fn unmet(&self, node: &Node) -> Option<&Constraint> {
        self.constraints
            .iter()
            .find(|constraint| !meets(node, constraint))
    }

    /// Checks whether a node has these properties.
    pub(crate) fn check(&self, node: &Node) -> Result<(), Reason> {
        if !self.platforms.is_empty() && !self.platforms.iter().any(|own| runs(node, own)) {
            let machine = architecture(&node.description.architecture);
            let found = format!("{}/{machine}", node.description.os);
            return Err(Reason::Platform(found));
        }
        if let Some(constraint) = self.unmet(node) {
            return Err(Reason::Constraint(constraint.to_string()));
        }
        let mut addresses = self.addresses.iter();
        match addresses.find(|address| !node.description.addresses.contains(address)) {
            Some(address) => Err(Reason::Address(*address)),
            None => Ok(()),
        }
    }
}

/// A cluster of one node does not count, because more nodes can join it.
pub(super) fn is_single_machine(state: &cluster::State) -> bool {
    state.cluster.is_none() && state.nodes.len() <= 1
}

/// Returns the `platform` of a service, or else those of its images.
fn platforms(state: &cluster::State, spec: &ServiceSpec) -> Vec<Platform> {
    let Some(mut own) = spec.compose.platform.as_deref().map(platform) else {
        let several = spec
            .image_id
            .iter()
            .flat_map(cluster::PinnedImage::architectures);
        return several
            .chain(crate::images::processor_of(state, spec))
            .map(platform)
            .collect();
    };
    // The emulator is one of the service's needs.
    if crate::images::needed_emulator(state, spec).is_some() {
        (own.architecture, own.variant) = (None, None);
    }
    vec![own]
}

/// Parses a platform such as `linux/arm64/v8`. A single word is an operating system or a processor.
fn platform(text: &str) -> Platform {
    let mut parts = text.split('/');
    let first = parts.next().unwrap_or_default().to_owned();
    let (os, processor) = match parts.next() {
        Some(processor) => (first, Some(architecture(processor))),
        None if matches!(first.as_str(), "linux" | "windows" | "darwin" | "freebsd") => {
            (first, None)
        }
        None => ("linux".to_owned(), Some(architecture(&first))),
    };
    Platform {
        os,
        architecture: processor,
        variant: parts.next().map(str::to_owned),
    }
}

/// Returns whether every processor of an architecture supports a variant. Only those are accepted,
/// because the scheduler does not know the features of a node's processor.
fn is_baseline(architecture: &str, variant: &str) -> bool {
    matches!(
        (architecture, variant),
        ("amd64", "v1") | ("arm64", "v8") | (_, "")
    )
}

/// Returns the name that image indexes use for a processor.
fn architecture(name: &str) -> String {
    units::architecture(name).to_owned()
}

/// Checks whether a node can run one more task of a service, of which it has `replicas`.
pub(crate) fn check(
    state: &cluster::State,
    node: &Node,
    usage: &Usage,
    replicas: usize,
    requirements: &Requirements,
) -> Result<(), Reason> {
    for selector in &requirements.selectors {
        selector.check(node)?;
    }
    requirements.needs.check(node)?;
    let absence = match (
        node.state,
        state.availability_for(&requirements.service, node),
    ) {
        (NodeState::Down { .. }, _) => Some(Reason::Down),
        (NodeState::Suspect { .. }, _) => Some(Reason::Suspect),
        (_, Availability::Cordoned) => Some(Reason::Cordoned),
        (_, Availability::Drained) => Some(Reason::Drained),
        (NodeState::Ready, Availability::Active) => None,
    };
    if let Some(absence) = absence {
        // A task waits only for a node that could run it.
        if !is_single_machine(state) {
            check_resources(state, node, &Demand::default(), &requirements.demand)?;
        }
        return Err(absence);
    }
    if let Some(pin) = requirements.pins.iter().find(|pin| pin.node != node.id) {
        return Err(Reason::Elsewhere(pin.cause.clone()));
    }
    let here = u64::try_from(replicas).unwrap_or(u64::MAX);
    if let Some(max) = requirements.per_node.filter(|max| here >= *max) {
        return Err(Reason::MaxReplicas(max));
    }
    if requirements.has_database_per_node && replicas > 0 {
        return Err(Reason::DatabaseInUse);
    }
    let demand = &requirements.demand;
    let taken = &usage.total.host_ports;
    let mut ports = demand.host_ports.iter();
    if let Some(port) = ports.find(|port| taken.iter().any(|other| other.collides_with(port))) {
        return Err(Reason::HostPort(port.host_port));
    }
    if !is_single_machine(state) {
        check_resources(state, node, &usage.total, demand)?;
    }
    // This comes last, because a task without another place ignores it.
    match state.is_full(node.id) && state.nodes.len() > 1 {
        true => Err(Reason::Full),
        false => Ok(()),
    }
}

fn runs(node: &Node, platform: &Platform) -> bool {
    let machine = architecture(&node.description.architecture);
    let variant = platform.variant.as_deref().unwrap_or_default();
    platform.os == node.description.os
        && platform
            .architecture
            .as_ref()
            .is_none_or(|required| match *required == machine {
                true => is_baseline(&machine, variant),
                false => units::emulator(required, &machine).is_none(),
            })
}

/// Compares as Swarm does, without regard to case.
fn meets(node: &Node, constraint: &Constraint) -> bool {
    let (machine, wanted) = (&node.description, constraint.value.to_lowercase());
    let is = |value: &str| value.to_lowercase() == wanted;
    let matches = match constraint.key.as_str() {
        "node.hostname" => is(node.name()),
        "node.id" => is(&node.id.to_string()),
        "node.ip" => {
            let subnet = wanted
                .parse()
                .or_else(|_| wanted.parse::<IpAddr>().map(ipnet::IpNet::from));
            let own = machine
                .control
                .map_or(machine.addresses.clone(), |own| vec![own.ip()]);
            subnet.is_ok_and(|subnet| own.iter().any(|ip| subnet.contains(ip)))
        }
        "node.role" => is(&node.member.role.to_string()),
        "node.platform.os" => is(&machine.os),
        "node.platform.arch" => architecture(&machine.architecture) == architecture(&wanted),
        key if constraint.equal => label(node, key).is_some_and(is),
        key => (label_name(key).and_then(|name| node.claimed_label(name))).is_some_and(is),
    };
    matches == constraint.equal
}

/// Returns the value of a node's label by its name in constraints and preferences.
pub(super) fn label<'n>(node: &'n Node, key: &str) -> Option<&'n str> {
    node.label(label_name(key)?)
}

fn label_name(key: &str) -> Option<&str> {
    key.strip_prefix("node.labels.")
        .or_else(|| key.strip_prefix("engine.labels."))
}

fn check_resources(
    state: &cluster::State,
    node: &Node,
    used: &Demand,
    demand: &Demand,
) -> Result<(), Reason> {
    for (name, requested) in &demand.resources {
        // A resource without an amount (`--resource licence=x`) exists once.
        let total = node.member.resources.get(name);
        let total = total.map_or(0, |amount| amount.parse::<u64>().unwrap_or(1));
        let free = total.saturating_sub(used.resources.get(name).copied().unwrap_or(0));
        if *requested > free {
            return Err(Reason::Resource {
                name: name.clone(),
                requested: *requested,
                exists: *requested <= total,
            });
        }
    }
    let total = state.usable_memory_bytes(node);
    let free = total.saturating_sub(used.memory_bytes);
    let requested = demand.memory_bytes;
    if requested > free {
        return Err(Reason::Memory {
            requested,
            free,
            total,
        });
    }
    let total = node.description.cpu_nanos;
    let free = total.saturating_sub(used.cpu_nanos);
    let requested = demand.cpu_nanos;
    if requested > free {
        return Err(Reason::Cpu {
            requested,
            free,
            total,
        });
    }
    Ok(())
}
