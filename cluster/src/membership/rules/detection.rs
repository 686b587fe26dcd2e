//! Changes the node timeout, and records the outages of nodes.

use crate::apply::{Step, conflict};
use crate::limits::{FLAPPING_OUTAGES, NODE_TIMEOUT_RANGE_MS};
use crate::membership::detection::{FormerTimeout, NodeTimeout, Outage};
use crate::{NodeId, NodeState, Refusal};

impl Step<'_> {
    pub(crate) fn set_node_timeout(&mut self, timeout: NodeTimeout) -> Result<(), Refusal> {
        if !NODE_TIMEOUT_RANGE_MS.contains(&timeout.0) {
            let (least, most) = NODE_TIMEOUT_RANGE_MS.into_inner();
            let range = format!("between {}s and {}s", least / 1_000, most / 1_000);
            return Err(conflict(format!("the node timeout must be {range}")));
        }
        let detection = &mut self.state.detection;
        let previous = std::mem::replace(&mut detection.timeout, timeout);
        if timeout < previous {
            let earlier = detection.former.map(|former| former.timeout);
            detection.former = Some(FormerTimeout {
                timeout: earlier.map_or(previous, |earlier| earlier.max(previous)),
                lowered: self.version,
            });
        }
        let managers = &mut self.cluster()?.managers;
        if managers.election_ms == previous.election_ms() {
            managers.election_ms = timeout.election_ms();
        }
        Ok(())
    }

    /// Records the outage of a node that is about to become ready.
    pub(crate) fn record_return(&mut self, id: NodeId) {
        let Some(node) = self.state.nodes.get(&id) else {
            return;
        };
        // An admitted node is down until its first session.
        if let NodeState::Down { since } = node.state
            && since != node.member.joined_at
            && self.state.cluster.is_some()
        {
            let outages = self.state.detection.outages.entry(id).or_default();
            if outages.len() >= FLAPPING_OUTAGES {
                outages.remove(0);
            }
            let until = self.at;
            outages.push(Outage { since, until });
        }
    }
}
