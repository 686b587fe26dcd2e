//! Computes what the state means for one node.

use std::collections::{BTreeMap, BTreeSet};

use crate::view::{
    Assignments, AssignmentsDelta, NodeAddresses, PublishedPort, ServiceEndpoints, TaskEndpoint,
};
use crate::{
    DesiredState, Endpoint, Network, NetworkName, NodeId, NodeState, Service, ServiceKey,
    ServiceSpec, State, Task,
};

impl State {
    /// Returns the assignments of a node.
    #[must_use]
    pub fn assignments(&self, node: NodeId) -> Assignments {
        let tasks: BTreeMap<_, _> = self
            .tasks_on(node)
            .map(|task| (task.id, task.clone()))
            .collect();
        let reachable: BTreeSet<&NetworkName> = tasks
            .values()
            .flat_map(|task| &task.endpoints)
            .map(|endpoint| &endpoint.network)
            .collect();
        let services = reachable
            .iter()
            .flat_map(|network| self.services_in(network).cloned())
            .chain(tasks.values().map(|task| task.service.clone()))
            .collect::<BTreeSet<_>>();
        Assignments {
            version: self.index,
            networks: self
                .networks
                .iter()
                .filter(|(name, network)| network.nodes.contains(&node) || reachable.contains(name))
                .map(|(name, network)| {
                    (
                        name.clone(),
                        Network {
                            removing: self.is_being_removed(network),
                            ..network.clone()
                        },
                    )
                })
                .collect(),
            volumes: self
                .volumes
                .iter()
                .filter(|(name, volume)| {
                    let uses = |task: &Task| task.spec.volumes.values().any(|used| used == *name);
                    volume.is_on(node) || volume.spec.is_remote() && tasks.values().any(uses)
                })
                .map(|(name, volume)| (name.clone(), volume.clone()))
                .collect(),
            services: self
                .published_elsewhere(&services)
                .chain(services.iter().filter_map(|key| {
                    let service = self.service(key)?;
                    let mut endpoints = self.endpoints(key, service);
                    if self.cluster.is_some() {
                        bind_host_ports(service, node, &mut endpoints);
                    }
                    Some((key.clone(), endpoints))
                }))
                .collect(),
            nodes: self.node_addresses(),
            tasks,
        }
    }

    /// Returns the services that the node cannot reach, but whose ports it publishes, because every node of a cluster
    /// answers on every published port.
    fn published_elsewhere<'s>(
        &'s self,
        reachable: &'s BTreeSet<ServiceKey>,
    ) -> impl Iterator<Item = (ServiceKey, ServiceEndpoints)> + 's {
        let all = self.cluster.iter().flat_map(|_| self.services());
        all.filter(|(key, service)| {
            !service.spec.compose.ports.is_empty() && !reachable.contains(key)
        })
        .map(|(key, service)| {
            let mut endpoints = self.endpoints(&key, service);
            // Ports with `mode: host` are only published where a task runs.
            endpoints.ports.retain(|port| !is_host_mode(service, port));
            (key, self.only_published(endpoints))
        })
    }

    /// Keeps the addresses at which published ports reach the tasks: those in networks that are not internal.
    fn only_published(&self, mut endpoints: ServiceEndpoints) -> ServiceEndpoints {
        endpoints.aliases.clear();
        endpoints.vips.clear();
        let is_internal = |name: &NetworkName| {
            let network = self.networks.get(name);
            network.is_some_and(|network| network.spec.compose.internal)
        };
        for task in endpoints.tasks.values_mut() {
            task.addresses.retain(|network, _| !is_internal(network));
        }
        endpoints
    }

    /// Returns the addresses of the cluster's nodes. Nodes that have never had a session have none.
    fn node_addresses(&self) -> BTreeMap<NodeId, NodeAddresses> {
        let nodes = self.cluster.iter().flat_map(|_| &self.nodes);
        nodes
            .filter_map(|(id, node)| {
                let addresses = NodeAddresses {
                    name: node.name().to_owned(),
                    overlay: node.member.overlay?,
                    control: node.description.control?,
                    data: node.description.data?,
                };
                Some((*id, addresses))
            })
            .collect()
    }

    /// Returns the endpoint of a task for all nodes. While a slot moves to another node, its old and its new task have the
    /// same address, and the other nodes send packets to only one of them.
    fn task_endpoint(&self, task: &Task) -> TaskEndpoint {
        let mut endpoint = task_endpoint(task);
        if self.cluster.is_some() {
            let node = self.nodes.get(&task.node);
            let is_down = !self.is_up(task.node);
            // If no other task is ready, connections still try this one.
            endpoint.ready &= node.is_some_and(|node| node.state == NodeState::Ready);
            let is_leaving = matches!(task.desired, DesiredState::Remove(_));
            if task.is_successor() || is_leaving && is_down {
                endpoint.addresses.clear();
            }
        }
        endpoint
    }

    /// Returns the endpoints of a service: its tasks that have a container or will have one.
    #[must_use]
    pub fn endpoints(&self, key: &ServiceKey, service: &Service) -> ServiceEndpoints {
        let former = service.former.as_ref();
        ServiceEndpoints {
            aliases: former
                .map_or(&service.spec, |former| &former.spec)
                .networks
                .iter()
                .map(|(network, attachment)| (network.clone(), attachment.aliases.clone()))
                .collect(),
            vips: former.map_or(&service.vips, |former| &former.vips).clone(),
            ports: service.published_ports(),
            reserved_ports: service.reserved_ports(),
            tasks: self
                .tasks_of(key)
                .map(|task| (task.id, self.task_endpoint(task)))
                .collect(),
            slots: service.wanted_slots().next_back().unwrap_or(0),
            volume_renewals: service.volume_renewals,
        }
    }
}

/// Limits the ports with `mode: host` to the tasks on this node.
fn bind_host_ports(service: &Service, node: NodeId, endpoints: &mut ServiceEndpoints) {
    let local = endpoints.tasks.values().filter(|task| task.node == node);
    let slots: BTreeSet<u32> = local.map(|task| task.slot).collect();
    let ports = std::mem::take(&mut endpoints.ports);
    for port in ports {
        if !is_host_mode(service, &port) {
            endpoints.ports.push(port);
            continue;
        }
        let of_slot = |slot: &u32| PublishedPort {
            slot: Some(*slot),
            ..port.clone()
        };
        endpoints.ports.extend(slots.iter().map(of_slot));
    }
}

/// Returns whether a published port of a service has `mode: host`.
fn is_host_mode(service: &Service, port: &PublishedPort) -> bool {
    service.specs().any(|spec| spec.is_host_mode(port))
}

fn task_endpoint(task: &Task) -> TaskEndpoint {
    let compose = &task.spec.compose;
    // One-offs are not reachable under the name of their service.
    let hostname = compose
        .hostname
        .as_deref()
        .filter(|_| task.spec.one_off.is_none());
    TaskEndpoint {
        slot: task.slot,
        node: task.node,
        container_name: task.container_name(),
        host_names: hostname
            .map(|name| host_names(name, compose.domainname.as_deref()))
            .unwrap_or_default(),
        addresses: task
            .endpoints
            .iter()
            .map(|e| (e.network.clone(), e.addresses()))
            .collect(),
        running: task.is_serving(),
        ready: task.is_ready(),
    }
}

/// Returns the DNS names for a host name, the longest first: `web.example.org` is also known as `web`.
#[must_use]
pub fn host_names(hostname: &str, domainname: Option<&str>) -> Vec<String> {
    let full = domainname.map(|domain| format!("{hostname}.{domain}"));
    let first = hostname.split('.').next().unwrap_or(hostname);
    let mut names: Vec<String> = full
        .into_iter()
        .chain([hostname.to_owned(), first.to_owned()])
        .collect();
    names.dedup();
    names
}

impl Task {
    /// Returns the name of the task's container.
    #[must_use]
    pub fn container_name(&self) -> String {
        self.spec.container_name(&self.service, self.slot)
    }
}

impl ServiceSpec {
    /// Returns the name of a slot's container: `container_name` if present, else `STACK-SERVICE-SLOT`. One-offs are
    /// named after their service (`shop-web-run-1f0c`).
    #[must_use]
    pub fn container_name(&self, service: &ServiceKey, slot: u32) -> String {
        match &self.compose.container_name {
            Some(name) => name.clone(),
            None if self.one_off.is_some() => format!("{}-{}", service.stack, service.service),
            None => format!("{}-{}-{slot}", service.stack, service.service),
        }
    }
}

impl Endpoint {
    /// Returns the addresses without the network.
    #[must_use]
    pub fn addresses(&self) -> crate::Addresses {
        crate::Addresses {
            v4: self.v4,
            v6: self.v6,
        }
    }
}

impl Assignments {
    /// Returns the difference between these assignments and `new`.
    #[must_use]
    pub fn delta(&self, new: &Assignments) -> AssignmentsDelta {
        AssignmentsDelta {
            from: self.version,
            version: new.version,
            tasks: difference(&self.tasks, &new.tasks),
            networks: difference(&self.networks, &new.networks),
            volumes: difference(&self.volumes, &new.volumes),
            services: difference(&self.services, &new.services),
            nodes: difference(&self.nodes, &new.nodes),
        }
    }

    /// Applies a difference. On an error nothing changes, and the agent must request the complete assignments.
    ///
    /// # Errors
    /// The difference is based on another version.
    pub fn apply_delta(&mut self, delta: AssignmentsDelta) -> Result<(), WrongVersion> {
        if delta.from != self.version {
            return Err(WrongVersion {
                from: delta.from,
                found: self.version,
            });
        }
        self.version = delta.version;
        apply_entries(&mut self.tasks, delta.tasks);
        apply_entries(&mut self.networks, delta.networks);
        apply_entries(&mut self.volumes, delta.volumes);
        apply_entries(&mut self.services, delta.services);
        apply_entries(&mut self.nodes, delta.nodes);
        Ok(())
    }
}

impl AssignmentsDelta {
    /// Returns whether nothing but the version differs. Such a difference need not be sent.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.tasks.is_empty()
            && self.networks.is_empty()
            && self.volumes.is_empty()
            && self.services.is_empty()
            && self.nodes.is_empty()
    }
}

/// The error for a difference that is based on another version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WrongVersion {
    /// The version that the difference is based on.
    pub from: crate::Version,
    /// The current version.
    pub found: crate::Version,
}

impl std::fmt::Display for WrongVersion {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "the assignments have version {}, but the difference is based on {}",
            self.found, self.from
        )
    }
}

impl std::error::Error for WrongVersion {}

fn difference<K: Ord + Clone, V: PartialEq + Clone>(
    old: &BTreeMap<K, V>,
    new: &BTreeMap<K, V>,
) -> BTreeMap<K, Option<V>> {
    let gone = old
        .keys()
        .filter(|key| !new.contains_key(key))
        .map(|key| (key.clone(), None));
    let changed = new
        .iter()
        .filter(|(key, value)| old.get(key) != Some(value))
        .map(|(key, value)| (key.clone(), Some(value.clone())));
    gone.chain(changed).collect()
}

fn apply_entries<K: Ord, V>(map: &mut BTreeMap<K, V>, difference: BTreeMap<K, Option<V>>) {
    for (key, value) in difference {
        match value {
            Some(value) => map.insert(key, value),
            None => map.remove(&key),
        };
    }
}
