//! Lets other nodes find out whether the machine of a suspect node is alive.

use std::collections::BTreeMap;

use cluster::{Node, NodeId, NodeState, NodeTimeout, Notice, Timestamp};

use super::{Contact, Liveness};
use crate::limits::{OTHER_PROBERS, PROBE_BATCH_MS, PROBE_PAUSE_MS};

impl Liveness {
    /// Asks the leader's own node and some others to connect to the port of a node.
    pub(super) fn probe(&mut self, node: &Node, now: Timestamp) {
        let Some(address) = node.description.control else {
            return;
        };
        self.probe_batch = match self.probe_batch {
            (end, count) if now < end => (end, count + 1),
            _ => (now.plus_ms(PROBE_BATCH_MS), 1),
        };
        let usable = |(id, contact): (&NodeId, &Contact)| {
            let session = contact
                .session
                .filter(|_| contact.state == NodeState::Ready)?;
            Some((*id, session))
        };
        // Beginning at the node itself spreads the work if many nodes fail.
        let others = self
            .contacts
            .range(node.id..)
            .chain(self.contacts.range(..node.id));
        let others = others
            .filter(|(id, _)| Some(**id) != self.own)
            .filter_map(usable);
        let own = self.own.and_then(|own| self.contacts.get_key_value(&own));
        let mut probers = BTreeMap::new();
        for (prober, session) in others.take(OTHER_PROBERS).chain(own.and_then(usable)) {
            self.notices
                .push((session, Notice::Probe(node.id, address)));
            probers.insert(prober, false);
        }
        if let Some(contact) = self.contacts.get_mut(&node.id) {
            contact.probers = probers;
            contact.probed_at = now;
        }
    }

    /// Notes the result of a probe. Only the nodes that the leader asked have a say.
    pub(super) fn note_probe(
        &mut self,
        prober: NodeId,
        suspect: NodeId,
        port_answers: bool,
        timeout: NodeTimeout,
        now: Timestamp,
    ) {
        let Some(contact) = self.contacts.get_mut(&suspect) else {
            return;
        };
        let (Some(failed), NodeState::Suspect { since, .. }) =
            (contact.probers.get_mut(&prober), contact.state)
        else {
            return;
        };
        *failed = !port_answers;
        if port_answers {
            contact.probers.clear();
            self.set(
                suspect,
                Some(NodeState::Suspect {
                    since,
                    port_answers,
                }),
                None,
            );
        } else if contact.probers.values().all(|failed| *failed) {
            // A probe fails at once if there is no route, and is repeated until the node timeout.
            let again = contact.probed_at.plus_ms(PROBE_PAUSE_MS);
            let at = if now >= contact.heard_at.plus_ms(timeout.0) {
                now
            } else {
                now.max(again)
            };
            self.check_at(suspect, Some(at));
        }
    }
}
