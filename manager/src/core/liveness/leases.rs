//! Renews, extends and ends the leases of exclusive tasks.
//!
//! Invariant: a node gets a lease only while the log shows it as ready, and a long one only after the log says so. Any
//! leader therefore knows the latest time at which a lease ends, by its own clock. For the same reason, the log keeps a
//! lowered node timeout until its leases have ended.

use cluster::limits::LEASE_MS;
use cluster::{
    ChangeKind, Grant, Heartbeat, Lease, ManagersAction, NodeId, NodeState, Notice, State,
    Timestamp,
};

use super::{Contact, Liveness, SessionId, period_ms};
use crate::limits::{EXTENDED_LEASE_MS, HEARTBEAT_MS, MISSED_HEARTBEATS};

/// An engine that waits for extended leases before it stops.
pub(super) struct PlannedStop {
    session: SessionId,
    /// The nodes whose leases cannot be renewed while the engine is away.
    nodes: Vec<NodeId>,
}

impl Contact {
    /// Returns the node's lease after a report. An extension ends when the agent has replaced it in a later session.
    pub(super) fn lease_after(&self, heartbeat: Option<&Heartbeat>) -> Lease {
        let is_replaced =
            !self.got_extension && heartbeat.is_some_and(|beat| beat.has_normal_lease);
        match self.lease {
            Lease::Extended if !is_replaced => Lease::Extended,
            _ => Lease::Normal,
        }
    }
}

impl Liveness {
    /// Answers a heartbeat.
    pub(super) fn answer(
        &mut self,
        state: &State,
        node: NodeId,
        heartbeat: &Heartbeat,
        now: Timestamp,
    ) {
        let Some(contact) = self.contacts.get_mut(&node) else {
            return;
        };
        contact.uptime_ms = heartbeat.uptime_ms;
        let Some(session) = contact.session.filter(|_| heartbeat.is_stopping) else {
            return self.renew(state, node, now);
        };
        let is_affected = |other: &NodeId| {
            (*other == node || self.own == Some(node)) && !state.exclusive_tasks(*other).is_empty()
        };
        let ready = self
            .contacts
            .iter()
            .filter(|(_, contact)| contact.state == NodeState::Ready);
        let nodes: Vec<NodeId> = ready.map(|(id, _)| *id).filter(is_affected).collect();
        for node in &nodes {
            self.contacts
                .entry(*node)
                .and_modify(|contact| contact.got_extension = true);
            self.set(*node, None, Some(Lease::Extended));
        }
        self.stops.retain(|stop| stop.session != session);
        self.stops.push(PlannedStop { session, nodes });
    }

    /// Lets engines stop whose extensions have reached the log.
    pub(super) fn confirm_stops(&mut self, state: &State, now: Timestamp) {
        for stop in std::mem::take(&mut self.stops) {
            let mut nodes = stop
                .nodes
                .iter()
                .filter_map(|id| state.nodes.get(id).zip(self.contacts.get(id)));
            if nodes.all(|(node, contact)| node.lease == contact.lease) {
                stop.nodes
                    .iter()
                    .for_each(|node| self.renew(state, *node, now));
                self.notices.push((stop.session, Notice::MayStop));
            } else {
                self.stops.push(stop);
            }
        }
    }

    /// Sends a node the lease that its last heartbeat has earned.
    fn renew(&mut self, state: &State, id: NodeId, now: Timestamp) {
        let Some((node, contact)) = state.nodes.get(&id).zip(self.contacts.get(&id)) else {
            return;
        };
        let is_extended = contact.got_extension && node.lease == Lease::Extended;
        let length = if is_extended {
            EXTENDED_LEASE_MS
        } else {
            state.node_timeout().scale(LEASE_MS)
        };
        // After a stall, another manager may lead already.
        let is_allowed = node.state == NodeState::Ready && now >= self.recovers_at;
        let lease = is_allowed.then(|| Grant {
            tasks: state.exclusive_tasks(id),
            until_ms: contact.uptime_ms.saturating_add(length),
            is_extended,
        });
        let notice = Notice::Heard {
            period_ms: period_ms(state),
            lease,
            timeout: state.node_timeout(),
        };
        self.notices
            .extend(contact.session.map(|session| (session, notice)));
    }

    /// Ends the lease of a node that is down, or returns when it will end.
    pub(super) fn expire_lease(
        &mut self,
        state: &State,
        node: NodeId,
        now: Timestamp,
    ) -> Option<Timestamp> {
        state.exclusive_tasks(node).first()?;
        let contact = self.contacts.get(&node)?;
        let length = match contact.lease {
            Lease::Normal => state.longest_node_timeout().scale(LEASE_MS),
            Lease::Extended => EXTENDED_LEASE_MS,
            Lease::Expired => return None,
        };
        let end = contact.heard_at.plus_ms(length + margin_ms(state));
        if now < end {
            // The wait gets shorter when the leases of a former timeout have ended.
            let again = (state.former_node_timeout()).map(|_| now.plus_ms(period_ms(state)));
            return Some(again.map_or(end, |again| again.min(end)));
        }
        self.set(node, None, Some(Lease::Expired));
        None
    }

    /// Drops a lowered node timeout from the state once no node can hold one of its leases. Heartbeats keep calling this.
    pub(super) fn end_former_timeout(&mut self, state: &State, now: Timestamp) {
        let Some(former) = state.former_node_timeout() else {
            return;
        };
        match self.former_timeout {
            Some((known, end)) if known == former && now < end => {}
            Some((known, _)) if known == former => {
                self.former_timeout = None;
                let action = ManagersAction::EndFormerTimeout(former);
                self.changes.push(ChangeKind::Managers(action));
            }
            _ => {
                let length = state.longest_node_timeout().scale(LEASE_MS);
                let end = now.plus_ms(length + margin_ms(state));
                self.former_timeout = Some((former, end));
            }
        }
    }
}

/// Returns the time in which a former leader may still have renewed leases. It notices that it was frozen only if it has
/// missed the moment to suspect a node, so this grows with the node timeout even if elections are fast.
fn margin_ms(state: &State) -> u64 {
    let election_ms = state.managers().map_or(0, |managers| managers.election_ms);
    let timeout = state.longest_node_timeout();
    let unnoticed_stall_ms = timeout.scale(MISSED_HEARTBEATS * HEARTBEAT_MS);
    unnoticed_stall_ms.max(2 * election_ms.max(timeout.election_ms()))
}
