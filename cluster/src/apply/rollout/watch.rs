//! Starts and ends the watch over a revision, and pauses and resumes its rollout.

use std::collections::BTreeMap;

use crate::apply::stack::request_start;
use crate::apply::{Step, conflict};
use crate::limits::WATCH_MS;
use crate::rollout::watch::Watch;
use crate::{
    DesiredState, Guard, History, Pause, Refusal, RevisionOrigin, Rollout, RolloutPolicy, RunState,
    ServiceKey, ServiceSpec, StackName, Supervision, Task, Update, UpdateState,
};

impl Step<'_> {
    /// Returns the watch for the newest revision, whose services have just become ready.
    pub(in crate::apply) fn new_watch(&self, name: &StackName) -> Option<Watch> {
        let state = &*self.state;
        if !state.supervises() {
            return None;
        }
        let remaining_ms = |task: &Task| {
            state
                .monitor_end(task, self.at)
                .map_or(WATCH_MS, |end| end.ms_since(self.at))
        };
        let changed = state
            .judged_services(name)
            .filter(|(key, service)| state.is_changed_by_newest(key, service));
        let tasks = changed.flat_map(|(key, service)| state.tasks_to_start(&key, service));
        let servers = tasks.filter(|task| !task.has_completed());
        let period_ms = servers.map(remaining_ms).max().unwrap_or(WATCH_MS);
        let restarts = state.judged_tasks(name).filter_map(|task| {
            let restarts = task.container()?.restarts;
            (restarts > 0).then_some((task.id, restarts))
        });
        let has_servers = state.judged_tasks(name).any(|task| !task.has_completed());
        (has_servers && period_ms > 0).then(|| Watch {
            since: self.at,
            period_ms,
            policy: state.guard_of(name).map(|guard| guard.policy),
            restarts: restarts.collect(),
        })
    }

    /// Turns a watch back into a rollout, so that its revision can fail or be paused.
    pub(in crate::apply) fn reopen_rollout(
        &mut self,
        name: &StackName,
        revision: u64,
        needs_guard: bool,
    ) {
        let history = self.state.histories.get_mut(name);
        let Some(history) = history.filter(|history| is_newest(history, revision)) else {
            return;
        };
        let Some(watch) = history.assessment.watch.take() else {
            return;
        };
        let policy = watch.policy.or(needs_guard.then(RolloutPolicy::default));
        history.guard = policy.map(|policy| Guard::new(policy, self.at));
        if let Some(newest) = history.revisions.last_mut() {
            newest.rollout = Rollout::Running(String::new());
        }
    }

    /// Gives the watches that could observe nothing during the outage of a node their full time again.
    pub(in crate::apply) fn restart_interrupted_watches(&mut self) {
        let stacks = self.state.undecided_stacks();
        let interrupted = stacks.filter(|name| self.state.is_release_interrupted(name));
        for name in Vec::from_iter(interrupted.cloned()) {
            if let Some(history) = self.state.histories.get_mut(&name)
                && let Some(watch) = &mut history.assessment.watch
            {
                watch.since = self.at;
                self.touch_stack(&name);
            }
        }
    }

    /// Keeps a watch from rolling back, because a user restarts a service that others need.
    pub(in crate::apply) fn disarm_watch(&mut self, key: &ServiceKey) {
        let history = self.state.histories.get(&key.stack);
        let is_watched = history.is_some_and(|history| history.assessment.watch.is_some());
        if is_watched
            && self.state.dependents(key).next().is_some()
            && let Some(history) = self.state.histories.get_mut(&key.stack)
            && let Some(watch) = &mut history.assessment.watch
        {
            watch.policy = None;
        }
    }

    pub(in crate::apply) fn supervise(
        &mut self,
        name: &StackName,
        revision: u64,
        step: Supervision,
    ) -> Result<(), Refusal> {
        let history = self.state.histories.get(name);
        let history = history.filter(|history| is_newest(history, revision));
        let is_watched = history.is_some_and(|history| history.assessment.watch.is_some());
        let is_guarded =
            (history.and_then(History::guard)).is_some_and(|guard| guard.failure.is_none());
        match step {
            Supervision::EndWatch if is_watched => {
                if let Some(history) = self.state.histories.get_mut(name) {
                    history.assessment.watch = None;
                }
            }
            Supervision::Pause(pause) if is_watched || is_guarded => {
                self.reopen_rollout(name, revision, false);
                self.set_pause(name, Some(pause));
            }
            Supervision::Resume if is_guarded => self.set_pause(name, None),
            _ => {
                return Err(conflict(format!(
                    "revision r{revision} of stack `{name}` is not being supervised"
                )));
            }
        }
        let history = self.state.histories.get(name);
        self.state.lookup.update_history(name, history);
        self.touch_stack(name);
        Ok(())
    }

    /// Sets why a rollout waits, and gives it its full time again.
    fn set_pause(&mut self, name: &StackName, pause: Option<Pause>) {
        let monitor_ms = self.longest_monitor_ms(name);
        let history = self.state.histories.get_mut(name);
        let Some(guard) = history.and_then(|history| history.guard.as_mut()) else {
            return;
        };
        let was_interrupted = guard.pause.as_ref().is_some_and(Pause::is_outside);
        guard.deadline = self.at.plus_ms(guard.policy.timeout_ms).plus_ms(monitor_ms);
        guard.paused_at = guard.paused_at.map(|_| self.at);
        guard.pause = pause;
        if was_interrupted {
            self.retry_failures(name);
        }
    }

    /// Returns the longest `update_config.monitor` among running updates. That time is not part of a rollout's timeout.
    pub(in crate::apply) fn longest_monitor_ms(&self, name: &StackName) -> u64 {
        let services = self.state.services_of_revision(name);
        let updating =
            services.filter(|(_, service)| self.state.supervises() && service.update.is_some());
        let times = updating.filter_map(|(_, service)| service.spec.monitor_ms());
        times.max().unwrap_or_default()
    }

    /// Starts the stopped, exited and crashed containers of a service, as far as a request with this origin may.
    pub(in crate::apply) fn start_for(
        &mut self,
        key: &ServiceKey,
        spec: &ServiceSpec,
        origin: &RevisionOrigin,
    ) -> bool {
        if self.may_be_migrating(key, *origin != RevisionOrigin::Up) {
            return false;
        }
        let retries = match origin {
            RevisionOrigin::Up => true,
            // Another start would repeat the steps.
            RevisionOrigin::Source { .. } => spec.compose.pre_start.is_empty(),
            RevisionOrigin::Rollback => false,
        };
        self.request_start(key) | (retries && self.retry_crashed(key))
    }

    /// Restarts the crashed containers of a service at once, because a user may have just fixed the cause.
    pub(in crate::apply) fn retry_crashed(&mut self, key: &ServiceKey) -> bool {
        let Some(service) = self.state.service(key).filter(|_| self.state.supervises()) else {
            return false;
        };
        let tasks = self.state.tasks_to_start(key, service);
        let crashed = Vec::from_iter(
            tasks
                .filter(|task| task.is_backing_off())
                .map(|task| task.id),
        );
        self.change_tasks(key, |task| crashed.contains(&task.id) && task.retry())
    }

    /// Gives the containers that failed during an outage a new start, so that only new failures count.
    fn retry_failures(&mut self, name: &StackName) {
        let services = self.state.judged_services(name);
        let started = services.filter(|(key, service)| {
            service.run == RunState::Started && !self.may_be_migrating(key, true)
        });
        let started = BTreeMap::from_iter(started.map(|(key, service)| (key, service.clone())));
        for (key, mut service) in started {
            self.change_tasks(&key, |task| {
                let is_due = service.is_current(task) && task.desired == DesiredState::Run;
                let starts =
                    is_due && !task.has_completed() && (request_start(task) || task.retry());
                if starts {
                    task.drop_completed_steps();
                }
                starts
            });
            let is_paused = |update: &Update| matches!(update.state, UpdateState::Paused(_));
            if service.update.as_ref().is_some_and(is_paused) {
                service.update = Update::begin(&service, &service.spec, self.at);
                self.store_service(&key, service);
            }
        }
    }
}

impl Task {
    /// Ends the restart delay of a crashed container, and resets its count of restarts. Returns whether it did.
    fn retry(&mut self) -> bool {
        let is_backing_off = self.is_backing_off();
        self.generation += u64::from(is_backing_off);
        is_backing_off
    }
}

fn is_newest(history: &History, revision: u64) -> bool {
    history
        .newest()
        .is_some_and(|newest| newest.number == revision)
}
