//! Sessions of agents: when each gets assignments and acknowledgements.

use std::collections::{BTreeMap, BTreeSet};

use cluster::feed::Publisher;
use cluster::{Event, NodeId, State, Timestamp};

use super::io::{AssignmentsMessage, Output, SessionId};
use crate::limits::{COLLECT_ABOVE_NODES, COLLECT_MS};

/// All open sessions.
#[derive(Default)]
pub(super) struct Sessions {
    open: BTreeMap<SessionId, NodeId>,
    by_node: BTreeMap<NodeId, Session>,
    /// The nodes with durable reports that were not acknowledged yet.
    unacknowledged: BTreeSet<NodeId>,
    publisher: Publisher,
    /// The changes that the publisher has not seen yet.
    events: Vec<Event>,
    /// When the collected changes of endpoints must be sent.
    pub(super) flush_at: Option<Timestamp>,
    pub(super) images: super::images::Orders,
}

struct Session {
    id: SessionId,
    /// The newest durable report.
    durable: u64,
}

impl Sessions {
    /// Opens a session. Returns the node's previous session, which must end.
    pub(super) fn open(
        &mut self,
        id: SessionId,
        node: NodeId,
        known_nodes: u64,
    ) -> Option<SessionId> {
        self.open.insert(id, node);
        self.images.forget(node);
        self.publisher.subscribe(node, known_nodes);
        let earlier = self.by_node.insert(node, Session { id, durable: 0 })?;
        self.open.remove(&earlier.id);
        Some(earlier.id)
    }

    /// Closes a session. Returns its node.
    pub(super) fn close(&mut self, session: SessionId) -> Option<NodeId> {
        let node = self.open.remove(&session)?;
        self.by_node.remove(&node);
        self.publisher.unsubscribe(node);
        Some(node)
    }

    /// Notes changes of the state, and ends the sessions of nodes that no longer belong to the cluster.
    pub(super) fn follow(
        &mut self,
        state: &State,
        events: &BTreeSet<Event>,
        out: &mut Vec<Output>,
    ) {
        if self.open.is_empty() {
            // The publisher misses these events, so it must not remember anything.
            return *self = Self::default();
        }
        for event in events {
            if let Event::Node(node) = event
                && !state.is_member(*node)
                && let Some(session) = self.by_node.get(node)
            {
                out.push(Output::EndSession(session.id));
                self.close(session.id);
            }
        }
        self.images.follow(events);
        self.events.extend(events.iter().cloned());
    }

    /// Closes all sessions, because another manager leads now.
    pub(super) fn close_all(&mut self) -> impl Iterator<Item = SessionId> {
        std::mem::take(self).open.into_keys()
    }

    pub(super) fn node_of(&self, session: SessionId) -> Option<NodeId> {
        self.open.get(&session).copied()
    }

    /// Requests complete assignments for an agent that has lost track.
    pub(super) fn resync(&mut self, session: SessionId) {
        if let Some(node) = self.node_of(session) {
            self.publisher.subscribe(node, 0);
        }
    }

    /// Records that a report is durable.
    pub(super) fn acknowledge(&mut self, session: SessionId, sequence: u64) {
        if let Some(node) = self.node_of(session)
            && let Some(session) = self.by_node.get_mut(&node)
            && sequence > session.durable
        {
            session.durable = sequence;
            self.unacknowledged.insert(node);
        }
    }

    /// Sends assignments and acknowledgements to agents.
    pub(super) fn send_assignments(
        &mut self,
        state: &mut State,
        now: Timestamp,
        out: &mut Vec<Output>,
    ) {
        let touched = std::mem::take(&mut state.touched.nodes);
        let mut updates = self
            .publisher
            .publish(state, &std::mem::take(&mut self.events), touched);
        if self.publisher.has_collected() {
            let at = *self.flush_at.get_or_insert(now.plus_ms(COLLECT_MS));
            if at <= now || self.open.len() <= COLLECT_ABOVE_NODES {
                self.flush_at = None;
                self.publisher.flush(&mut updates);
            }
        }
        for node in std::mem::take(&mut self.unacknowledged) {
            updates.entry(node).or_default();
        }
        out.extend(updates.into_iter().filter_map(|(node, parts)| {
            let session = self.by_node.get(&node)?;
            let message = AssignmentsMessage {
                parts,
                acknowledged: session.durable,
                notice: None,
            };
            Some(Output::Assign {
                session: session.id,
                message,
            })
        }));
        self.send_orders(state, now, out);
    }

    fn send_orders(&mut self, state: &State, now: Timestamp, out: &mut Vec<Output>) {
        let changes = self.images.changes(state, now).into_iter();
        out.extend(changes.filter_map(|(node, orders)| {
            let message = AssignmentsMessage {
                notice: Some(cluster::Notice::Images(orders)),
                ..AssignmentsMessage::default()
            };
            let session = self.by_node.get(&node)?.id;
            Some(Output::Assign { session, message })
        }));
    }
}
