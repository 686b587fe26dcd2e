//! Finds tasks that must be replaced although their spec is up to date: they have to leave their node, or a network.

use cluster::health::Workload;
use cluster::{ChangeKind, DesiredState, MembershipAction, NodeId, Task};

use super::lost::is_copy;
use super::{ServicePass, replace, set_outdated};
use crate::decide::Round;
use crate::place;
use crate::wait::WaitReason;

impl ServicePass<'_> {
    /// Begins or cancels the replacement of a task. Returns whether that changes something, so that everything else is
    /// decided in the next round. A task that no other node can run keeps running, with the reason.
    pub(super) fn reconcile_place(&self, round: &mut Round<'_>, task: &Task) -> bool {
        if !self.service.wants_slot(task.slot) || round.is_lost(task.node) {
            return false;
        }
        let leaves_node = place::must_leave(round, &self.pins, &self.selector, task);
        let leaves_network = replace::outdated_networks(round, task).next().is_some();
        if task.outdated {
            let moves = task.moves_to.is_some() && !self.service.spec.is_global();
            let leaves = leaves_node || leaves_network || moves;
            return self.take_slot_back(round, task)
                || !leaves && self.cancel_replacement(round, task);
        }
        if !self.service.is_current(task) {
            return false;
        }
        if leaves_network && !round.state.reconnects(task)
            || leaves_node && task.final_exit().is_none() && self.can_leave_node(round, task)
        {
            set_outdated(round, task, true);
            return true;
        }
        task.moves_to
            .is_some_and(|node| self.begin_move(round, task, node))
    }

    /// Keeps a task whose node has returned or is active again, unless its successor has replaced it. Returns whether it does.
    fn cancel_replacement(&self, round: &mut Round<'_>, task: &Task) -> bool {
        match self
            .other_in_slot(round, task)
            .filter(|next| next.is_wanted())
        {
            None => set_outdated(round, task, false),
            Some(next)
                if next.is_successor() && is_copy(task, next) && self.only_waits(round, next) =>
            {
                self.set_removed(round, next)
            }
            Some(_) => return false,
        }
        true
    }

    /// Returns whether this round leaves a successor unchanged. A second change of the same task would be stale.
    pub(super) fn only_waits(&self, round: &Round<'_>, next: &Task) -> bool {
        self.service.is_current(next)
            && next.desired == DesiredState::Run
            && *self.service.run_of(next.slot) == cluster::RunState::Started
            && !round.is_lost(next.node)
            && !place::must_leave(round, &self.pins, &self.selector, next)
            && !replace::uses_removed_volume(round, next)
            && replace::outdated_networks(round, next).next().is_none()
    }

    /// Returns whether another node can run a task, and adds a wait otherwise.
    fn can_leave_node(&self, round: &mut Round<'_>, task: &Task) -> bool {
        let Err(reason) = place::choose(
            round,
            self.key,
            self.service,
            (task.slot, place::Predecessor::None),
        ) else {
            let is_job = round.state.replica(task).workload() == Some(Workload::Once);
            if is_job && task.is_alive() {
                // On another node, it would begin its work again.
                let wait = WaitReason::transient("running until it has finished");
                self.add_task_wait(round, task, wait);
                return false;
            }
            return true;
        };
        let node = round.name_of(task.node);
        let text = format!("cannot leave node `{node}`: {}", reason.text);
        // `orc leave` and `orc node drain` do not wait for such tasks.
        self.add_task_wait(round, task, WaitReason::permanent(text));
        false
    }

    /// Begins a move of `orc rebalance` if it is the service's next one, or gives it up if the node no longer fits.
    /// Returns whether it did either.
    fn begin_move(&self, round: &mut Round<'_>, task: &Task, node: NodeId) -> bool {
        let comes_first = |other: &Task| {
            let is_starting = other.replaces.is_some() && other.ready_at.is_none();
            let is_earlier = other.moves_to.is_some() && other.slot < task.slot;
            other.id != task.id
                && !round.is_lost(other.node)
                && (other.outdated || is_starting || is_earlier)
        };
        if round.state.tasks_of(self.key).any(comes_first) {
            self.add_task_wait(round, task, WaitReason::transient("queued for a move"));
            return false;
        }
        if place::can_move(round, self.key, self.service, (task.slot, node)) {
            set_outdated(round, task, true);
        } else {
            let stay = MembershipAction::MoveTasks(vec![(task.id, None)]);
            round.changes.push(ChangeKind::Membership(stay));
        }
        true
    }
}

/// Returns whether `orc node drain --all` keeps a task stopped. It leaves finished tasks and one-offs alone, because they
/// would run again afterwards.
pub(crate) fn is_stopped_by_drain(round: &Round<'_>, task: &Task) -> bool {
    let node = round.state.nodes.get(&task.node);
    node.is_some_and(|node| node.member.stops_tasks)
        && !task.has_finished()
        && task.spec.one_off.is_none()
}
