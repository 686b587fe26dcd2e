//! Replaces the tasks of nodes that are down. A node that returns removes every task that is not among its assignments, so
//! a working task stays assigned until its successor works. Both have the same addresses, so only one of them can serve.

use cluster::{ChangeKind, Forgotten, NodeId, RunState, Task};

use super::{ServicePass, Vacancy, replace, set_outdated};
use crate::decide::Round;
use crate::limits::RETURN_REPORT_MS;
use crate::wait::WaitReason;
use crate::{gate, place};

/// Returns whether a task on a lost node must move. A finished job does not run again.
pub(super) fn must_reschedule(round: &Round<'_>, run: &RunState, task: &Task) -> bool {
    match run {
        // It ends with its node, and never gets another task.
        _ if task.spec.standalone().is_some() => !round.state.nodes.contains_key(&task.node),
        RunState::Started => !round.state.has_completed(task),
        // A node that left the cluster cannot confirm the stop.
        RunState::Stopped(_) => !round.state.nodes.contains_key(&task.node),
        RunState::Absent => false,
    }
}

/// Returns whether a successor has the same version as the task that it replaces.
pub(super) fn is_copy(task: &Task, next: &Task) -> bool {
    next.spec.hash == task.spec.hash && next.force_update == task.force_update
}

impl ServicePass<'_> {
    /// Begins to replace a task that is up to date, if another node can run it. A successor is given up without a
    /// replacement: the rollout creates the next one. Returns whether the task was given up.
    pub(super) fn reschedule(&mut self, round: &mut Round<'_>, task: &Task) -> bool {
        if round.state.nodes.contains_key(&task.node) {
            if self.stays_on_lost_node(round, task) {
                return false;
            }
            if self.other_in_slot(round, task).is_none() {
                if self.may_return(round, task)
                    && place::choose(
                        round,
                        self.key,
                        self.service,
                        (task.slot, place::Predecessor::None),
                    )
                    .is_ok()
                {
                    set_outdated(round, task, true);
                    return false;
                }
                if !self.create_task(round, task.slot, Vacancy::Lost(task)) {
                    return false;
                }
            }
        }
        self.set_removed(round, task);
        round
            .changes
            .push(ChangeKind::Forget(Forgotten::Task(task.id)));
        true
    }

    /// Takes the next step in replacing an outdated task. It serves no requests, so it does not wait for its turn in an update.
    pub(super) fn replace_lost(&mut self, round: &mut Round<'_>, task: &Task) {
        if !self.may_return(round, task) {
            return self.remove(round, task);
        }
        if self.stays_on_lost_node(round, task) {
            return;
        }
        if self.must_restart_elsewhere(round, task) {
            return round.changes.push(ChangeKind::RestartElsewhere {
                task: task.id,
                version: task.version,
            });
        }
        match self.other_in_slot(round, task) {
            None => _ = self.create_task(round, task.slot, Vacancy::Replacing(task)),
            Some(next)
                if next.is_successor()
                    && (!next.is_prepared() || self.gate(round, task.slot).is_some())
                    || self.outlasts_start_of(round, task, next) =>
            {
                let text = format!("its node `{}` is down", round.name_of(task.node));
                self.add_task_wait(round, task, WaitReason::transient(text));
            }
            Some(_) => self.remove(round, task),
        }
    }

    /// Returns whether a task stays while its successor starts, so that it can serve again if its node returns.
    pub(super) fn outlasts_start_of(&self, round: &Round<'_>, task: &Task, next: &Task) -> bool {
        let state = round.state;
        next.replaces == Some(task.id)
            && is_copy(task, next)
            && self.service.is_current(next)
            && !next.is_rehearsal()
            && !state.replica(next).can_take_over()
            && task.is_ready()
            && !task.exclusive
            && !state.is_on_lan(self.service)
            // The services that must share its node may have moved for good.
            && place::group(state, self.key, self.service).len() < 2
    }

    /// Returns whether a successor may start, although the task that it replaces still has the slot.
    pub(super) fn starts_beside_lost(&self, round: &Round<'_>, old: &Task, next: &Task) -> bool {
        round.is_lost(old.node)
            && self.may_return(round, old)
            && !round.state.is_exclusive(self.service)
            && self.outlasts_start_of(round, old, next)
    }

    /// Withdraws the successor of a task whose node has returned, unless it works already. If the task must still leave its
    /// node, it then moves like any other. Returns whether there is such a successor, so that the task must stay.
    pub(super) fn take_slot_back(&self, round: &mut Round<'_>, task: &Task) -> bool {
        let is_starting = |next: &&Task| {
            !next.is_successor()
                && self.only_waits(round, next)
                && self.outlasts_start_of(round, task, next)
        };
        let Some(next) = self.other_in_slot(round, task).filter(is_starting) else {
            return false;
        };
        if Self::has_current_statuses(round, task.node) {
            self.set_removed(round, next);
        } else {
            let text = format!("its node `{}` has just returned", round.name_of(task.node));
            self.add_task_wait(round, task, WaitReason::transient(text));
        }
        true
    }

    /// Returns whether a node has been back long enough to have reported a reboot or a crash of its tasks.
    fn has_current_statuses(round: &mut Round<'_>, node: NodeId) -> bool {
        let returned_at = round.state.returned_at(node);
        let report_ms = round.state.node_timeout().scale(RETURN_REPORT_MS);
        let settled_at = returned_at.map(|at| at.end_after(report_ms, round.now));
        let pending = settled_at.filter(|at| *at > round.now);
        round.wake_at(pending);
        pending.is_none()
    }

    /// Returns whether the old version can run on its successor's node, while the new one waits for a migration.
    fn must_restart_elsewhere(&mut self, round: &Round<'_>, task: &Task) -> bool {
        round.state.refuge_of(task).is_some_and(|(successor, old)| {
            self.only_waits(round, successor)
                && self
                    .gate(round, task.slot)
                    .is_some_and(|blocker| blocker.is_migration())
                && gate::check(round.state, self.key, &old, gate::Start::Failover).is_none()
        })
    }

    /// Returns whether the container would still be useful if its node returned now.
    fn may_return(&self, round: &Round<'_>, task: &Task) -> bool {
        round.state.nodes.contains_key(&task.node)
            && !self.service.spec.is_global()
            && replace::must_keep_running(self.service, task)
            && replace::outdated_networks(round, task).next().is_none()
    }

    /// Adds a wait if no other node may replace the task now. Returns whether it did.
    fn stays_on_lost_node(&self, round: &mut Round<'_>, task: &Task) -> bool {
        let is_manual = round.state.fails_over_manually(task);
        let detail = if self.service.spec.is_global() {
            ""
        } else if is_manual {
            ", but its database server may resume; to start it elsewhere, power that machine off and remove it with `orc node rm`"
        } else if round.has_lease(task) {
            "; waiting for the lease of the old container to end"
        } else if !task.exclusive && round.state.is_exclusive(self.service) {
            // The task is older than the reason for a lease.
            ", where the old container may still run, because it has no lease"
        } else {
            return false;
        };
        let text = format!("its node `{}` is down{detail}", round.name_of(task.node));
        let reason = WaitReason {
            needs_node: self.service.spec.is_global() || is_manual || !round.has_lease(task),
            ..WaitReason::transient(text)
        };
        self.add_task_wait(round, task, reason);
        true
    }
}
