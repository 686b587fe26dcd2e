//! The problems of services. Each service has at most one, which comes from its worst replica.

use super::{Kind, Problem, Subject, Survey};
use crate::health::{self, Condition, Replica};
use crate::limits::{DOWNTIMES, PROBLEM_TASKS, SLOW_START_MS};
use crate::view::{ServiceView, TaskView, Wait};
use crate::{ContainerState, ServiceKey, Task, Timestamp, UpdateState};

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

/// The replicas of a service that should run, with their views.
struct Replicas<'a> {
    service: &'a ServiceView,
    tasks: Vec<(Replica<'a>, &'a TaskView)>,
    wanted: usize,
    working: usize,
}

impl<'a> Replicas<'a> {
    fn of(service: &'a ServiceView, mut replicas: health::Replicas<'a>) -> Self {
        let working = replicas.working();
        let mut wanted = replicas.wanted;
        if service.spec.is_global() && working > 0 {
            // A node that is down needs no replica, and is a problem of its own.
            let before = replicas.all.len();
            replicas
                .all
                .retain(|replica| replica.present() != Condition::Unknown);
            wanted = wanted.saturating_sub(before - replicas.all.len());
        }
        let with_view =
            |replica: Replica<'a>| Some((replica, service.tasks.get(&replica.task.id)?));
        Self {
            service,
            tasks: replicas.all.into_iter().filter_map(with_view).collect(),
            wanted,
            working,
        }
    }

    /// Returns the replicas on nodes that are up.
    fn reporting(&self) -> impl Iterator<Item = &Replica<'a>> {
        let tasks = self.tasks.iter().filter(|(_, view)| !view.is_node_down);
        tasks.map(|(replica, _)| replica)
    }

    fn waits(&self) -> impl Iterator<Item = &Wait> {
        let task_waits = self.tasks.iter().flat_map(|(_, view)| &view.waits);
        self.service.pending.values().chain(task_waits)
    }

    /// Returns a wait that will not end without help.
    fn blocker(&self) -> Option<&Wait> {
        self.waits().find(|wait| wait.permanent || wait.needs_node)
    }
}

fn crash_loop(replica: &Replica<'_>, exit: &crate::Exit) -> Fault {
    let crashes = replica.crashes();
    let bound = if crashes.len() == DOWNTIMES {
        "at least "
    } else {
        ""
    };
    let count = replica.crash_count();
    let predicate = format!("keeps failing: {exit}, {bound}{count} times in a row");
    let since = crashes.last().map_or(exit.at, |first| first.since);
    Fault::new(Kind::CrashLoop, since, predicate, replica.exit_note())
}

impl Survey {
    /// Checks a service. One-off containers and backup tests report to the command or job that started them.
    pub fn check_service(
        &mut self,
        key: &ServiceKey,
        service: &ServiceView,
        replicas: health::Replicas<'_>,
    ) {
        if service.removing || service.spec.one_off.is_some() || key.stack.is_copy() {
            return;
        }
        let replicas = Replicas::of(service, replicas);
        let mut faults = Vec::new();
        let mut tasks = Vec::new();
        for replica in replicas.reporting() {
            if let Some(fault) = self.fault_of(replica) {
                faults.push(fault);
                tasks.push(replica.task.id);
            }
        }
        let worst = faults
            .into_iter()
            .min_by_key(|fault| (fault.kind, fault.since));
        let Some(fault) = worst.or_else(|| self.shortage(&replicas)) else {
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
        let may_have_finished = fault.kind == Kind::ServiceExited
            && replicas.reporting().all(Replica::may_have_finished);
        let hint = match may_have_finished {
            true => "set `x-workload: once` if it is meant to exit".to_owned(),
            false => hint,
        };
        self.add(
            problem
                .hint(hint)
                .only_warn_if(is_degraded || may_have_finished),
        );
    }

    fn fault_of(&mut self, replica: &Replica<'_>) -> Option<Fault> {
        let task = replica.task;
        let condition = replica.condition(self.now);
        if let Some(time) = replica.changes_at(self.now) {
            self.has_passed(time);
        }
        let since = replica
            .downtimes()
            .last()
            .map_or(task.status.at, |last| last.since);
        let exit = || task.container()?.exit.as_ref();
        let of_exit =
            |kind, predicate: String| Fault::new(kind, since, predicate, replica.exit_note());
        let of_health = |predicate| {
            Fault::new(
                Kind::ServiceUnhealthy,
                since,
                predicate,
                replica.check_output(),
            )
        };
        Some(match (condition, task.problem()) {
            (Condition::Stopped | Condition::Completed, _) => return None,
            (_, Some(problem)) => {
                let predicate = match task.is_successor() {
                    true => "cannot start its new version",
                    false => "cannot start",
                };
                Fault::new(
                    Kind::CannotStart,
                    task.status.at,
                    predicate,
                    &problem.message,
                )
            }
            (Condition::CannotStart, _) => of_exit(Kind::CannotStart, "cannot start".to_owned()),
            (Condition::Exited | Condition::Interrupted, _) => of_exit(
                Kind::ServiceExited,
                format!("has stopped and will not restart: {}", exit()?),
            ),
            (Condition::Delayed, _) => of_exit(
                Kind::ServiceExited,
                format!("is down until its restart delay ends: {}", exit()?),
            ),
            (Condition::CrashLoop | Condition::Unstable, _) => crash_loop(replica, exit()?),
            // Nothing shows whether such short runs are intended.
            (Condition::Resting, _)
                if replica.has_slow_restart()
                    && replica.workload() == Some(health::Workload::Server) =>
            {
                let advice = "set `x-workload: periodic` if that is intended";
                Fault::new(
                    Kind::ServiceStarting,
                    since,
                    "keeps exiting with code 0",
                    advice,
                )
            }
            (Condition::Unhealthy, _) => of_health("is unhealthy"),
            (Condition::Flapping, _) => of_health("keeps becoming unhealthy"),
            (Condition::Paused, _) => {
                Fault::new(Kind::ServicePaused, task.status.at, "is paused", "")
            }
            _ => return None,
        })
    }

    /// Returns since when a replica has been trying to start. After a shutdown, it keeps the status of its stop until
    /// it runs again, and the time in which its machine was off does not count.
    fn starting_since(&self, task: &Task) -> Timestamp {
        let changed_at = task.status.at.max(task.created_at);
        let state = task.container().map(|container| container.state);
        match (state, self.returns.get(&task.node)) {
            (Some(ContainerState::Stopping), Some(returned_at)) => changed_at.max(*returned_at),
            _ => changed_at,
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
                (_, Some(wait)) if replicas.tasks.iter().any(|(_, view)| !view.current) => {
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
            .reporting()
            .filter(|replica| !replica.present().works());
        // A replica that a user has just started again still has the status of its stop.
        let changes = starting
            .map(|replica| replica.task)
            .filter(|task| {
                task.container()
                    .is_none_or(|container| container.generation >= task.generation)
            })
            .map(|task| self.starting_since(task));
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
