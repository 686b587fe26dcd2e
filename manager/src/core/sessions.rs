//! Sessions of agents: what was sent to each.

use std::collections::{BTreeMap, BTreeSet};

use cluster::view::Assignments;
use cluster::{NodeId, State};

use super::io::{AssignmentsMessage, Output, SessionId};

/// All open sessions.
#[derive(Default)]
pub(super) struct Sessions {
    open: BTreeMap<SessionId, Session>,
}

struct Session {
    node: NodeId,
    /// The last assignments sent; `None` before the first, or if the agent requested complete assignments.
    sent: Option<Assignments>,
    /// The newest durable report, and the newest one that was acknowledged to the agent.
    durable: u64,
    acknowledged: u64,
}

impl Sessions {
    /// Opens a session. Returns the node's previous session, which must end.
    pub(super) fn open(&mut self, session: SessionId, node: NodeId) -> Option<SessionId> {
        let earlier = self
            .open
            .iter()
            .find(|(_, other)| other.node == node)
            .map(|(id, _)| *id);
        if let Some(earlier) = earlier {
            self.open.remove(&earlier);
        }
        self.open.insert(
            session,
            Session {
                node,
                sent: None,
                durable: 0,
                acknowledged: 0,
            },
        );
        earlier
    }

    /// Closes a session. Returns its node.
    pub(super) fn close(&mut self, session: SessionId) -> Option<NodeId> {
        self.open.remove(&session).map(|session| session.node)
    }

    /// Closes the sessions of nodes that no longer belong to the cluster.
    pub(super) fn close_removed(&mut self, state: &State) -> Vec<SessionId> {
        let is_removed = |session: &Session| !state.is_member(session.node);
        let removed = self.open.iter().filter(|(_, session)| is_removed(session));
        let removed: Vec<SessionId> = removed.map(|(id, _)| *id).collect();
        self.open.retain(|_, session| !is_removed(session));
        removed
    }

    /// Closes all sessions, because another manager leads now.
    pub(super) fn close_all(&mut self) -> impl Iterator<Item = SessionId> {
        std::mem::take(&mut self.open).into_keys()
    }

    pub(super) fn node_of(&self, session: SessionId) -> Option<NodeId> {
        self.open.get(&session).map(|session| session.node)
    }

    /// Requests complete assignments for an agent that has lost track.
    pub(super) fn resync(&mut self, session: SessionId) {
        if let Some(session) = self.open.get_mut(&session) {
            session.sent = None;
        }
    }

    /// Records that a report is durable.
    pub(super) fn acknowledge(&mut self, session: SessionId, sequence: u64) {
        if let Some(session) = self.open.get_mut(&session) {
            session.durable = session.durable.max(sequence);
        }
    }

    /// Sends assignments and acknowledgements to agents. `touched` contains the nodes whose assignments may have
    /// changed.
    pub(super) fn send_assignments(
        &mut self,
        state: &State,
        touched: &BTreeSet<NodeId>,
        out: &mut Vec<Output>,
    ) {
        for (id, session) in &mut self.open {
            let message = session.next_message(state, touched.contains(&session.node));
            out.extend(message.map(|message| Output::Assign {
                session: *id,
                message,
            }));
        }
    }
}

impl Session {
    fn next_message(&mut self, state: &State, touched: bool) -> Option<AssignmentsMessage> {
        let mut message = AssignmentsMessage {
            acknowledged: self.durable,
            ..AssignmentsMessage::default()
        };
        match &mut self.sent {
            None => {
                let complete = state.assignments(self.node);
                message.complete = Some(complete.clone());
                self.sent = Some(complete);
            }
            Some(sent) if touched => {
                let new = without_echo(sent, state.assignments(self.node));
                let delta = sent.delta(&new);
                if !delta.is_empty() {
                    message.delta = Some(delta);
                    *sent = new;
                }
            }
            Some(_) => {}
        }
        let is_needed = message.complete.is_some()
            || message.delta.is_some()
            || self.durable > self.acknowledged;
        self.acknowledged = self.durable;
        is_needed.then_some(message)
    }
}

/// Ignores tasks of which only the status changed, because the agent reported it itself.
fn without_echo(sent: &Assignments, mut new: Assignments) -> Assignments {
    for (id, task) in &mut new.tasks {
        let Some(known) = sent.tasks.get(id) else {
            continue;
        };
        let (status, version) = (std::mem::take(&mut task.status), task.version);
        task.status.clone_from(&known.status);
        task.version = known.version;
        if task != known {
            task.status = status;
            task.version = version;
        }
    }
    new
}
