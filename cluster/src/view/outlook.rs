//! The leader's judgement of a cluster's risks.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::ClusterView;
use crate::ServiceKey;

/// The cost of losing each node, and the ways on after such a loss.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Outlook {
    /// The effects of each node's loss, by its name: `` `shop/db` waits for its volume``. A node without any is left out.
    pub losses: BTreeMap<String, Vec<String>>,
    /// The choices for each service whose data is on a lost node, with their commands.
    pub ways: BTreeMap<ServiceKey, Vec<String>>,
    /// The volumes and directories without a successful backup, by node name.
    pub without_backup: BTreeMap<String, Vec<String>>,
}

impl Outlook {
    /// Returns a sentence that names a node's data without a backup, if there is any.
    #[must_use]
    pub fn backup_gap(&self, node: &str) -> Option<String> {
        const SHOWN: usize = 10;
        let places = self.without_backup.get(node)?;
        let (shown, others) = places.split_at(places.len().min(SHOWN));
        let more = match others.len() {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        Some(format!("no backup covers `{}`{more}", shown.join("`, `")))
    }

    /// Returns what the loss of each node that is up would cost.
    #[must_use]
    pub fn costs<'a>(&self, cluster: &'a ClusterView) -> BTreeMap<&'a str, Vec<String>> {
        let group = &cluster.group;
        let nodes = cluster.nodes.iter().map(|view| &view.node);
        let losses = nodes.filter(|node| !node.state.is_down()).map(|node| {
            let others = group
                .voters()
                .filter(|voter| *voter != node.id && group.is_ready(*voter));
            let mut effects = self.losses.get(node.name()).cloned().unwrap_or_default();
            effects.extend(self.backup_gap(node.name()));
            if others.count() * 2 <= group.voters().count() {
                effects.push("the managers have no quorum, so no task moves".to_owned());
            }
            (node.name(), effects)
        });
        losses.collect()
    }
}

impl crate::State {
    /// Returns the data that would be lost with each node, because no successful backup covers it.
    #[must_use]
    pub fn data_without_backup(&self) -> BTreeMap<String, Vec<String>> {
        let protected = self
            .services()
            .filter(|(key, _)| self.last_backup(key).is_some());
        let mut saved = BTreeSet::new();
        for (key, service) in protected {
            saved.extend(self.backed_up_places(&key, service));
            // One dump has the data of all replicas.
            let copies = service.replica_volumes(&key);
            saved.extend(copies.into_iter().map(|name| name.0));
        }
        let volumes = self.volumes.values().filter(|volume| {
            // The copies that restores keep would drown out the rest.
            let is_leftover =
                volume.tracking.is_undeclared && self.users_of_volume(&volume.spec.name).is_empty();
            volume.spec.has_one_home()
                && !volume.removing
                && !is_leftover
                && !volume.stack.is_copy()
                && !volume.spec.is_working_directory()
        });
        let volumes =
            volumes.filter_map(|volume| Some((volume.node?, volume.spec.name.to_string())));
        let homes = self.homes.iter().flat_map(|(stack, homes)| {
            let has_backup = |home: &crate::Home| {
                let (key, place) = (
                    ServiceKey::new(stack, &home.service),
                    home.place.to_string(),
                );
                let job = self
                    .jobs
                    .get(&crate::jobs::JobKey::new(&key, crate::jobs::BACKUP));
                let saved = job.and_then(|job| job.saved_places.as_ref());
                self.last_backup(&key).is_some() && saved.is_none_or(|saved| saved.contains(&place))
            };
            homes
                .iter()
                .filter(move |home| home.is_written && !has_backup(home))
        });
        let places = volumes.chain(homes.map(|home| (home.node, home.place.to_string())));

        let mut by_node = BTreeMap::<_, Vec<_>>::new();
        for (node, place) in BTreeSet::from_iter(places) {
            if let Some(node) = self.nodes.get(&node).filter(|_| !saved.contains(&place)) {
                by_node
                    .entry(node.name().to_owned())
                    .or_default()
                    .push(place);
            }
        }
        by_node
    }
}
