//! Starts and ends the watch over a revision, and pauses and resumes its rollout.

use std::collections::{BTreeMap, BTreeSet};

use crate::apply::{Step, conflict};
use crate::health::Condition;
use crate::limits::WATCH_MS;
use crate::rollout::watch::Watch;
use crate::stack::rules::up::request_start;
use crate::{
    DesiredState, Guard, History, Pause, Refusal, RevisionOrigin, Rollout, RolloutPhase,
    RolloutPolicy, RunState, ServiceKey, ServiceSpec, StackName, Supervision, Task, Update,
    UpdateState,
};

impl Step<'_> {
    /// Returns the watch for the newest revision, whose services have just become ready.
    pub(crate) fn new_watch(&self, name: &StackName) -> Option<Watch> {
        let state = &*self.state;

        let remaining_ms = |task: &Task| {
            state
                .monitor_end(task, self.at)
                .map_or(WATCH_MS, |end| end.ms_since(self.at))
        };
        let changed = state
            .judged_services(name)
            .filter(|(key, service)| state.is_changed_by_newest(key, service));
        let tasks = changed.flat_map(|(key, service)| state.tasks_to_start(&key, service));
        let servers = tasks.filter(|task| !state.has_completed(task));
        let period_ms = servers.map(remaining_ms).max().unwrap_or(WATCH_MS);
        let has_servers = state
            .judged_tasks(name)
            .any(|task| !state.has_completed(task));
        // Even if `monitor` is over, it shows only later whether another node was heard until its end.
        let is_open = period_ms > 0 || state.nodes.len() > 1;
        (has_servers && is_open).then(|| Watch {
            since: self.at,
            period_ms,
            policy: state.guard_of(name).map(|guard| guard.policy),
            restarts: Default::default(),
        })
    }

    /// Turns a watch back into a rollout, so that its revision can fail or be paused.
    pub(crate) fn reopen_rollout(&mut self, name: &StackName, revision: u64, needs_guard: bool) {
        let history = self.state.histories.get_mut(name);
        let Some(history) = history.filter(|history| history.has_newest(revision)) else {
            return;
        };
        let Some(watch) = history.assessment.watch.take() else {
            return;
        };
        history.assessment.is_late = true;
        let policy = watch.policy.or(needs_guard.then(RolloutPolicy::default));
        history.guard = policy.map(|policy| Guard::new(policy, self.at));
        if let Some(newest) = history.revisions.last_mut() {
            newest.rollout = Rollout::Running(String::new());
        }
    }

    pub(crate) fn supervise(
        &mut self,
        name: &StackName,
        revision: u64,
        step: Supervision,
    ) -> Result<(), Refusal> {
        let history = self.state.histories.get(name);
        let history = history.filter(|history| history.has_newest(revision));
        let is_undecided = history.is_some_and(History::is_undecided);
        let is_watched = history.is_some_and(|history| history.assessment.watch.is_some());
        let has_failed = history.is_some_and(|history| history.phase() == RolloutPhase::Failed);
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
            Supervision::Retry(services) if is_watched || is_guarded => {
                self.retry_failures(name, |key| services.contains(&key.service));
                self.restart_deadline(name);
                self.prolong_watch(name);
            }
            Supervision::RouteFault(fault) if is_watched || has_failed => {
                if let Some(history) = self.state.histories.get_mut(name) {
                    history.assessment.route_fault = fault.map(|fault| (self.at, fault));
                }
            }
            Supervision::OpenRoutes(routes) if is_watched => {
                if let Some(history) = self.state.histories.get_mut(name) {
                    history.assessment.open_routes = routes;
                }
            }
            Supervision::Silence(since) if is_undecided => {
                if let Some(history) = self.state.histories.get_mut(name) {
                    match since {
                        Some(since) => history.assessment.silences.begin(since, self.at),
                        None => history.assessment.silences.end(self.at),
                    }
                }
            }
            Supervision::AwaitReports if is_watched => {}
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

    /// Lets a watch last for another whole period. Its start stays, because the faults of other services still count.
    fn prolong_watch(&mut self, name: &StackName) {
        let history = self.state.histories.get_mut(name);
        if let Some(assessment) = history.map(|history| &mut history.assessment)
            && let Some(watch) = &mut assessment.watch
        {
            let heard_ms = assessment.silences.heard_ms(watch.since, self.at);
            watch.period_ms = watch.period_ms.max(heard_ms + WATCH_MS);
        }
    }

    /// Sets why a rollout waits, and gives it its full time again.
    fn set_pause(&mut self, name: &StackName, pause: Option<Pause>) {
        let guard = self.restart_deadline(name);
        let previous = guard.and_then(|guard| std::mem::replace(&mut guard.pause, pause));
        if previous.is_some_and(|pause| pause.is_outside()) {
            self.retry_failures(name, |_| true);
        }
    }

    fn restart_deadline(&mut self, name: &StackName) -> Option<&mut Guard> {
        let waits_ms = self.planned_waits_ms(name);
        let guard = self.state.histories.get_mut(name)?.guard.as_mut()?;
        guard.deadline = self.at.plus_ms(guard.policy.timeout_ms).plus_ms(waits_ms);
        guard.paused_at = guard.paused_at.map(|_| self.at);
        Some(guard)
    }

    /// Returns the time that running updates spend on `monitor` and `delay`. It is not part of a rollout's timeout.
    pub(crate) fn planned_waits_ms(&self, name: &StackName) -> u64 {
        let mut monitor_ms = 0;
        let mut delays_ms = 0;
        for (_, service) in self.state.services_of_revision(name) {
            if service.update.is_some() {
                monitor_ms = service
                    .spec
                    .monitor_ms()
                    .unwrap_or_default()
                    .max(monitor_ms);
                // A service may wait for the whole update of another one.
                delays_ms = service.update_delays_ms().saturating_add(delays_ms);
            }
        }
        monitor_ms.saturating_add(delays_ms)
    }

    /// Starts the stopped, exited and crashed containers of a service, as far as a request with this origin may.
    pub(crate) fn start_for(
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
    pub(crate) fn retry_crashed(&mut self, key: &ServiceKey) -> bool {
        let Some(service) = self.state.service(key) else {
            return false;
        };
        let tasks = self.state.tasks_to_start(key, service);
        let crashed = ids(tasks.filter(|task| self.is_backing_off(task)));
        self.change_tasks(key, |task| retry(task, &crashed))
    }

    /// Returns whether a container has crashed, and is waiting for its restart.
    fn is_backing_off(&self, task: &Task) -> bool {
        match self.state.replica(task).present() {
            Condition::Restarting | Condition::Delayed => true,
            // `request_start` handles the problems that an agent reports.
            Condition::CannotStart => task.problem().is_none(),
            _ => false,
        }
    }

    /// Gives the containers that failed during an outage a new start, so that only new failures count.
    fn retry_failures(&mut self, name: &StackName, is_selected: impl Fn(&ServiceKey) -> bool) {
        let services = self.state.judged_services(name);
        let started = services.filter(|(key, service)| {
            is_selected(key)
                && service.run == RunState::Started
                && !self.may_be_migrating(key, true)
        });
        let started = BTreeMap::from_iter(started.map(|(key, service)| (key, service.clone())));
        for (key, mut service) in started {
            // An agent looks for a port only for a while after a start.
            let has_failed = |task: &&Task| {
                self.is_backing_off(task) || self.state.replica(task).lacks_expected_port()
            };
            let crashed = ids(self.state.tasks_of(&key).filter(has_failed));
            let completed = ids(self
                .state
                .tasks_of(&key)
                .filter(|task| self.state.has_completed(task)));
            self.change_tasks(&key, |task| {
                let is_due = service.is_current(task) && task.desired == DesiredState::Run;
                let starts = is_due
                    && !completed.contains(&task.id)
                    && (request_start(task) || retry(task, &crashed));
                if starts {
                    task.drop_completed_steps();
                }
                starts
            });
            let is_paused = |update: &Update| matches!(update.state, UpdateState::Paused(_));
            if service.update.as_ref().is_some_and(is_paused) {
                service.update = Update::begin(self.state, &service, &service, self.at);
                self.store_service(&key, service);
            }
        }
    }
}

/// Ends the restart delay of a task if it is among the crashed ones, and resets its count of restarts. Returns whether it is.
fn retry(task: &mut Task, crashed: &BTreeSet<crate::TaskId>) -> bool {
    let has_crashed = crashed.contains(&task.id);
    task.generation += u64::from(has_crashed);
    has_crashed
}

fn ids<'a>(tasks: impl Iterator<Item = &'a Task>) -> BTreeSet<crate::TaskId> {
    tasks.map(|task| task.id).collect()
}
