//! The difference between two assignments of a node.

use std::collections::BTreeMap;

use crate::view::{Assignments, AssignmentsDelta};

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
            trusted: (self.trusted != new.trusted).then(|| new.trusted.clone()),
            routes: (self.routes != new.routes).then(|| new.routes.clone()),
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
        if let Some(trusted) = delta.trusted {
            self.trusted = trusted;
        }
        if let Some(routes) = delta.routes {
            self.routes = routes;
        }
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
            && self.trusted.is_none()
            && self.routes.is_none()
    }
}

/// The error for a difference that is based on another version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the assignments have version {found}, but the difference is based on {from}")]
pub struct WrongVersion {
    /// The version that the difference is based on.
    pub from: crate::Version,
    /// The current version.
    pub found: crate::Version,
}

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
