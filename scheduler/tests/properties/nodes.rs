//! Sends assignments to nodes as the leader does, and compares what arrives with the full computation.

use std::collections::BTreeMap;

use cluster::feed::{Publisher, Reader, Received};
use cluster::view::Assignments;
use cluster::{Event, NodeId, State};

#[derive(Default)]
pub(crate) struct Nodes {
    publisher: Publisher,
    events: Vec<Event>,
    nodes: BTreeMap<NodeId, (Reader, Assignments)>,
    touched: std::collections::BTreeSet<NodeId>,
}

impl Nodes {
    /// Notes a change. The state's index decides whether it is published with the next one, whether a node reconnects,
    /// and whether collected changes are sent.
    pub(crate) fn follow(&mut self, state: &mut State, events: &[Event]) {
        self.events.extend_from_slice(events);
        self.touched.append(&mut state.touched.nodes);
        let step = state.index.0;
        if step.is_multiple_of(3) {
            return;
        }
        for node in state.nodes.keys() {
            if !self.nodes.contains_key(node) || step % 41 == node.0 * 10 {
                let (reader, _) = self.nodes.entry(*node).or_default();
                self.publisher.subscribe(*node, reader.known_nodes());
            }
        }
        let (events, touched) = (
            std::mem::take(&mut self.events),
            std::mem::take(&mut self.touched),
        );
        let mut updates = self.publisher.publish(state, &events, touched);
        if step.is_multiple_of(2) {
            self.publisher.flush(&mut updates);
        }
        for (node, (reader, known)) in &mut self.nodes {
            let update = updates
                .get(node)
                .map(|parts| reader.read(&parts.concat()).expect("no part is missing"));
            match update {
                Some(Received::Complete(all)) => *known = all,
                Some(Received::Delta(delta)) => known.apply_delta(delta).expect("the next version"),
                None if self.publisher.has_collected() => continue,
                None => {}
            }
            let expected = state.assignments(*node);
            // Agents know the status of their tasks themselves.
            for (task, new) in known.tasks.values_mut().zip(expected.tasks.values()) {
                (task.status, task.version) = (new.status.clone(), new.version);
            }
            let missing = known.delta(&expected);
            assert!(
                missing.is_empty(),
                "{node} lacks {missing:?} after {events:?}"
            );
        }
    }
}
