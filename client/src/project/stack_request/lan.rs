//! Finds services whose published ports have no effect, because their external networks are `macvlan` or `ipvlan` networks.

use std::collections::BTreeSet;

use cluster::{NetworkName, ServiceSpec, lan};

use super::StackRequest;
use crate::client::Client;
use crate::failure::Outcome;

impl StackRequest {
    /// Returns the services whose ports the engine will drop.
    pub(super) async fn with_ignored_ports(&self, client: &mut Client) -> Outcome<BTreeSet<&str>> {
        let stack = &self.put.spec;
        let declared = |name: &NetworkName| stack.networks.values().find(|spec| spec.name == *name);
        let is_external = |name| declared(name).is_some_and(|spec| spec.compose.external);
        let mut candidates: Vec<(&String, &ServiceSpec)> = self
            .services()
            .filter(|(_, service)| !service.ports.is_empty())
            .map(|(name, _)| (name, &*stack.services[name]))
            .collect();
        candidates.retain(|(_, spec)| spec.networks.keys().any(is_external));
        if candidates.is_empty() {
            return Ok(BTreeSet::new());
        }
        let existing = client.resources().await?.networks;
        candidates.retain(|(_, spec)| {
            lan::is_lan_only(spec.networks.keys().filter_map(|name| {
                let mut specs = existing.iter().map(|view| &view.network.spec);
                let found = specs.find(|spec| spec.name == *name && is_external(name));
                Some(&found.or(declared(name))?.compose)
            }))
        });
        Ok(candidates
            .into_iter()
            .map(|(name, _)| name.as_str())
            .collect())
    }
}
