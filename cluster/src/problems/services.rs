//! The problems of services. Each service has at most one, which comes from its worst replica.

use std::collections::BTreeSet;

use super::crashes::has_restart_delay;
use super::{Crashes, Kind, Problem, Subject, Survey};
use crate::limits::{PROBLEM_TASKS, SLOW_RESTART_MS, SLOW_START_MS};
use crate::view::{ServiceView, TaskView, Wait};
use crate::{
    ContainerState, DesiredState, Health, RunState, ServiceKey, Task, Timestamp, UpdateState,
};

/// What is wrong with a replica or a service.
struct Fault {
    kind: Kind,
    since: Timestamp,
    /// The message without the name of the service.
    predicate: String,
    detail: String,
}

impl Fault {
    fn new(kind: Kind, since: Timestamp, predicate: impl Into<String>, detail: &str) -> Self {
        Self {
            kind,
            since,
            predicate: predicate.into(),
            detail: detail.trim().to_owned(),
        }
    }
}

/// The replicas of a service that should run. Those that a user has stopped are not missing.
struct Replicas<'a> {
    service: &'a ServiceView,
    tasks: Vec<&'a TaskView>,
    wanted: usize,
    working: usize,
}

impl<'a> Replicas<'a> {
    fn of(service: &'a ServiceView) -> Self {
        let is_started = |slot: &u32| *service.run_of(*slot) == RunState::Started;
        let mut wanted = (1..=service.replicas).filter(is_started).count();
        let mut tasks = Vec::from_iter(service.tasks.values());
        tasks.retain(|view| is_started(&view.task.slot) && view.task.is_wanted());
        let working = tasks.iter().filter(|view| works(view));
        let working = BTreeSet::from_iter(working.map(|view| view.task.slot)).len();
        if service.spec.is_global() && working > 0 {
            // A node that is down needs no replica, and is a problem of its own.
            let before = tasks.len();
            tasks.retain(|view| !view.is_node_down || works(view));
            wanted = wanted.saturating_sub(before - tasks.len());
        }
        Self {
            service,
            tasks,
            wanted,
            working,
        }
    }

    fn waits(&self) -> impl Iterator<Item = &Wait> {
        let task_waits = self.tasks.iter().flat_map(|view| &view.waits);
        self.service.pending.values().chain(task_waits)
    }

    /// Describes a replica whose output does not reach its log collector.
    fn log_fault(&self) -> Option<Fault> {
        let mut reporting = self.tasks.iter().filter(|view| !view.is_node_down);
        reporting.find_map(|view| {
            let status = &view.task.status;
            let predicate = "cannot forward all of its logs";
            let reason = status.log_warning()?;
            Some(Fault::new(
                Kind::LogsNotForwarded,
                status.at,
                predicate,
                reason,
            ))
        })
    }

    /// Returns a wait that will not end without help.
    fn blocker(&self) -> Option<&Wait> {
        self.waits().find(|wait| wait.permanent || wait.needs_node)
    }
}

fn works(view: &TaskView) -> bool {
    let task = &view.task;
    let rests_between_runs = task.container().is_some_and(|container| {
        matches!(container.state, ContainerState::Restarting { .. })
            && container
                .exit
                .as_ref()
                .is_some_and(|exit| exit.code == 0 && !exit.unhealthy)
            && has_restart_delay(task)
    });
    task.has_completed() || !view.is_node_down && (task.is_ready() || rests_between_runs)
}

impl Survey {
    /// Checks a service. One-off containers and backup tests report to the command or job that started them.
    pub fn check_service(&mut self, key: &ServiceKey, service: &ServiceView, crashes: &Crashes) {
        if service.removing || service.spec.one_off.is_some() || key.stack.is_copy() {
            return;
        }
        let replicas = Replicas::of(service);
        let mut faults = Vec::new();
        let mut tasks = Vec::new();
        for view in replicas.tasks.iter().filter(|view| !view.is_node_down) {
            if let Some(fault) = self.task_fault(&view.task, crashes) {
                faults.push(fault);
                tasks.push(view.task.id);
            }
        }
        let worst = faults
            .into_iter()
            .min_by_key(|fault| (fault.kind, fault.since));
        let worst = worst.or_else(|| self.shortage(&replicas));
        let Some(fault) = worst.or_else(|| replicas.log_fault()) else {
            return;
        };
        let (name, hint) = match key.is_proxy() {
            true => ("the proxy".to_owned(), "see `orc route ls`".to_owned()),
            false if key.stack.is_dashboard() => (key.describe(), "see `orc route ls`".to_owned()),
            false => (
                key.to_string(),
                format!("see `orc -p {} why {}`", key.stack, key.service),
            ),
        };
        let subject = Subject::Service { key: key.clone() };
        let Replicas {
            working, wanted, ..
        } = replicas;
        let message = match fault.kind {
            Kind::ServiceExited => format!(
                "{name} runs {working} of {wanted} replicas; one {}",
                fault.predicate
            ),
            _ => format!("{name} {}", fault.predicate),
        };
        let mut problem = Problem::new(fault.kind, subject, fault.since, message);
        problem.detail = fault.detail;
        tasks.truncate(PROBLEM_TASKS);
        problem.tasks = tasks;
        let is_degraded = fault.kind == Kind::ServiceUnavailable && working > 0;
        self.add(problem.hint(hint).only_warn_if(is_degraded));
    }

    fn task_fault(&mut self, task: &Task, crashes: &Crashes) -> Option<Fault> {
        if task.desired != DesiredState::Run || task.has_completed() {
            return None;
        }
        let changed_at = task.status.at;
        if let Some(problem) = task.problem() {
            let predicate = match task.is_successor() {
                true => "cannot start its new version",
                false => "cannot start",
            };
            return Some(Fault::new(
                Kind::CannotStart,
                changed_at,
                predicate,
                &problem.message,
            ));
        }
        // The status of an earlier generation says nothing about the start that a user has just requested.
        let container = task
            .container()
            .filter(|container| container.generation >= task.generation)?;
        if let Some(exit) = &container.exit {
            let error = exit.error.as_deref().unwrap_or_default();
            if task.final_exit().is_some() {
                let predicate = format!("has stopped and will not restart: {exit}");
                return Some(Fault::new(Kind::ServiceExited, exit.at, predicate, error));
            }
            if let Some(streak) = crashes.last_loop(task) {
                let running_since = container.started_at.filter(|_| container.is_alive());
                let recovers_at =
                    running_since.map(|start| start.end_after(streak.recovery_ms(), self.now));
                if !recovers_at.is_some_and(|time| self.has_passed(time)) {
                    let predicate =
                        format!("keeps failing: {exit}, {} times in a row", streak.crashes);
                    return Some(Fault::new(
                        Kind::CrashLoop,
                        streak.began_at,
                        predicate,
                        error,
                    ));
                }
            }
            if let ContainerState::Restarting { at } = container.state
                && exit.code != 0
                && !exit.was_caused_by_host()
                && at.ms_since(exit.at) > SLOW_RESTART_MS
            {
                let predicate = format!("is down until its restart delay ends: {exit}");
                return Some(Fault::new(Kind::ServiceExited, exit.at, predicate, error));
            }
        }
        match (container.state, &container.health) {
            (ContainerState::Paused, _) => {
                Some(Fault::new(Kind::ServicePaused, changed_at, "is paused", ""))
            }
            (
                ContainerState::Running | ContainerState::Stopping,
                Health::Unhealthy { output, .. },
            ) => Some(Fault::new(
                Kind::ServiceUnhealthy,
                changed_at,
                "is unhealthy",
                output,
            )),
            _ => None,
        }
    }

    /// Describes a service that lacks replicas, or its new version, although no container has failed.
    fn shortage(&mut self, replicas: &Replicas<'_>) -> Option<Fault> {
        let Replicas {
            wanted, working, ..
        } = *replicas;
        let blocker = replicas.blocker();
        if working >= wanted {
            let (since, reason) = match (&replicas.service.update, blocker) {
                _ if wanted == 0 => return None,
                (Some(UpdateState::Paused(reason)), _) => (self.now, reason),
                (_, Some(wait)) if replicas.tasks.iter().any(|view| !view.current) => {
                    (wait.since, &wait.reason)
                }
                _ => return None,
            };
            return Some(Fault::new(
                Kind::UpdateStalled,
                since,
                "cannot finish its update",
                reason,
            ));
        }
        let starting = replicas
            .tasks
            .iter()
            .filter(|view| !works(view) && !view.is_node_down);
        // A replica that a user has just started again still has the status of its stop.
        let changes = starting
            .filter(|view| {
                view.task
                    .container()
                    .is_none_or(|container| container.generation >= view.task.generation)
            })
            .map(|view| view.task.status.at.max(view.task.created_at));
        let since = changes
            .min()
            .or(replicas.waits().map(|wait| wait.since).min());
        let is_overdue = since.is_some_and(|since| self.has_passed(since.plus_ms(SLOW_START_MS)));
        let (kind, state) = match blocker.is_some() || is_overdue {
            true => (Kind::ServiceUnavailable, "runs"),
            false => (Kind::ServiceStarting, "is starting, and runs"),
        };
        let reason = blocker
            .or(replicas.waits().next())
            .map_or("", |wait| &wait.reason);
        Some(Fault::new(
            kind,
            since.unwrap_or(self.now),
            format!("{state} {working} of {wanted} replicas"),
            reason,
        ))
    }
}
