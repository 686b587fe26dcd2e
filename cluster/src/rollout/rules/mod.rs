//! Rollouts with a deadline: their clock, their failure, and the rollback of the whole stack.

mod failover;
mod history;
mod kept;
mod migration;
mod operator;
mod update;
mod watch;
mod withdrawal;

use std::collections::BTreeSet;

use self::kept::leave_ended_profiles;
use crate::apply::{Step, conflict};
use crate::{
    Event, Guard, Refusal, RevisionNote, Rollout, RolloutPolicy, RolloutStep, ServiceKey,
    StackName, limits,
};

impl Step<'_> {
    /// Gives the newest revision a deadline, unless it has one or has succeeded. Returns whether it did.
    pub(crate) fn guard_rollout(&mut self, name: &StackName, mut policy: RolloutPolicy) -> bool {
        let waits_ms = self.planned_waits_ms(name);
        let Some(history) = self.state.histories.get_mut(name) else {
            return false;
        };
        // A failed rollback is reported, not repeated, unless it has restored a revision that was never known to work.
        let is_rollback = history
            .newest()
            .is_some_and(|newest| newest.note.failure.is_some());
        let requested = policy;
        policy.rolls_back &= !is_rollback || !history.unproven_twins().is_empty();
        if let Some(watch) = &mut history.assessment.watch {
            return watch.policy.replace(policy) != Some(policy);
        }
        let has_guard = history
            .guard()
            .is_some_and(|guard| guard.failure.is_none() && guard.policy == requested);
        let newest = history.revisions.last_mut();
        let Some(newest) =
            newest.filter(|newest| !has_guard && newest.rollout != Rollout::Succeeded)
        else {
            return false;
        };
        newest.rollout = Rollout::Running(String::new());
        history.guard = Some(Guard::new(policy, self.at.plus_ms(waits_ms)));
        self.state.lookup.update_history(name, Some(history));
        true
    }

    /// Stops the clocks of the changed stacks while they pull images, stop old containers or save data. None of that says
    /// anything about the new release.
    pub(crate) fn update_deadlines(&mut self) {
        let changed = self.events.iter().filter_map(|event| match event {
            Event::Task(_, key) | Event::TaskGone(_, key) | Event::Service(key) => Some(&key.stack),
            Event::Stack(name) => Some(name),
            _ => None,
        });
        for name in changed.collect::<BTreeSet<_>>() {
            if self
                .state
                .guard_of(name)
                .is_none_or(|guard| guard.failure.is_some())
            {
                continue;
            }
            let saves = |(_, job): (_, &crate::jobs::Job)| {
                job.update.as_ref().is_some_and(|own| !own.has_failed)
            };
            let is_paused = self.state.is_pulling(name)
                || self.state.is_stopping_old(name)
                || self.state.jobs_of(name).any(saves);
            let Some(guard) = self
                .state
                .histories
                .get_mut(name)
                .and_then(|history| history.guard.as_mut())
            else {
                continue;
            };
            if is_paused {
                guard.paused_at.get_or_insert(self.at);
            } else if let Some(since) = guard.paused_at.take() {
                guard.deadline = guard.deadline.plus_ms(self.at.ms_since(since));
            }
        }
    }

    pub(crate) fn step_rollout(
        &mut self,
        name: &StackName,
        revision: u64,
        step: RolloutStep,
    ) -> Result<(), Refusal> {
        let stale = || {
            conflict(format!(
                "revision r{revision} of stack `{name}` is not being applied"
            ))
        };
        if matches!(step, RolloutStep::Fail(_)) {
            self.reopen_rollout(name, revision, true);
        }
        let history = self
            .state
            .histories
            .get_mut(name)
            .filter(|history| history.is_rolling_out() && history.has_newest(revision));
        let guard = history
            .and_then(|history| history.guard.as_mut())
            .ok_or_else(stale)?;
        match (step, guard.failure.clone()) {
            (RolloutStep::Fail(reason), None) => {
                (guard.failure, guard.paused_at, guard.pause) = (Some(reason), None, None);
                guard.deadline = self.at.plus_ms(limits::LAST_OUTPUT_MS);
            }
            (RolloutStep::End { output }, Some(mut reason)) => {
                reason.extend(output.map(|line| format!(": {line}")));
                let policy = guard.policy;
                self.end_failed_rollout(name, policy, reason);
            }
            _ => return Err(stale()),
        }
        self.touch_stack(name);
        Ok(())
    }

    /// Restores the last successful revision if there is one and the policy asks for it. Otherwise records the failure.
    fn end_failed_rollout(&mut self, name: &StackName, policy: RolloutPolicy, mut reason: String) {
        self.audit_rollout(name, crate::access::AuditResult::Failed);
        // These were replaced before the same failure could show. Only the view knows the images of the newest
        // revision, which may be all that sets it apart from a good one.
        let view = self.state.history(name, self.at);
        let twins = view.map(|view| view.unproven_twins()).unwrap_or_default();
        if let Some(history) = self.state.histories.get_mut(name) {
            for twin in history
                .revisions
                .iter_mut()
                .filter(|old| twins.contains(&old.number))
            {
                twin.rollout = Rollout::Failed(reason.clone());
                history.assessment.unproven.remove(&twin.number);
            }
        }
        let history = self
            .state
            .history(name, self.at)
            .filter(|_| policy.rolls_back);
        let request = history.and_then(|history| {
            let note = RevisionNote::automatic_rollback(reason.clone());
            Some(history.restore(name, history.automatic_target()?, note))
        });
        if let Some(mut request) = request {
            request.rollout = Some(policy);
            let service = |service: &String| self.state.service(&ServiceKey::new(name, service));
            leave_ended_profiles(&mut request, |name| Some(&service(name)?.run));
            self.keep_manual_changes(&mut request, |_| true);
            match self.apply_stack(request, crate::access::Deployer::Engine) {
                Ok(()) => return,
                Err(refusal) => reason += &format!("; cannot roll back: {refusal}"),
            }
        }
        if let Some(history) = self.state.histories.get_mut(name) {
            if let Some(newest) = history.revisions.last_mut() {
                newest.rollout = Rollout::Failed(reason);
            }
            self.state.lookup.update_history(name, Some(history));
        }
    }

    /// Returns whether a failed update of one service is left to the rollout of its stack.
    pub(crate) fn rollout_decides(&self, name: &StackName) -> bool {
        let newest = self
            .state
            .histories
            .get(name)
            .and_then(|history| history.newest());
        let is_rollback = newest.is_some_and(|newest| newest.note.failure.is_some());
        self.state
            .guard_of(name)
            .is_some_and(|guard| guard.policy.rolls_back || is_rollback)
    }
}
