//! Applies changes to the managers, and requests that may arrive twice.

use super::joining::new_node;
use crate::apply::{Step, conflict, conflict_with_hint};
use crate::limits::{ELECTION_RANGE_MS, REMEMBERED_REQUESTS, REMEMBERED_TERMS};
use crate::{Candidate, Event, ManagersAction, NodeId, NodeState, Refusal, Role, Term};

/// The task ids that a recovery skips. Nodes may run tasks that the recovered state lacks.
const SKIPPED_TASK_IDS: u64 = 1 << 24;

impl Step<'_> {
    /// Records the id of a request that had an effect, so that a repetition has none.
    pub(crate) fn remember_request(&mut self, id: u64) {
        if self.state.cluster.is_none() || self.events.is_empty() {
            return;
        }
        let requests = &mut self.state.requests;
        requests.insert(id, self.version);
        // Finding the oldest one reads all of them, so many go at once.
        if requests.len() > REMEMBERED_REQUESTS + REMEMBERED_REQUESTS / 4 {
            let mut versions = Vec::from_iter(requests.values().copied());
            let (_, oldest_kept, _) =
                versions.select_nth_unstable(requests.len() - REMEMBERED_REQUESTS);
            requests.retain(|_, version| version >= oldest_kept);
        }
    }

    pub(crate) fn change_managers(&mut self, action: ManagersAction) -> Result<(), Refusal> {
        let wanted = self.state.wanted_members();
        let (first, began_at) = (self.version, self.at);
        let managers = &mut self.cluster()?.managers;
        match action {
            ManagersAction::SetRole(node, role) => return self.set_role(node, role),
            ManagersAction::Certificates(action) => return self.change_certificates(action),
            ManagersAction::Renumber(number) if wanted.contains(&number) => {
                managers.issue(NodeId::of_member(number));
            }
            ManagersAction::Release(number) if !wanted.contains(&number) => {
                managers.numbers.retain(|_, other| *other != number);
            }
            // The role or the number has changed since the request.
            ManagersAction::Renumber(_) | ManagersAction::Release(_) => return Ok(()),
            ManagersAction::SetElection(ms) if ELECTION_RANGE_MS.contains(&ms) => {
                managers.election_ms = ms;
            }
            ManagersAction::SetElection(_) => {
                let (least, most) = ELECTION_RANGE_MS.into_inner();
                let range = format!("between {least}ms and {}s", most / 1_000);
                return Err(conflict(format!("the election timeout must be {range}")));
            }
            ManagersAction::BeginTerm => {
                if managers.terms.len() >= REMEMBERED_TERMS {
                    managers.terms.remove(0);
                }
                managers.terms.push(Term { first, began_at });
            }
            ManagersAction::RefuseNode(node) => return self.set_ahead(node, true),
            ManagersAction::AcceptVoters => managers.former_voters = 0,
            ManagersAction::SetNodeTimeout(timeout) => self.set_node_timeout(timeout)?,
            ManagersAction::EndFormerTimeout(ended) => {
                let former = &mut self.state.detection.former;
                former.take_if(|former| *former == ended);
            }
            ManagersAction::Recover(node) => {
                let number = managers.numbers.get(&node).copied();
                let missing = || conflict(format!("node {node} is not a manager"));
                self.start_epoch(number.ok_or_else(missing)?)?;
            }
            ManagersAction::Restore(candidate, number) => {
                self.add_restored_manager(*candidate)?;
                self.start_epoch(number)?;
                self.distrust_jobs();
                self.record_move(NodeId::of_member(number));
            }
        }
        self.events.insert(Event::Membership);
        Ok(())
    }

    pub(super) fn set_ahead(&mut self, id: NodeId, is_ahead: bool) -> Result<(), Refusal> {
        if std::mem::replace(&mut self.node(id)?.member.is_ahead, is_ahead) != is_ahead {
            self.touch_member(id);
        }
        Ok(())
    }

    /// Must precede each change that can take away a manager.
    pub(super) fn remember_voters(&mut self) {
        let voters = self.state.wanted_voters();
        if let Some(cluster) = self.state.cluster.as_mut().filter(|_| voters > 1) {
            cluster.managers.former_voters = voters.max(cluster.managers.former_voters);
        }
    }

    /// Records that a node has a new address, if it is a manager.
    pub(crate) fn record_move(&mut self, node: NodeId) {
        if let Some(cluster) = &mut self.state.cluster
            && cluster.managers.numbers.contains_key(&node)
        {
            cluster.managers.moved_at = Some(self.at);
        }
    }

    fn set_role(&mut self, node: NodeId, role: Role) -> Result<(), Refusal> {
        if self.node(node)?.member.role == role {
            return Ok(());
        }
        if role == Role::Worker && self.state.wanted_members().len() == 1 {
            let message = "it is the only manager".to_owned();
            return Err(conflict_with_hint(message, "promote another node first"));
        }
        if role == Role::Worker {
            self.remember_voters();
            // Release 0.5 neither reports nor records this. The report of the next certificate clears it.
            if let Some(certificate) = &mut self.node(node)?.member.certificate {
                certificate.is_manager = true;
            }
        }
        self.node(node)?.member.role = role;
        let managers = &mut self.cluster()?.managers;
        if role == Role::Manager && !managers.numbers.contains_key(&node) {
            managers.issue(node);
        }
        self.touch_member(node);
        Ok(())
    }

    /// Adds the machine on which a backup is restored. It replaces a node with the same name, which counts as down.
    fn add_restored_manager(&mut self, candidate: Candidate) -> Result<(), Refusal> {
        let former = self.former_node(&candidate, |_| true)?;
        let overlay = self.overlay_address(former)?;
        if let Some(former) = former {
            self.forget_node(former);
        }
        // No node is connected to this machine, whatever the backup says.
        let ready = self
            .state
            .nodes
            .values()
            .filter(|node| node.state == NodeState::Ready);
        for (id, lease) in Vec::from_iter(ready.map(|node| (node.id, node.lease))) {
            let (since, port_answers) = (self.at, false);
            self.set_liveness(
                id,
                NodeState::Suspect {
                    since,
                    port_answers,
                },
                lease,
            )?;
        }
        let mut node = new_node(candidate, Role::Manager, overlay, (self.at, self.version));
        node.member.can_import = false;
        self.state.nodes.insert(node.id, node);
        Ok(())
    }

    /// Makes one manager the only one. The others become workers, so their tasks and volumes stay.
    fn start_epoch(&mut self, number: u64) -> Result<(), Refusal> {
        let survivor = NodeId::of_member(number);
        self.node(survivor)?;
        self.remember_voters();
        let managers = &mut self.cluster()?.managers;
        managers.epoch += 1;
        managers.keep_only(number);
        managers.terms.clear();
        for node in Vec::from_iter(self.state.nodes.keys().copied()) {
            self.set_ahead(node, false)?;
        }
        self.state.task_count += SKIPPED_TASK_IDS;
        self.distrust_volumes();
        let nodes = self.state.nodes.values();
        let former = nodes.filter(|node| node.member.role == Role::Manager);
        for node in former.map(|node| node.id).collect::<Vec<_>>() {
            self.node(node)?.member.role = Role::Worker;
            self.touch_member(node);
        }
        self.node(survivor)?.member.role = Role::Manager;
        self.touch_member(survivor);
        Ok(())
    }
}
