//! Decides from heartbeats whether nodes are ready, suspect or down. Only changes of these states reach the log.
//!
//! ```text
//! ready ── 2 missed heartbeats ──► suspect ── unreachable after the node timeout, or 30 s of silence ──► down
//!   ▲                                 │                                                                   │
//!   └──────────── any report ─────────┴───────────────────────────────────────────────────────────────────┘
//! ```
//!
//! A high node timeout scales all these limits. The period of the heartbeats stays the same, so that nodes and the leader
//! cannot disagree about it while the timeout changes.

mod leases;
mod needs;
mod probes;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use cluster::limits::REJOIN_MS;
use cluster::{
    ChangeKind, ClockOffset, FormerTimeout, Heartbeat, Lease, MembershipAction, Node, NodeId,
    NodeState, Notice, State, Timestamp,
};

use super::ManagerCore;
use super::io::{AssignmentsMessage, Output, SessionId};
use crate::limits::{
    HEARTBEAT_MS, MAX_HEARTBEATS, MAX_PROBES, MISSED_HEARTBEATS, NODE_DOWN_AFTER_MS, PROBE_MS,
    STALL_MS,
};

/// The leader's knowledge of which nodes are alive.
#[derive(Default)]
pub(super) struct Liveness {
    /// The leader's own node.
    own: Option<NodeId>,
    contacts: BTreeMap<NodeId, Contact>,
    /// When to check each node next.
    deadlines: BTreeSet<(Timestamp, NodeId)>,
    /// The end of the time that the leader gives itself after a stall, to read what has arrived meanwhile.
    recovers_at: Timestamp,
    /// When a node last reported to this leader for the first time.
    last_arrival: Timestamp,
    /// The end of the current batch of probes, and the number of nodes that were probed in it.
    probe_batch: (Timestamp, usize),
    stops: Vec<leases::PlannedStop>,
    /// A lowered node timeout, and when its last lease has ended by this leader's clock.
    former_timeout: Option<(FormerTimeout, Timestamp)>,
    /// Turns this module's times into those for the state.
    pub(super) clock: ClockOffset,
    needs: needs::Needs,
    changes: Vec<ChangeKind>,
    notices: Vec<(SessionId, Notice)>,
}

/// The leader's knowledge of one node.
struct Contact {
    /// The session of its last heartbeat, while that is open. The agent of a single machine sends none.
    session: Option<SessionId>,
    heard_at: Timestamp,
    /// Whether it has ever reported to this leader.
    has_reported: bool,
    /// See [`Heartbeat::uptime_ms`].
    uptime_ms: u64,
    deadline: Option<Timestamp>,
    /// The state and the lease as last decided. The log may be behind.
    state: NodeState,
    lease: Lease,
    /// Whether the current session has got an extended lease.
    got_extension: bool,
    /// The nodes that probe its port now, and whether each has reported that it does not answer.
    probers: BTreeMap<NodeId, bool>,
    probed_at: Timestamp,
}

impl Contact {
    fn new(node: Option<&Node>, heard_at: Timestamp) -> Self {
        Self {
            session: None,
            heard_at,
            has_reported: false,
            uptime_ms: 0,
            deadline: None,
            state: node.map_or(NodeState::Ready, |node| node.state),
            lease: node.map_or(Lease::Normal, |node| node.lease),
            got_extension: false,
            probers: BTreeMap::new(),
            probed_at: Timestamp::default(),
        }
    }
}

/// Returns the time between two heartbeats of a node.
pub(crate) fn period_ms(state: &State) -> u64 {
    HEARTBEAT_MS.max(HEARTBEAT_MS * state.nodes.len() as u64 / MAX_HEARTBEATS)
}

/// Returns the silence after which a node is suspect.
fn suspect_after_ms(state: &State) -> u64 {
    let silence_ms = state.node_timeout().scale(MISSED_HEARTBEATS * HEARTBEAT_MS);
    silence_ms.max(MISSED_HEARTBEATS * period_ms(state))
}

impl ManagerCore {
    /// Closes a session. The silence of a node without heartbeats begins now.
    pub(super) fn close_session(&mut self, session: SessionId, now: Timestamp) {
        let node = self.sessions.close(session);
        let contact = node.and_then(|node| self.liveness.contacts.get_mut(&node));
        if let Some((node, contact)) = node.zip(contact)
            && contact.session.take().is_none()
            && contact.deadline.is_none()
        {
            contact.heard_at = now;
            self.liveness
                .check_at(node, Some(now.plus_ms(NODE_DOWN_AFTER_MS)));
        }
    }
}

impl Liveness {
    pub(super) fn new(own: NodeId) -> Self {
        Self {
            own: Some(own),
            ..Self::default()
        }
    }

    /// Forgets everything, because another manager leads.
    pub(super) fn clear(&mut self) {
        *self = Self {
            own: self.own,
            clock: self.clock,
            ..Self::default()
        };
    }

    /// Gives all nodes one more period to find a new leader. Their leases count from now.
    pub(super) fn start_grace_period(&mut self, state: &State, now: Timestamp) {
        for node in state.nodes.values() {
            if self.contacts.contains_key(&node.id) {
                continue;
            }
            self.contacts.insert(node.id, Contact::new(Some(node), now));
            let grace = match node.description.control {
                Some(_) => suspect_after_ms(state) + period_ms(state),
                None => NODE_DOWN_AFTER_MS,
            };
            self.check_at(node.id, Some(now.plus_ms(grace)));
        }
    }

    /// Begins to watch nodes that have brought their stacks, and have not opened a session yet.
    fn watch_new_nodes(&mut self, state: &State, now: Timestamp) {
        for node in state
            .touched
            .nodes
            .iter()
            .filter_map(|id| state.nodes.get(id))
        {
            let is_watched = self
                .contacts
                .get(&node.id)
                .is_some_and(|contact| contact.deadline.is_some() || !contact.state.is_down());
            if matches!(node.state, NodeState::Suspect { .. }) && !is_watched {
                self.contacts.insert(node.id, Contact::new(Some(node), now));
                self.check_at(node.id, Some(now.plus_ms(PROBE_MS)));
            }
        }
    }

    /// Notes a report of a node.
    pub(super) fn hear(
        &mut self,
        state: &State,
        (node, session): (NodeId, SessionId),
        heartbeat: Option<Heartbeat>,
        now: Timestamp,
    ) {
        self.notice_stall(state, now);
        let new = || Contact::new(state.nodes.get(&node), now);
        let contact = self.contacts.entry(node).or_insert_with(new);
        contact.heard_at = now;
        if !std::mem::replace(&mut contact.has_reported, true) {
            self.last_arrival = now;
        }
        contact.probers.clear();
        if heartbeat.is_some() && contact.session.replace(session) != Some(session) {
            contact.got_extension = false;
            self.notices.push((session, self.needs.question()));
        }
        contact.session.take_if(|known| *known != session);
        // The first heartbeat of a session may never follow its first report.
        let has_heartbeats = contact.session.is_some()
            || state
                .nodes
                .get(&node)
                .is_some_and(|node| node.description.control.and(node.member.overlay).is_some());
        let deadline = has_heartbeats.then(|| now.plus_ms(suspect_after_ms(state)));
        let lease = contact.lease_after(heartbeat.as_ref());
        self.check_at(node, deadline);
        self.set(node, Some(NodeState::Ready), Some(lease));
        let Some(heartbeat) = heartbeat else { return };
        if let Some((suspect, answers)) = heartbeat.probed {
            self.note_probe(node, suspect, answers, state.node_timeout(), now);
        }
        self.answer(state, node, &heartbeat, now);
    }

    /// Returns when [`Liveness::decide`] has something to check.
    pub(super) fn next_deadline(&self) -> Option<Timestamp> {
        let next = self.deadlines.first()?.0.max(self.recovers_at);
        Some(match self.probe_batch {
            (end, MAX_PROBES..) => next.max(end),
            _ => next,
        })
    }

    /// Checks the nodes whose time has come, and returns all changes for the log.
    pub(super) fn decide(&mut self, state: &State, now: Timestamp) -> Vec<ChangeKind> {
        self.notice_stall(state, now);
        self.watch_new_nodes(state, now);
        self.end_former_timeout(state, now);
        while self.next_deadline().is_some_and(|at| at <= now)
            && let Some((_, id)) = self.deadlines.pop_first()
        {
            match state.nodes.get(&id) {
                Some(node) => {
                    let next = self.check_silent(state, node, now);
                    self.check_at(id, next);
                }
                None => _ = self.contacts.remove(&id),
            }
        }
        std::mem::take(&mut self.changes)
    }

    /// Sends answers and questions to agents.
    pub(super) fn send_notices(&mut self, state: &State, now: Timestamp, out: &mut Vec<Output>) {
        self.confirm_stops(state, now);
        out.extend(self.notices.drain(..).map(|(session, notice)| {
            let message = AssignmentsMessage {
                notice: Some(notice),
                ..AssignmentsMessage::default()
            };
            Output::Assign { session, message }
        }));
    }

    /// Postpones all checks if the leader itself was frozen or overloaded.
    fn notice_stall(&mut self, state: &State, now: Timestamp) {
        if self
            .next_deadline()
            .is_some_and(|at| now.ms_since(at) > STALL_MS)
        {
            self.recovers_at = now.plus_ms((MISSED_HEARTBEATS + 1) * period_ms(state));
        }
    }

    /// Takes the next step with a node that is still silent. Returns when to check it again.
    fn check_silent(&mut self, state: &State, node: &Node, now: Timestamp) -> Option<Timestamp> {
        let contact = self.contacts.get_mut(&node.id)?;
        let is_unreachable = std::mem::take(&mut contact.probers)
            .into_values()
            .any(|failed| failed);
        // This leader has not seen it go down if it left by force.
        contact.state = node.state;
        let queue_end = self.last_arrival.plus_ms(period_ms(state));
        let since = match node.state {
            NodeState::Down { .. } => return self.expire_lease(state, node.id, now),
            NodeState::Suspect { since, .. } => since,
            // Thousands of nodes cannot all reach a new leader at once.
            NodeState::Ready if !contact.has_reported && now < queue_end => {
                contact.heard_at = self.last_arrival;
                return Some(queue_end);
            }
            NodeState::Ready => self.clock.time_of_day(contact.heard_at),
        };
        let timeout = state.node_timeout();
        let is_lost = is_unreachable && now >= contact.heard_at.plus_ms(timeout.0);
        let end = contact.heard_at.plus_ms(timeout.scale(NODE_DOWN_AFTER_MS));
        let next = now.plus_ms(timeout.scale(PROBE_MS));
        // The node cannot know the new address of the managers until a user names it.
        let moved_at = state.managers().and_then(|managers| managers.moved_at);
        let rejoin_end = moved_at.map(|at| self.clock.steady_time(at).plus_ms(REJOIN_MS));
        let rejoin_end = rejoin_end.filter(|end| now < *end && !contact.has_reported);
        if rejoin_end.is_none() && (is_lost || now >= end) {
            self.set(node.id, Some(NodeState::Down { since }), None);
            return Some(next);
        }
        if node.state == NodeState::Ready {
            let port_answers = false;
            self.set(
                node.id,
                Some(NodeState::Suspect {
                    since,
                    port_answers,
                }),
                None,
            );
        }
        if rejoin_end.is_some() {
            return rejoin_end;
        }
        self.probe(node, now);
        Some(next.min(end))
    }

    /// Decides on a node's state, its lease, or both.
    fn set(&mut self, node: NodeId, state: Option<NodeState>, lease: Option<Lease>) {
        let Some(contact) = self.contacts.get_mut(&node) else {
            return;
        };
        let (state, lease) = (
            state.unwrap_or(contact.state),
            lease.unwrap_or(contact.lease),
        );
        if (state, lease) != (contact.state, contact.lease) {
            (contact.state, contact.lease) = (state, lease);
            let action = MembershipAction::SetLiveness { node, state, lease };
            self.changes.push(ChangeKind::Membership(action));
        }
    }

    fn check_at(&mut self, node: NodeId, at: Option<Timestamp>) {
        let Some(contact) = self.contacts.get_mut(&node) else {
            return;
        };
        if let Some(old) = std::mem::replace(&mut contact.deadline, at) {
            self.deadlines.remove(&(old, node));
        }
        self.deadlines.extend(at.map(|at| (at, node)));
    }
}
