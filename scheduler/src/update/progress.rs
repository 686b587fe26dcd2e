//! The progress of an update as a whole: failures, pauses, rollback and its end.

use cluster::health::{Condition, Judge, Replica, Verdict};
use cluster::{Task, Timestamp, Update, UpdateState, UpdateStep};

use super::policy::OnFailure;
use super::{RolloutPass, Slot};

impl RolloutPass<'_> {
    /// Returns the next change of the update itself, if one is due.
    pub(super) fn step(&self, update: &Update) -> Option<UpdateStep> {
        for (slot, task) in self.tasks_of_update() {
            if let Some(failure) = (!update.failed.contains_key(&slot))
                .then(|| self.failure(task))
                .flatten()
            {
                return Some(UpdateStep::Fail {
                    slot,
                    reason: format!("{}-{slot} {failure}", task.service.service),
                });
            }
        }
        if let Some(reason) = update
            .failed
            .values()
            .next()
            .filter(|_| self.has_too_many_failures(update.failed.len()))
        {
            // `--force-recreate` and `orc secret update` do not change the release, so there is no other one to return to.
            let cannot_roll_back = matches!(update.state, UpdateState::RollingBack(_))
                || update.previous_spec.hash_of_file() == self.service.spec.hash_of_file()
                    && !self
                        .state
                        .returns_to_image(&self.service.spec, &update.previous_spec);
            match self.policy.failure {
                OnFailure::RollBack if !cannot_roll_back => {
                    return Some(UpdateStep::RollBack(reason.clone()));
                }
                OnFailure::Pause | OnFailure::RollBack => {
                    return Some(UpdateStep::Pause(reason.clone()));
                }
                OnFailure::Continue => {}
            }
        }
        if let Some(reason) = self.interruption() {
            return Some(UpdateStep::Pause(reason));
        }
        let is_done = |(number, slot): (&u32, &Slot<'_>)| {
            !slot.is_removing
                && slot.outdated.is_empty()
                && slot.current.is_some_and(|task| self.is_done(*number, task))
        };
        self.slots.iter().all(is_done).then_some(UpdateStep::Finish)
    }

    fn tasks_of_update(&self) -> impl Iterator<Item = (u32, &Task)> {
        let current = self
            .slots
            .iter()
            .filter_map(|(number, slot)| Some((*number, slot.current?)));
        current.filter(|(_, task)| self.belongs_to_update(task))
    }

    #[expect(clippy::cast_precision_loss, reason = "numbers of slots are small")]
    fn has_too_many_failures(&self, failed: usize) -> bool {
        failed > 0 && failed as f64 / self.slots.len().max(1) as f64 > self.policy.max_failure_ratio
    }

    /// Returns whether the update no longer waits for this slot.
    fn is_done(&self, number: u32, task: &Task) -> bool {
        self.has_failed(number)
            || !self.belongs_to_update(task)
            || (self.can_take_over(task) && self.was_monitored(task))
    }

    fn was_monitored(&self, task: &Task) -> bool {
        self.end_after(task, self.policy.monitor_ms)
            .is_some_and(|end| self.now >= end)
    }

    /// Returns when a task will have been ready and undisturbed for some time.
    fn end_after(&self, task: &Task, ms: u64) -> Option<Timestamp> {
        Some(
            self.evidence(task)
                .undisturbed_since()?
                .end_after(ms, self.now),
        )
    }

    fn evidence<'t>(&'t self, task: &'t Task) -> Replica<'t> {
        let from = self.service.update.as_ref().map(|update| update.started_at);
        self.state
            .replica(task)
            .as_evidence(from.unwrap_or_default())
    }

    /// As in Swarm, a new task is also monitored during the delay that follows it.
    fn verdict(&self, task: &Task) -> Verdict {
        let end = self.end_after(task, self.policy.monitor_ms.max(self.policy.delay_ms));
        self.evidence(task).verdict_of_update(end, self.now)
    }

    /// Returns whether a new task works well enough to stop an old one for it.
    pub(super) fn can_take_over(&self, task: &Task) -> bool {
        match &self.service.update {
            Some(update) if update.is_active() && self.belongs_to_update(task) => {
                match self.has_failed(task.slot) {
                    true => self.evidence(task).verdict(Judge::Update, self.now) == Verdict::Pass,
                    false => self.verdict(task) == Verdict::Pass,
                }
            }
            // A task that has paused the update is ready between its crashes.
            _ if self.is_paused() && self.has_failed(task.slot) => false,
            _ => self.state.replica(task).present().works(),
        }
    }

    /// Returns how a new task failed while it was monitored.
    fn failure(&self, task: &Task) -> Option<String> {
        (self.verdict(task) == Verdict::Fail).then(|| self.evidence(task).describe_fault())
    }

    /// Describes a new task that stays down without having failed the update, unless a supervised rollout deals with it.
    fn interruption(&self) -> Option<String> {
        if self.state.guard_of(&self.key.stack).is_some() {
            return None;
        }
        let (slot, task) = self.tasks_of_update().find(|(slot, task)| {
            matches!(
                self.evidence(task).condition(self.now),
                Condition::Interrupted
                    | Condition::Exited
                    | Condition::CrashLoop
                    | Condition::Unhealthy
            ) && self.verdict(task) == Verdict::Wait(None)
                && !self.has_failed(*slot)
        })?;
        let fault = self.evidence(task).describe_fault();
        Some(format!("{}-{slot} {fault}", self.key.service))
    }

    /// Returns when the next delay or monitoring period ends, or a verdict changes.
    pub(super) fn wake_at(&self) -> Option<Timestamp> {
        let times = self.tasks_of_update().flat_map(|(_, task)| {
            [
                task.ready_at
                    .map(|at| at.end_after(self.policy.delay_ms, self.now)),
                self.end_after(task, self.policy.monitor_ms),
                self.verdict(task).look_again(),
                self.evidence(task)
                    .verdict(Judge::Update, self.now)
                    .look_again(),
            ]
        });
        times.flatten().filter(|at| *at > self.now).min()
    }
}
