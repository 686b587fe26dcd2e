//! Lists the names of a service and of its tasks.

use std::collections::{BTreeMap, BTreeSet};

use ::core::net::IpAddr;
use cluster::view::ServiceEndpoints;
use cluster::{NetworkName, ServiceKey, StackName};
use overlay_net::Names;

use super::{NodeView, addresses};
use crate::core::translate::short_id;

impl NodeView<'_> {
    /// Returns the names of a service in each of its networks.
    pub(in crate::core) fn names(&self, key: &ServiceKey) -> BTreeMap<NetworkName, Names> {
        let mut all = BTreeMap::new();
        let Some(service) = self.assigned.services.get(key) else {
            return all;
        };
        for network in service.aliases.keys().filter(|name| !name.is_shared()) {
            all.insert(network.clone(), self.names_in(network, key, service));
        }
        // In the network that all stacks share, only links lead to a service.
        for (_, endpoint) in self.targets(service) {
            for network in endpoint.addresses.keys().filter(|name| name.is_shared()) {
                let names = &mut all.entry(network.clone()).or_default().names;
                for name in [
                    link_name(&key.service, Some(&key.stack)),
                    link_name(&endpoint.container_name, None),
                ] {
                    add(names, name, &addresses(endpoint, network));
                }
            }
        }
        all
    }

    fn names_in(
        &self,
        network: &NetworkName,
        key: &ServiceKey,
        service: &ServiceEndpoints,
    ) -> Names {
        let is_own =
            (self.assigned.networks.get(network)).is_some_and(|network| network.stack == key.stack);
        let mut found = Names {
            group: Some(key.stack.0.clone()),
            is_private: service.is_preview && !is_own,
            ..Names::default()
        };
        let targets = self.targets(service).into_iter();
        let all = targets.flat_map(|(_, endpoint)| addresses(endpoint, network));
        let vip = service.vips.get(network).filter(|_| !self.is_lan(network));
        let vip = vip.map(|vip| vec![*vip]);
        let resolved = vip.unwrap_or_else(|| all.collect());
        let own = [
            key.service.clone(),
            format!("{}.{}", key.service, key.stack),
        ];
        for name in own.iter().chain(&service.aliases[network]) {
            add(&mut found.names, name.clone(), &resolved);
        }
        // Like host names, those of Swarm give way to a service that has the same name.
        let in_swarm = format!("{}_{}", key.stack, key.service);
        add(&mut found.host_names, in_swarm.clone(), &resolved);
        for (id, endpoint) in &service.tasks {
            if endpoint.is_withheld {
                // The command that loads a dump may connect to its own service by name.
                let name = link_name(&endpoint.container_name, None);
                add(&mut found.names, name, &addresses(endpoint, network));
            }
            if !self.status_of(*id, endpoint).running {
                continue;
            }
            let own = addresses(endpoint, network);
            let tasks = format!("tasks.{}", key.service);
            for name in [tasks, endpoint.container_name.clone(), short_id(*id)] {
                add(&mut found.names, name, &own);
            }
            let host_names = endpoint.host_names.iter().cloned();
            for name in host_names.chain([format!("tasks.{in_swarm}")]) {
                add(&mut found.host_names, name, &own);
            }
            for address in own {
                let name = format!("{}.{network}", endpoint.container_name);
                found.reverse.insert(address, name);
            }
        }
        found
    }
}

fn add(names: &mut BTreeMap<String, BTreeSet<IpAddr>>, name: String, addresses: &[IpAddr]) {
    names.entry(name).or_default().extend(addresses);
}

/// Returns an internal name for a service of a stack, or for a container. Programs cannot ask for
/// it, but links refer to it.
pub(super) fn link_name(name: &str, stack: Option<&StackName>) -> String {
    let stack = stack.map_or("", |stack| &stack.0);
    format!("#{name}#{stack}").replace('.', "#")
}
