//! Decides which parts of the agents' reports reach the state.
//!
//! No decision needs PIDs or the log of health checks, so the leader keeps them in memory. The next leader
//! gets them again, because a session begins with the stored statuses, and the agent reports all differences.
//!
//! Reports that only repeat what the state already says are left out too. The state does contain a task's error message
//! and the output of the health check that made a task unhealthy, each truncated to 4 KiB. Scheduler decisions quote
//! these texts, and an `orc up` that waits on a follower must be able to show them.

use std::collections::{BTreeMap, BTreeSet};

use cluster::view::StackView;
use cluster::{
    ChangeKind, CheckResult, Event, ManagersAction, Node, NodeDescription, NodeId, NodeState,
    Position, TaskId, TaskStatus, Timestamp,
};

use super::batch::Origin;
use super::{ManagerCore, Output, Report, SessionId};

/// The leader's memory of reports.
#[derive(Default)]
pub(super) struct Reports {
    details: BTreeMap<TaskId, Details>,
    /// The last report of each node that is on its way into the state.
    pending: BTreeMap<NodeId, (SessionId, u64)>,
    /// The nodes that have reported a full disk. The log may be on that disk, so this does not wait for it.
    full_disks: BTreeSet<NodeId>,
}

/// The part of a container's status that the log lacks.
struct Details {
    pid: Option<u32>,
    checks: Box<[CheckResult]>,
}

impl Reports {
    /// Forgets the details of removed tasks.
    pub(super) fn follow(&mut self, events: &BTreeSet<Event>) {
        for event in events {
            if let Event::TaskGone(id, _) = event {
                self.details.remove(id);
            }
        }
    }

    fn take_details(&mut self, id: TaskId, status: &mut TaskStatus) {
        if let Some((pid, checks)) = status.take_details() {
            let checks = checks.into();
            self.details.insert(id, Details { pid, checks });
        }
    }
}

impl ManagerCore {
    /// Returns the nodes that have reported a full disk to this manager.
    #[must_use]
    pub fn full_disks(&self) -> &BTreeSet<NodeId> {
        &self.reports.full_disks
    }

    /// Adds PIDs and the results of health checks to a view. Only the leader knows them.
    pub fn add_details(&self, stack: &mut StackView) {
        for view in stack
            .services
            .values_mut()
            .flat_map(|service| service.tasks.values_mut())
        {
            let details = self.reports.details.get(&view.task.id);
            if let Some((container, details)) = view.task.status.container.as_mut().zip(details) {
                container.pid = details.pid.filter(|_| container.is_alive());
                container.checks = details.checks.to_vec();
            }
        }
    }

    pub(super) fn open_session(
        &mut self,
        session: SessionId,
        node: NodeId,
        known_nodes: u64,
        seen: Option<Position>,
        out: &mut Vec<Output>,
    ) {
        let is_served = self.is_leading && self.state.is_member(node);
        // Its assignments would undo the lost changes. Only the node is kept out, because it could be lying.
        if is_served && self.state.has_lost(seen) {
            if self.queue.has_room() {
                let refusal = ChangeKind::Managers(ManagersAction::RefuseNode(node));
                self.queue.push(refusal, Origin::Manager);
            }
            return out.push(Output::EndSession(session));
        }
        let ended = match is_served {
            true => self.sessions.open(session, node, known_nodes),
            false => Some(session),
        };
        out.extend(ended.map(Output::EndSession));
    }

    pub(super) fn queue_report(
        &mut self,
        session: SessionId,
        mut report: Report,
        now: Timestamp,
        out: &mut Vec<Output>,
    ) {
        let Some(node) = self.sessions.node_of(session) else {
            return;
        };
        self.liveness
            .hear(&self.state, (node, session), report.heartbeat.take(), now);
        if report.resync {
            self.sessions.resync(session);
        }
        if let Some(store) = &mut report.store {
            match std::mem::take(&mut store.is_out_of_space) {
                true => self.reports.full_disks.insert(node),
                false => self.reports.full_disks.remove(&node),
            };
        }
        let sequence = report.sequence;
        let mut kinds = self.changes_in(node, report);
        let Some(last) = kinds.pop() else {
            return self.sessions.acknowledge(session, sequence);
        };
        if !self.queue.has_room() {
            // The agent reports everything again in its next session.
            self.close_session(session, now);
            return out.push(Output::EndSession(session));
        }
        for kind in kinds {
            self.queue.push(kind, Origin::Manager);
        }
        self.reports.pending.insert(node, (session, sequence));
        self.queue
            .push(last, Origin::Report(node, session, sequence));
    }

    /// Acknowledges a report that is part of the state now.
    pub(super) fn finish_report(&mut self, node: NodeId, session: SessionId, sequence: u64) {
        if self.reports.pending.get(&node) == Some(&(session, sequence)) {
            self.reports.pending.remove(&node);
        }
        self.sessions.acknowledge(session, sequence);
    }

    /// Drops a key that another node has. A copy would cut that node off.
    fn with_usable_key(&self, node: NodeId, mut description: NodeDescription) -> NodeDescription {
        let has_key = |node: &Node| node.description.wireguard_key == description.wireguard_key;
        let is_new = !self.state.nodes.get(&node).is_some_and(has_key);
        if is_new && self.state.nodes.values().any(has_key) {
            description.wireguard_key = None;
        }
        description
    }

    /// Returns the changes for the log. A report that repeats the state has none, so new sessions write nothing.
    fn changes_in(&mut self, node: NodeId, report: Report) -> Vec<ChangeKind> {
        let Report {
            description,
            mut statuses,
            mut ended,
            sequence,
            store,
            ..
        } = report;
        // The state says nothing about a node whose return or whose earlier report is still on its way.
        let known = self.state.nodes.get(&node);
        let known = known.filter(|known| {
            known.state == NodeState::Ready && !self.reports.pending.contains_key(&node)
        });
        statuses.retain_mut(|(id, status)| {
            let Some(task) = self.state.tasks.get(id).filter(|task| task.node == node) else {
                return false;
            };
            self.reports.take_details(*id, status);
            known.is_none()
                || task.status
                    != TaskStatus {
                        at: task.status.at,
                        ..status.clone()
                    }
        });
        ended.listening.retain(|id| self.state.awaits_listener(*id));
        let description = description
            .map(|new| self.with_usable_key(node, new))
            .filter(|new| known.is_none_or(|known| known.description != *new));
        let mut kinds = Vec::from_iter(
            description.map(|description| ChangeKind::PutNode { node, description }),
        );
        if let Some(mut store) = store {
            store.shorten();
            let stored = self.state.stores.get(&node);
            let is_same = stored.map_or(cluster::is_default(&store), |stored| *stored == store);
            let may_change = self.reports.pending.contains_key(&node);
            kinds.extend((!is_same || may_change).then_some(ChangeKind::PutStore(node, store)));
        }
        // An acknowledgement must not overtake earlier changes. Heartbeats need none.
        let must_wait = known.is_none() && kinds.is_empty() && sequence > 0;
        if must_wait || !statuses.is_empty() || ended != Default::default() {
            kinds.push(ChangeKind::Report {
                node,
                statuses,
                ended,
            });
        }
        kinds
    }
}
