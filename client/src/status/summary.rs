//! Sums the explanations of `orc why` up as one tone and one word.

use cluster::health::{Condition, StackHealth};
use cluster::problems::Problem;
use cluster::view::{ServiceView, StackView, TaskView};
use cluster::{RunState, ServiceKey, SyncState, Timestamp};

use super::pulls::Pulls;
use crate::why::{Explanation, Stage, StageState, explain};

const STOPPED: &str = "stopped";

/// How much attention a state needs. The worst is the greatest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tone {
    Idle,
    Good,
    Busy,
    Bad,
}

impl Tone {
    pub fn name(self) -> &'static str {
        ["idle", "good", "busy", "bad"][self as usize]
    }

    /// A replica that waits for a node, or for a failed dependency, has no fault of its own.
    pub fn of_stage(stage: &Stage) -> Self {
        match stage.state {
            StageState::Ok => Self::Good,
            StageState::Failed if !["dependencies", "placed"].contains(&stage.stage) => Self::Bad,
            _ => Self::Busy,
        }
    }

    pub fn of_replica(replica: &Explanation) -> Self {
        replica.blocker().map_or(Self::Good, Self::of_stage)
    }

    pub fn of_sync(state: SyncState) -> Self {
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

    pub fn of_task(health: &StackHealth<'_>, service: &ServiceView, view: &TaskView) -> Self {
        match health.replica(service, view).present() {
            Condition::Stopped | Condition::Completed if !view.task.is_alive() => Self::Idle,
            Condition::Stopped => Self::Busy,
            condition
                if condition.is_failing() || view.is_node_down || view.task.problem().is_some() =>
            {
                Self::Bad
            }
            condition if condition.works() && view.current => Self::Good,
            _ => Self::Busy,
        }
    }
}

/// The state of a service.
pub struct Health {
    pub tone: Tone,
    pub word: &'static str,
    pub ready: usize,
    pub wanted: usize,
    /// The replicas that are not as requested, the worst first.
    pub troubles: Vec<Explanation>,
}

impl Health {
    pub fn of(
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
        let replicas = StackHealth::of(stack).replicas(service);
        let wanted = replicas.wanted;
        let ready = replicas.working();
        let mut conditions = replicas.all.iter().map(|replica| replica.present());
        let has_completed = conditions.all(|condition| condition == Condition::Completed);
        let is_paused = (replicas.all.iter()).any(|replica| replica.present() == Condition::Paused);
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
            troubles = explain(stack, None, name, &Pulls::default(), now);
            for replica in &mut troubles {
                replica.add_crash_loop(problems);
            }
            troubles.retain(is_trouble);
            troubles.sort_by_key(|replica| Tone::of_replica(replica) != Tone::Bad);
        }
        let (tone, word) = match troubles.first() {
            _ if service.removing || stack.removing => (Tone::Busy, "removing"),
            _ if wanted == 0 && !has_error && service.size() == 0 => (Tone::Idle, "scaled to 0"),
            _ if wanted == 0 && !has_error => (Tone::Idle, STOPPED),
            Some(replica) if Tone::of_replica(replica) == Tone::Bad => (Tone::Bad, "failing"),
            _ if is_paused => (Tone::Busy, "paused"),
            _ if is_updating => (Tone::Busy, "updating"),
            _ if tasks().any(|view| view.waits.is_some()) || !service.pending.is_empty() => {
                (Tone::Busy, "waiting")
            }
            _ if ready < wanted => (Tone::Busy, "starting"),
            _ if has_error => (Tone::Bad, "degraded"),
            _ if has_completed => (Tone::Idle, "completed"),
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

    /// Returns whether a user has stopped the service.
    pub fn is_stopped(&self) -> bool {
        self.word == STOPPED
    }

    /// Returns why the service is failing, if it is.
    pub fn failure(&self) -> Option<String> {
        let replica = self
            .troubles
            .first()
            .filter(|replica| Tone::of_replica(replica) == Tone::Bad)?;
        Some(format!(
            "{} {}: {}",
            replica.name,
            replica.summary(),
            replica.blocker()?.text
        ))
    }

    /// Returns the state of each service of a stack, without one-offs.
    pub fn of_all<'s>(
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
    pub fn sum(services: &[(&String, Self)]) -> Self {
        let all = || services.iter().map(|(_, health)| health);
        let worst = all().map(|health| (health.tone, health.word)).max();
        let (tone, word) = match worst {
            Some((Tone::Good, _)) if all().any(Self::is_stopped) => (Tone::Good, "partly stopped"),
            _ => worst.unwrap_or((Tone::Idle, "empty")),
        };
        Self {
            tone,
            word,
            ready: all().map(|health| health.ready).sum(),
            wanted: all().map(|health| health.wanted).sum(),
            troubles: Vec::new(),
        }
    }
}
