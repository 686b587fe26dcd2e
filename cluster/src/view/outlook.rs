//! The leader's judgement of a cluster's risks.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::ClusterView;
use crate::ServiceKey;

/// The problems with disks and images, the cost of losing each node, and the ways on after such a loss.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Outlook {
    /// The problems, each with its remedy.
    pub problems: Vec<String>,
    /// The effects of each node's loss, by its name: `` `shop/db` waits for its volume``. A node without any is left out.
    pub losses: BTreeMap<String, Vec<String>>,
    /// The choices for each service whose data is on a lost node, with their commands.
    pub ways: BTreeMap<ServiceKey, Vec<String>>,
}

impl Outlook {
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
            if others.count() * 2 <= group.voters().count() {
                effects.push("the managers have no quorum, so no task moves".to_owned());
            }
            (node.name(), effects)
        });
        losses.collect()
    }
}
