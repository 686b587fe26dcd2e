//! The core's part in a group of managers: leadership, members, and recovery.

use std::collections::BTreeMap;

use cluster::view::{ManagerFault, MemberView, Waits};
use cluster::{ChangeKind, ManagersAction, NodeId, Timestamp, Touched};

use super::batch::Origin;
use super::io::{Failure, Output};
use super::members::Members;
use super::{ManagerCore, fail_requests};
use crate::limits::ELECTION_TICKS;

impl ManagerCore {
    /// Returns the milliseconds between two [`super::Input::Tick`]. A leader that is alone needs none, so it can sleep.
    #[must_use]
    pub fn tick_ms(&self) -> Option<u64> {
        let managers = self.state.managers();
        let election_ms = managers.map_or(cluster::limits::ELECTION_MS, |all| all.election_ms);
        let is_needed = !self.is_alone() || !self.group.is_leader();
        is_needed.then_some(election_ms / (2 * ELECTION_TICKS as u64))
    }

    /// Returns whether this manager is the only member of its group.
    #[must_use]
    pub fn is_alone(&self) -> bool {
        self.members().all().eq([self.group.id()])
    }

    /// Returns the members of the group.
    #[must_use]
    pub fn members(&self) -> &Members {
        self.group.members()
    }

    /// Returns the member number of the leader, if this manager knows one.
    #[must_use]
    pub fn leader(&self) -> Option<u64> {
        self.group.leader()
    }

    /// Returns why this manager cannot take part in decisions, as far as the core knows.
    #[must_use]
    pub fn fault(&self) -> Option<ManagerFault> {
        let wrong_state = self.has_wrong_state().then_some(ManagerFault::WrongState);
        self.group.fault().or(wrong_state)
    }

    /// Returns the members with the names and addresses of their nodes.
    #[must_use]
    pub fn member_views(&self) -> BTreeMap<NodeId, MemberView> {
        let view = |number| {
            let id = NodeId::of_member(number);
            let node = self.state.nodes.get(&id);
            let view = MemberView {
                name: node.map_or_else(|| id.to_string(), |node| node.name().to_owned()),
                address: node.and_then(|node| node.description.control),
                is_voter: self.members().voters.contains(&number),
            };
            (id, view)
        };
        self.members().all().map(view).collect()
    }

    /// Returns the index of the last entry that the state and the members include.
    #[must_use]
    pub fn applied(&self) -> u64 {
        self.group.applied()
    }

    /// Returns whether the state includes all entries from before the start. The last ones must be committed again.
    #[must_use]
    pub fn has_replayed_log(&self) -> bool {
        self.group.has_replayed_log() && !self.awaits_migration() && !self.has_wrong_state()
    }

    /// Makes the members of the group match the managers in the state, one step at a time.
    pub(super) fn maintain_members(&mut self) {
        let Some(managers) = self.state.managers() else {
            return;
        };
        let wanted = self.state.wanted_members();
        for number in self.group.take_forgetful_members().intersection(&wanted) {
            let renumber = ChangeKind::Managers(ManagersAction::Renumber(*number));
            self.queue.push(renumber, Origin::Manager);
        }
        let has_left = |id: &&u64| !wanted.contains(id) && self.members().all().all(|m| m != **id);
        if let Some(number) = managers.numbers.values().find(has_left)
            && self.in_flight.is_none()
            && !self.group.is_handing_over()
        {
            let release = ChangeKind::Managers(ManagersAction::Release(*number));
            self.queue.push(release, Origin::Manager);
        }
        self.group
            .propose_members(&wanted, self.tick_ms().unwrap_or_default());
    }

    pub(super) fn update_leadership(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        let is_leading = self.group.is_ready_to_lead() && !self.awaits_migration();
        if is_leading && !self.is_leading {
            if self.state.cluster.is_some() {
                self.queue
                    .decide(vec![ChangeKind::Managers(ManagersAction::BeginTerm)]);
            }
            self.decide_everything();
            self.liveness.start_grace_period(&self.state, now);
            self.queue.decide(self.state.begin_silences());
        }
        if !self.group.is_leader() {
            self.discard_draft(out);
            fail_requests(self.queue.take_requests(), &Failure::NotLeader, out);
            self.liveness.clear();
            self.reports = Default::default();
            out.extend(self.sessions.close_all().map(Output::EndSession));
        }
        self.is_leading = is_leading;
    }

    /// Lets the next run of the scheduler look at all objects.
    pub(super) fn decide_everything(&mut self) {
        self.state.touched = Touched::everything(&self.state);
        self.waits = Waits::default();
        self.next_check = None;
    }
}
