//! Sums the explanations of `orc why` up as one colour and one word.

use client::pulls::Pulls;
use client::why::{Explanation, Stage, StageState, explain};
use cluster::problems::Problem;
use cluster::view::{ServiceView, StackView, TaskView};
use cluster::{RunState, ServiceKey, SyncState, Timestamp};

/// The colour of a state. The worst is the greatest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Tone {
    Idle,
    Good,
    Busy,
    Bad,
}

impl Tone {
    pub(super) fn class(self) -> &'static str {
        ["idle", "good", "busy", "bad"][self as usize]
    }

    /// A replica that waits for a node, or for a failed dependency, has no fault of its own.
    pub(super) fn of_stage(stage: &Stage) -> Self {
        match stage.state {
            StageState::Ok => Self::Good,
            StageState::Failed if !["dependencies", "placed"].contains(&stage.stage) => Self::Bad,
            _ => Self::Busy,
        }
    }

    pub(super) fn of_replica(replica: &Explanation) -> Self {
        replica.blocker().map_or(Self::Good, Self::of_stage)
    }

    pub(super) fn of_sync(state: SyncState) -> Self {
        match state {
            SyncState::Rejected
            | SyncState::RolledBack
            | SyncState::Failed
            | SyncState::Unhealthy
            | SyncState::Unconfirmed => Self::Bad,
            SyncState::Waiting
            | SyncState::Applying
            | SyncState::Updating
            | SyncState::Removing => Self::Busy,
            SyncState::Suspended | SyncState::Orphaned => Self::Idle,
            SyncState::Healthy => Self::Good,
        }
    }

    pub(super) fn of_task(view: &TaskView) -> Self {
        let task = &view.task;
        let has_failed = |container: &cluster::ContainerStatus| match container.is_alive() {
            true => matches!(container.health, cluster::Health::Unhealthy { .. }),
            false => container.exit.as_ref().is_some_and(|exit| exit.code != 0),
        };
        if task.desired != cluster::DesiredState::Run {
            if task.is_alive() {
                Self::Busy
            } else {
                Self::Idle
            }
        } else if task.has_completed() {
            Self::Idle
        } else if view.is_node_down
            || task.problem().is_some()
            || task.container().is_some_and(has_failed)
        {
            Self::Bad
        } else if task.is_ready() && view.current {
            Self::Good
        } else {
            Self::Busy
        }
    }
}

/// The state of a service.
pub(super) struct Health {
    pub(super) tone: Tone,
    pub(super) word: &'static str,
    pub(super) ready: usize,
    pub(super) wanted: usize,
    /// The replicas that are not as requested, the worst first.
    pub(super) troubles: Vec<Explanation>,
}

impl Health {
    pub(super) fn of(
        stack: &StackView,
        name: &str,
        service: &ServiceView,
        problems: &[Problem],
        now: Timestamp,
    ) -> Self {
        let is_started = |slot: &u32| *service.run_of(*slot) == RunState::Started;
        let tasks = || {
            service
                .tasks
                .values()
                .filter(|view| is_started(&view.task.slot))
        };
        let wanted = (1..=service.replicas).filter(is_started).count();
        let ready = tasks()
            .filter(|view| view.task.is_ready_or_completed() && !view.is_node_down)
            .count()
            .min(wanted);
        let is_updating = tasks().any(|view| !view.current && view.task.slot <= service.replicas);
        let mut troubles = Vec::new();
        let key = ServiceKey::new(&stack.name, name);
        let has_error = problems
            .iter()
            .any(|problem| problem.is_error() && problem.subject.services().contains(&key));
        if ready < wanted || is_updating || has_error {
            let is_trouble = |replica: &Explanation| {
                replica.service(stack) == name
                    && replica
                        .blocker()
                        .is_some_and(|stage| stage.stage != "requested")
            };
            troubles = explain(stack, name, &Pulls::default(), now);
            for replica in &mut troubles {
                replica.add_crash_loop(problems);
            }
            troubles.retain(is_trouble);
            troubles.sort_by_key(|replica| Tone::of_replica(replica) != Tone::Bad);
        }
        let (tone, word) = match troubles.first() {
            _ if service.removing || stack.removing => (Tone::Busy, "removing"),
            _ if wanted == 0 && !has_error => (Tone::Idle, "stopped"),
            Some(replica) if Tone::of_replica(replica) == Tone::Bad => (Tone::Bad, "failing"),
            _ if is_updating => (Tone::Busy, "updating"),
            _ if tasks().any(|view| view.waits.is_some()) || !service.pending.is_empty() => {
                (Tone::Busy, "waiting")
            }
            _ if ready < wanted => (Tone::Busy, "starting"),
            _ if has_error => (Tone::Bad, "degraded"),
            _ if tasks().all(|view| view.task.has_completed()) => (Tone::Idle, "completed"),
            _ => (Tone::Good, "running"),
        };
        Self {
            tone,
            word,
            ready,
            wanted,
            troubles,
        }
    }

    /// Returns the state of each service of a stack, without one-offs.
    pub(super) fn of_all<'s>(
        stack: &'s StackView,
        problems: &[Problem],
        now: Timestamp,
    ) -> Vec<(&'s String, Self)> {
        let services = stack
            .services
            .iter()
            .filter(|(_, service)| service.spec.one_off.is_none());
        services
            .map(|(name, service)| (name, Self::of(stack, name, service, problems, now)))
            .collect()
    }

    /// Returns the state of a whole stack.
    pub(super) fn sum(services: &[(&String, Self)]) -> Self {
        let all = || services.iter().map(|(_, health)| health);
        let (tone, word) = all()
            .map(|health| (health.tone, health.word))
            .max()
            .unwrap_or((Tone::Idle, "empty"));
        Self {
            tone,
            word,
            ready: all().map(|health| health.ready).sum(),
            wanted: all().map(|health| health.wanted).sum(),
            troubles: Vec::new(),
        }
    }
}
