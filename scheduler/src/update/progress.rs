//! The progress of an update as a whole: failures, pauses, rollback and its end.

use std::collections::BTreeSet;

use cluster::{Health, Task, Timestamp, Update, UpdateState, UpdateStep};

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
            // `--force-recreate` does not change the spec, so that there is no other one to return to.
            let cannot_roll_back = matches!(update.state, UpdateState::RollingBack(_))
                || update.previous_spec.hash == self.service.spec.hash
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
            || (task.is_ready_or_completed() && self.was_monitored(task))
    }

    fn was_monitored(&self, task: &Task) -> bool {
        task.ready_at
            .is_some_and(|at| self.now >= at.end_after(self.policy.monitor_ms, self.now))
    }

    /// Returns how a new task failed while it was monitored.
    fn failure(&self, task: &Task) -> Option<String> {
        if self.was_monitored(task) {
            return None;
        }
        // The exits of an earlier generation were before a user's request to try again.
        if let Some(container) = task
            .container()
            .filter(|container| container.generation >= task.generation)
        {
            if let Some(exit) = container.exit.as_ref().filter(|exit| {
                container.restarts > 0
                    || exit.error.is_some()
                    || task.final_exit().is_some() && exit.code != 0
            }) {
                let error = exit
                    .error
                    .as_ref()
                    .map(|error| format!(": {error}"))
                    .unwrap_or_default();
                return Some(format!("exited with code {}{error}", exit.code));
            }
            if let Health::Unhealthy { output, .. } = &container.health {
                return Some(format!("is unhealthy: {}", output.trim()));
            }
        }
        let problem = task
            .status
            .problem
            .as_ref()
            .filter(|problem| problem.retry_at.is_none())?;
        Some(format!("failed to start: {}", problem.message))
    }

    /// Returns when the next delay or monitoring period ends.
    pub(super) fn wake_at(&self, update: &Update) -> Option<Timestamp> {
        let deadlines: BTreeSet<Timestamp> = self
            .tasks_of_update()
            .filter(|(slot, _)| !update.failed.contains_key(slot))
            .filter_map(|(_, task)| task.ready_at)
            .flat_map(|at| {
                [
                    at.end_after(self.policy.delay_ms, self.now),
                    at.end_after(self.policy.monitor_ms, self.now),
                ]
            })
            .collect();
        deadlines.into_iter().find(|at| *at > self.now)
    }
}
