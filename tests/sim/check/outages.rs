//! Counts the real outages of each node: the times in which none of its reports has reached a leader for a node timeout.

use std::collections::{BTreeMap, BTreeSet};

use cluster::Timestamp;

use crate::world::World;

/// A leader is looked at once in each tick, so a silence can end this much later than it was last seen.
const TOLERANCE_MS: u64 = 200;

#[derive(Default)]
pub(crate) struct Outages {
    /// For the host of each leader: when it last heard of each host, or else began to lead.
    heard_at: BTreeMap<usize, Vec<Timestamp>>,
    /// The hosts whose current outage is counted.
    silent: BTreeSet<usize>,
    counts: BTreeMap<usize, usize>,
}

impl Outages {
    pub(crate) fn hear(&mut self, leader: usize, host: usize, now: Timestamp) {
        if let Some(heard_at) = self.heard_at.get_mut(&leader) {
            heard_at[host] = now;
            self.silent.remove(&host);
        }
    }

    /// The time without a leader is no outage of any node.
    pub(crate) fn forget_leader(&mut self, leader: usize) {
        self.heard_at.remove(&leader);
    }

    pub(super) fn count_of(&self, host: usize) -> usize {
        self.counts.get(&host).copied().unwrap_or_default()
    }
}

impl World {
    /// Counts the hosts that a manager has not heard of for too long, if it leads.
    pub(crate) fn count_outages(&mut self, manager: usize) {
        let outages = &mut self.checks.outages;
        let Some(core) = self.managers[manager].as_leader() else {
            return outages.forget_leader(manager);
        };
        let timeout_ms = core.state().node_timeout().0 - TOLERANCE_MS;
        let heard_at = outages.heard_at.entry(manager);
        let heard_at = heard_at.or_insert_with(|| vec![self.now; self.agents.len()]);
        for (host, at) in heard_at.iter().enumerate() {
            if self.now.ms_since(*at) >= timeout_ms && outages.silent.insert(host) {
                *outages.counts.entry(host).or_default() += 1;
            }
        }
    }
}
