//! Computes what the state means for one node.
//!
//! Invariant: a working task on a lost node stays until its successor works, and their address leads to only one of
//! them.

use std::collections::{BTreeMap, BTreeSet};

use crate::view::{Assignments, NodeAddresses, NodeLink, ServiceEndpoints, TaskEndpoint};
use crate::{
    DesiredState, Endpoint, Network, NetworkName, NodeId, NodeState, Service, ServiceKey,
    ServiceSpec, State, Task, Tracking, Version, Volume,
};

impl State {
    /// Returns the assignments of a node. Agents get them through [`crate::feed`], which tests compare with this.
    #[must_use]
    pub fn assignments(&self, node: NodeId) -> Assignments {
        let tasks: BTreeMap<_, _> = self
            .tasks_on(node)
            .map(|task| (task.id, task.clone()))
            .collect();
        let reachable = self.reachable_networks(node);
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
                .map(|(name, network)| (name.clone(), self.assigned_network(network)))
                .collect(),
            volumes: self
                .volumes
                .iter()
                .filter_map(|(name, volume)| {
                    Some((name.clone(), self.assigned_volume(node, volume)?))
                })
                .collect(),
            services: self
                .published_elsewhere(&services)
                .chain(services.iter().filter_map(|key| {
                    let service = self.service(key)?;
                    let mut endpoints = self.endpoints(key, service);
                    endpoints.bind_host_ports(node, &self.host_mode_ports(service));
                    Some((key.clone(), endpoints))
                }))
                .collect(),
            nodes: self
                .nodes
                .keys()
                .filter_map(|id| Some((*id, self.node_addresses(*id)?)))
                .collect(),
            tasks,
            trusted: self.trust.keys().cloned().collect(),
            routes: match self.runs_proxy(node) {
                true => self.proxy_orders().into(),
                false => Default::default(),
            },
        }
    }

    /// Returns the networks of a node's tasks.
    pub(crate) fn reachable_networks(&self, node: NodeId) -> BTreeSet<&NetworkName> {
        let endpoints = self.tasks_on(node).flat_map(|task| &task.endpoints);
        endpoints.map(|endpoint| &endpoint.network).collect()
    }

    /// Returns a network without the fields that change whenever another node begins to use it.
    pub(crate) fn assigned_network(&self, network: &Network) -> Network {
        Network {
            spec: network.spec.clone(),
            stack: network.stack.clone(),
            further_subnets: network.further_subnets.clone(),
            removing: self.is_being_removed(network),
            nodes: BTreeSet::new(),
            version: Version::default(),
            ..*network
        }
    }

    /// Returns a volume if a node has or uses it, without the fields that change whenever another node does.
    pub(crate) fn assigned_volume(
        &self,
        node: NodeId,
        volume: &Volume,
    ) -> Option<crate::AssignedVolume> {
        let uses = |task: &Task| {
            task.spec
                .volumes
                .values()
                .any(|used| *used == volume.spec.name)
        };
        let is_discarded = volume.tracking.discarded.contains(&node);
        let is_assigned = is_discarded
            || volume.is_on(node)
            || volume.spec.is_remote() && self.tasks_on(node).any(uses);
        let assigned = is_assigned.then(|| Volume {
            spec: volume.spec.clone(),
            stack: volume.stack.clone(),
            further_nodes: volume
                .further_nodes
                .get(&node)
                .into_iter()
                .copied()
                .collect(),
            version: Version::default(),
            removing: volume.removing || is_discarded,
            tracking: Tracking {
                is_restored: volume.tracking.is_restored && volume.node == Some(node),
                trash_owner: volume.tracking.trash_owner.clone(),
                ..Tracking::default()
            },
            ..*volume
        })?;
        Some(crate::AssignedVolume {
            volume: assigned,
            expected: self.expected_volume(volume, node),
        })
    }

    /// Returns the services that the node cannot reach, but whose ports it publishes, because every node of a cluster
    /// answers on every published port.
    fn published_elsewhere<'s>(
        &'s self,
        reachable: &'s BTreeSet<ServiceKey>,
    ) -> impl Iterator<Item = (ServiceKey, ServiceEndpoints)> + 's {
        let all = self.services();
        all.filter(|(key, service)| self.is_published(key, service) && !reachable.contains(key))
            .map(|(key, service)| {
                let mut endpoints = self.endpoints(&key, service);
                endpoints.keep_published(&self.host_mode_ports(service));
                for task in endpoints.tasks.values_mut() {
                    self.drop_internal_addresses(task);
                }
                (key, endpoints)
            })
    }

    /// Keeps the addresses at which published ports reach a task.
    pub(crate) fn drop_internal_addresses(&self, task: &mut TaskEndpoint) {
        task.addresses.retain(|name, _| {
            let network = self.networks.get(name);
            network.is_none_or(|network| !network.spec.compose.internal)
        });
    }

    /// Returns the addresses of a node of the cluster. Nodes that have never had a session have none.
    pub(crate) fn node_addresses(&self, id: NodeId) -> Option<NodeAddresses> {
        let (cluster, node) = self.cluster.as_ref().zip(self.nodes.get(&id))?;
        let link = NodeLink {
            key: node.description.wireguard_key.clone(),
            encrypts_all: cluster.is_encrypted,
            addresses: node.description.addresses.clone(),
        };
        Some(NodeAddresses {
            name: node.name().to_owned(),
            overlay: node.member.overlay?,
            control: node.description.control?,
            data: node.description.data?,
            link: Some(link).filter(|link| link.key.is_some() || link.encrypts_all),
            forwards_probes: true,
        })
    }

    /// Returns the endpoint of a task for all nodes. While a slot moves to another node, its old and its new task have the
    /// same address, and the other nodes send packets to only one of them.
    pub(crate) fn task_endpoint(&self, task: &Task) -> TaskEndpoint {
        let mut endpoint = task_endpoint(task);
        endpoint.is_withheld = self.is_loading_dump(task);
        let is_lan = |name: &&NetworkName| {
            self.networks
                .get(*name)
                .is_some_and(|network| network.spec.is_lan())
        };
        endpoint.lans = endpoint.addresses.keys().filter(is_lan).cloned().collect();
        if self.cluster.is_some() {
            let node = self.nodes.get(&task.node);
            let is_down = !self.is_up(task.node);
            // If no other task is ready, connections still try this one.
            endpoint.ready &= node.is_some_and(|node| node.state == NodeState::Ready);
            endpoint.is_doubted = task.is_ready() && !endpoint.ready && !is_down;
            let is_leaving = matches!(task.desired, DesiredState::Remove(_));
            if task.is_successor() || is_leaving && is_down || self.yields_addresses(task) {
                endpoint.addresses.clear();
            }
            let is_encrypted = |name: &&NetworkName| {
                self.networks
                    .get(*name)
                    .is_some_and(|network| network.spec.is_encrypted())
            };
            endpoint.encrypted = endpoint
                .addresses
                .keys()
                .filter(is_encrypted)
                .cloned()
                .collect();
        }
        endpoint
    }

    /// Returns the other task of a slot in which a successor has started while the task of a lost node stays assigned.
    pub(crate) fn rival_of(&self, task: &Task) -> Option<&Task> {
        let has_taken_over =
            |new: &Task, old: &Task| new.replaces == Some(old.id) && !new.is_successor();
        self.tasks_in_slot(&task.service, task.slot).find(|other| {
            other.holds_slot() && (has_taken_over(task, other) || has_taken_over(other, task))
        })
    }

    /// Returns whether the addresses of a task lead to its rival. The newer of the two has them, unless it is given up.
    fn yields_addresses(&self, task: &Task) -> bool {
        self.rival_of(task)
            .is_some_and(|rival| match task.replaces == Some(rival.id) {
                true => !task.is_wanted() && rival.is_wanted(),
                false => !task.is_wanted() || rival.is_wanted(),
            })
    }

    /// Returns the endpoints of a service: its tasks that have a container or will have one.
    #[must_use]
    pub fn endpoints(&self, key: &ServiceKey, service: &Service) -> ServiceEndpoints {
        ServiceEndpoints {
            tasks: self
                .tasks_of(key)
                .map(|task| (task.id, self.task_endpoint(task)))
                .collect(),
            ..self.endpoints_without_tasks(key, service)
        }
    }

    pub(crate) fn endpoints_without_tasks(
        &self,
        key: &ServiceKey,
        service: &Service,
    ) -> ServiceEndpoints {
        let former = service.former.as_ref();
        let declared = &former.map_or(&service.spec, |former| &former.spec).networks;
        let declared = declared.iter().map(|(name, own)| (name, &own.aliases));
        let connected = service.connections.values().flatten();
        let cached = service.each_cached_address().filter(|(network, address)| {
            let slots = service
                .slots
                .values()
                .filter_map(|slot| slot.addresses.get(*network));
            slots
                .flat_map(crate::Addresses::each)
                .all(|used| used != *address)
        });
        let routed = self.lookup.routes.ports_of(key);
        let periods = service
            .specs()
            .filter_map(|spec| spec.compose.stop_grace_period);
        let periods = periods.filter_map(|period| u64::try_from(period.to_std().as_millis()).ok());
        ServiceEndpoints {
            aliases: connected
                .chain(declared)
                .map(|(network, aliases)| (network.clone(), aliases.clone()))
                .collect(),
            vips: former.map_or(&service.vips, |former| &former.vips).clone(),
            cached_addresses: cached
                .map(|(network, address)| (network.clone(), address))
                .collect(),
            ports: service.published_ports(),
            reserved_ports: service.reserved_ports(),
            tasks: BTreeMap::new(),
            slots: service.wanted_slots().next_back().unwrap_or(0),
            volume_renewals: service.volume_renewals,
            data_check: self.checks_data(key).then(|| service.data_check.clone()),
            routed_grace_ms: periods.max().filter(|_| !routed.is_empty()),
            routed,
            is_preview: service.spec.marks.is_preview || self.is_preview(&key.stack),
        }
    }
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
        encrypted: Vec::new(),
        lans: Vec::new(),
        running: task.is_serving(),
        ready: task.is_ready(),
        is_doubted: false,
        is_withheld: false,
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

    /// See [`ServiceSpec::standard_name`].
    pub(crate) fn standard_name(&self) -> String {
        self.spec.standard_name(&self.service, self.slot)
    }
}

impl ServiceSpec {
    /// Returns the name of a slot's container: `container_name` if present, else `STACK-SERVICE-SLOT`. One-offs are
    /// named after their service (`shop-web-run-1f0c`).
    #[must_use]
    pub fn container_name(&self, service: &ServiceKey, slot: u32) -> String {
        if self.compose.container_name.is_some() || !self.marks.has_underscore_names {
            return self.standard_name(service, slot);
        }
        let one_off = service.service.rsplit_once("-run-");
        match one_off.filter(|_| self.one_off.is_some()) {
            Some((name, suffix)) => format!("{}_{name}_run_{suffix}", service.stack),
            None => format!("{}_{}_{slot}", service.stack, service.service),
        }
    }

    /// Returns a container's name without the effect of `--compatibility`.
    pub(crate) fn standard_name(&self, service: &ServiceKey, slot: u32) -> String {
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
