//! Finds the changes of a node's own tasks, networks and volumes.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::{OwnChanges, fingerprint, json, replace};
use crate::{NetworkName, NodeId, SpecId, State, TaskId, Version, VolumeName};

/// The fingerprints of the objects that a node has got.
#[derive(Default)]
pub(super) struct Own {
    tasks: BTreeMap<TaskId, SentTask>,
    networks: BTreeMap<NetworkName, u64>,
    volumes: BTreeMap<VolumeName, u64>,
    trusted: Vec<String>,
    /// The version of the orders for its proxy, if it has one.
    routes: Option<Version>,
}

struct SentTask {
    version: Version,
    spec: SpecId,
    /// It leaves out the status, because the agent has reported that itself. It includes `ready_at`, so that the agent
    /// stores a healthy status for its next start.
    fingerprint: u64,
}

/// The networks and volumes that a node may have got without a task that uses them.
#[derive(Default)]
pub(super) struct Further<'a> {
    pub(super) networks: Vec<&'a crate::Network>,
    pub(super) volumes: Vec<&'a crate::Volume>,
}

impl Own {
    /// Returns the changes since the last call.
    pub(super) fn update(
        &mut self,
        state: &State,
        node: NodeId,
        further: &Further<'_>,
    ) -> OwnChanges {
        let mut changes = OwnChanges {
            version: state.index,
            position: state.position(),
            ..OwnChanges::default()
        };
        self.update_tasks(state, node, &mut changes);
        if !state.trust.keys().eq(&self.trusted) {
            self.trusted = state.trust.keys().cloned().collect();
            changes.trusted = Some(self.trusted.clone());
        }
        let routes = state.runs_proxy(node).then_some(state.routing.version);
        if std::mem::replace(&mut self.routes, routes) != routes {
            changes.routes = Some(
                routes
                    .map(|_| state.proxy_orders().into())
                    .unwrap_or_default(),
            );
        }

        let mut networks = state.reachable_networks(node);
        let known = self
            .networks
            .keys()
            .filter_map(|name| state.networks.get(name));
        let bridged = known
            .chain(further.networks.iter().copied())
            .filter(|network| network.nodes.contains(&node));
        networks.extend(bridged.map(|network| &network.spec.name));
        let networks = networks
            .into_iter()
            .filter_map(|name| Some((name, state.assigned_network(state.networks.get(name)?))));
        changes.networks = difference(&mut self.networks, networks.collect());

        let used = state
            .tasks_on(node)
            .flat_map(|task| task.spec.volumes.values());
        let known = used
            .chain(self.volumes.keys())
            .filter_map(|name| state.volumes.get(name));
        let volumes = known
            .chain(further.volumes.iter().copied())
            .filter_map(|volume| Some((&volume.spec.name, state.assigned_volume(node, volume)?)));
        let volumes = volumes.collect();
        changes.volumes = difference(&mut self.volumes, volumes);
        changes
    }

    fn update_tasks(&mut self, state: &State, node: NodeId, changes: &mut OwnChanges) {
        let mut specs: BTreeSet<SpecId> =
            self.tasks.values().map(|task| task.spec.clone()).collect();
        let mut before = std::mem::take(&mut self.tasks);
        for task in state.tasks_on(node) {
            let mut old = before.remove(&task.id);
            let sent = old
                .take_if(|old| old.version == task.version)
                .unwrap_or_else(|| {
                    let mut stored = state.stored_task(task);
                    let (status, version) = (
                        std::mem::take(&mut stored.status),
                        std::mem::take(&mut stored.version),
                    );

                    let (spec, fingerprint) = (stored.spec.clone(), fingerprint(&json(&stored)));
                    if old.is_none_or(|old| old.fingerprint != fingerprint) {
                        (stored.status, stored.version) = (status, version);
                        changes.tasks.insert(task.id, Some(stored));
                    }
                    if !specs.contains(&spec) {
                        changes.specs.insert(spec.clone(), Some(task.spec.clone()));
                    }
                    SentTask {
                        version,
                        spec,
                        fingerprint,
                    }
                });
            self.tasks.insert(task.id, sent);
        }
        for task in self.tasks.values() {
            specs.remove(&task.spec);
        }
        changes.specs.extend(specs.into_iter().map(|id| (id, None)));
        changes
            .tasks
            .extend(before.into_keys().map(|id| (id, None)));
    }
}

impl OwnChanges {
    pub(super) fn is_empty(&self) -> bool {
        self.tasks.is_empty()
            && self.networks.is_empty()
            && self.volumes.is_empty()
            && self.trusted.is_none()
            && self.routes.is_none()
    }
}

/// Returns the objects that differ from their fingerprints, and updates those.
fn difference<K: Ord + Clone, V: Serialize>(
    sent: &mut BTreeMap<K, u64>,
    new: BTreeMap<&K, V>,
) -> BTreeMap<K, Option<V>> {
    let removed = sent.keys().filter(|key| !new.contains_key(key));
    let removed: Vec<_> = removed.map(|key| (key.clone(), None)).collect();
    let present = new
        .into_iter()
        .map(|(key, value)| (key.clone(), Some(value)));
    let has_changed = |(key, value): &(K, Option<V>)| {
        let new = value.as_ref().map(|value| fingerprint(&json(value)));
        replace(sent, key.clone(), new) != new
    };
    present.chain(removed).filter(has_changed).collect()
}
