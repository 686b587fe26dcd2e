//! Tracks what is allocated, in the state and in the current round of decisions, so that nothing is
//! allocated twice.

use std::collections::BTreeMap;

use cluster::view::PublishedPort;
use cluster::{Network, NetworkName, NodeId, ServiceKey, State, VolumeName};

use crate::allocate::Pool;
use crate::place::{Load, Placement};

/// The allocations of the state and of the current round. They are read from the state when first
/// needed.
pub(crate) struct Allocations<'a> {
    state: &'a State,
    /// Networks that this round creates.
    pub(crate) networks: BTreeMap<NetworkName, Network>,
    /// The networks in which this round has looked for addresses.
    pub(crate) pools: BTreeMap<NetworkName, Pool>,
    /// The number of tasks, including those that this round creates.
    pub(crate) tasks: usize,
    ports: Option<BTreeMap<u16, Vec<PublishedPort>>>,
    /// The nodes that this round chose for volumes.
    volumes: BTreeMap<VolumeName, NodeId>,
    /// The resources that the tasks of each node use, including tasks that this round creates.
    pub(crate) load: Load<'a>,
    pub(crate) placement: Option<Box<Placement<'a>>>,
    /// The node of the first task that this round created for a service.
    placed: BTreeMap<ServiceKey, NodeId>,
}

impl<'a> Allocations<'a> {
    pub(crate) fn new(state: &'a State) -> Self {
        Self {
            state,
            networks: BTreeMap::new(),
            pools: BTreeMap::new(),
            tasks: state.tasks.len(),
            ports: None,
            volumes: BTreeMap::new(),
            load: Load::new(state),
            placement: None,
            placed: BTreeMap::new(),
        }
    }

    /// Returns a network as it will be after this round.
    pub(crate) fn network(&self, name: &NetworkName) -> Option<&Network> {
        self.networks
            .get(name)
            .or_else(|| self.state.networks.get(name))
    }

    /// Returns whether a host port can be published.
    pub(crate) fn is_port_free(&mut self, port: &PublishedPort) -> bool {
        let taken = self.ports().get(&port.host_port);
        !taken
            .into_iter()
            .flatten()
            .any(|other| other.collides_with(port))
    }

    /// Reserves a host port.
    pub(crate) fn reserve_port(&mut self, port: PublishedPort) {
        self.ports().entry(port.host_port).or_default().push(port);
    }

    fn ports(&mut self) -> &mut BTreeMap<u16, Vec<PublishedPort>> {
        let state = self.state;
        self.ports.get_or_insert_with(|| {
            let mut ports: BTreeMap<u16, Vec<PublishedPort>> = BTreeMap::new();
            for port in state
                .services()
                .flat_map(|(_, service)| service.claimed_ports())
            {
                ports.entry(port.host_port).or_default().push(port);
            }
            ports
        })
    }

    /// Returns the node that has a volume's data, or will have it after this round. A volume on a server has none.
    pub(crate) fn volume_node(&self, volume: &VolumeName) -> Option<NodeId> {
        let found = self.state.volumes.get(volume);
        if found.is_some_and(|found| !found.spec.has_one_home()) {
            return None;
        }
        found
            .and_then(|found| found.node)
            .or_else(|| self.volumes.get(volume).copied())
    }

    /// Registers that a volume comes to a node, unless it has one.
    pub(crate) fn place_volume(&mut self, volume: VolumeName, node: NodeId) {
        self.volumes.entry(volume).or_insert(node);
    }

    /// Returns the node of the first task that this round created for a service.
    pub(crate) fn placed(&self, service: &ServiceKey) -> Option<NodeId> {
        self.placed.get(service).copied()
    }

    /// Registers that a service has its first new task on a node, and its volumes with it.
    pub(crate) fn place<'v>(
        &mut self,
        node: NodeId,
        service: &ServiceKey,
        volumes: impl Iterator<Item = &'v VolumeName>,
    ) {
        self.placed.insert(service.clone(), node);
        for volume in volumes.filter(|name| self.state.volumes.contains_key(name)) {
            self.volumes.entry(volume.clone()).or_insert(node);
        }
    }
}
