//! Tells the faults that a revision has caused from those that it has only met.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::limits::WATCH_MS;
use crate::{
    ContainerState, Health, History, Revision, Rollout, RolloutProgress, RunState, Service,
    ServiceKey, StackName, State, Task, Timestamp,
};

/// A wait that does not count against a rollout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pause {
    /// What the rollout waits for.
    pub cause: PauseCause,
    /// The cause as text for users.
    pub reason: String,
    /// The service that others may be failing without, if that is the cause.
    pub needed_service: Option<String>,
    /// When the wait began.
    pub since: Timestamp,
}

/// The kinds of waits that do not count against a rollout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PauseCause {
    /// A migration is running.
    Migration,
    /// Something that the revision did not cause, such as a node that is down.
    Outside,
}

impl Pause {
    /// Returns whether the wait may last until a user helps.
    #[must_use]
    pub fn is_outside(&self) -> bool {
        self.cause == PauseCause::Outside
    }
}

impl History {
    /// Returns the revisions that a chain of automatic rollbacks can restore. A restored revision is rolled back in turn
    /// if it has never passed its watch, so the chain ends at the newest revision that has.
    pub(crate) fn reachable_by_rollback(&self) -> Vec<&Revision> {
        let mut reachable = Vec::new();
        let revisions = self.revisions.iter().rev();
        for revision in revisions.filter(|revision| revision.rollout == Rollout::Succeeded) {
            reachable.push(revision);
            if !self.is_watched(revision) && !self.assessment.unproven.contains(&revision.number) {
                break;
            }
        }
        reachable
    }

    /// Returns whether a failure of the newest revision would start an automatic rollback.
    pub(crate) fn may_roll_back(&self) -> bool {
        let of_rollout = self.guard().map(|guard| guard.policy);
        let of_watch = self
            .assessment
            .watch
            .as_ref()
            .and_then(|watch| watch.policy);
        of_rollout
            .or(of_watch)
            .is_some_and(|policy| policy.rolls_back)
    }

    /// Returns the oldest revision to which a chain of automatic rollbacks could still lead.
    fn fallback(&self) -> Option<&Revision> {
        let newest = self.newest().filter(|_| self.may_roll_back())?;
        let oldest = self.reachable_by_rollback().pop()?;
        (oldest.number < newest.number).then_some(oldest)
    }

    /// Returns whether a change that may still be rolled back is responsible for a service: it has changed the service,
    /// or `may_be_victim` says that it could have broken it.
    fn is_on_trial(&self, service: &str, may_be_victim: bool) -> bool {
        let pair = self.fallback().zip(self.newest());
        let has_changed = |(old, new): (&Revision, &Revision)| {
            let both = old.services.get(service).zip(new.services.get(service));
            !both.is_some_and(|(old, new)| old.is_same_as(new))
        };
        !self.assessment.excused.contains(service)
            && pair.is_some_and(|pair| may_be_victim || has_changed(pair))
    }
}

impl State {
    /// Returns the services of the newest revision that count for its result.
    pub fn judged_services<'a>(
        &'a self,
        stack: &'a StackName,
    ) -> impl Iterator<Item = (ServiceKey, &'a Service)> {
        self.services_of_revision(stack)
            .filter(|(key, _)| !self.is_excused(key))
    }

    /// Returns whether a service was failing before the newest revision, which did not change it.
    #[must_use]
    pub fn is_excused(&self, key: &ServiceKey) -> bool {
        let history = self.histories.get(&key.stack);
        history.is_some_and(|history| history.excused().contains(&key.service))
    }

    /// Returns the services that the next revision need not repair, each with its [`Service::version_id`].
    pub(crate) fn broken_services(
        &self,
        stack: &StackName,
        is_rollback: bool,
        now: Timestamp,
    ) -> BTreeMap<String, String> {
        let Some(history) = self.histories.get(stack).filter(|_| self.supervises()) else {
            return BTreeMap::new();
        };
        // A second commit must not acquit a service that the first one has changed or broken, or the bad release would stay.
        self.services_of_revision(stack)
            .filter(|(key, service)| {
                let may_be_victim = || !is_rollback && self.interruption(key, service).is_none();
                self.is_broken(key, service, now)
                    && !self.is_migration(key, service)
                    && !history.is_on_trial(&key.service, may_be_victim())
            })
            .map(|(key, service)| (key.service, service.version_id()))
            .collect()
    }

    fn is_broken(&self, key: &ServiceKey, service: &Service, now: Timestamp) -> bool {
        if service.run != RunState::Started {
            return false;
        }
        let is_new = |task: &Task| {
            let started_at = task.container().and_then(|container| container.started_at);
            started_at.is_some_and(|at| now < at.end_after(WATCH_MS, now))
        };
        let is_failing = match self.service_progress(key, service, now) {
            // Each request restarts a crashed container, which then looks new for a moment.
            RolloutProgress::Ready => {
                self.is_excused(key) && self.tasks_to_start(key, service).any(is_new)
            }
            RolloutProgress::Starting { .. } => {
                self.is_excused(key) || now.ms_since(service.changed_at) > WATCH_MS
            }
            _ => true,
        };
        let is_lost = |task: &Task| !self.is_up(task.node) && !task.has_completed();
        is_failing
            || (self.tasks_to_start(key, service))
                .any(|task| is_lost(task) || task.recovers_at(now).is_some())
    }

    /// Returns the services of a stack that have no ready replica although they have done nothing wrong.
    #[must_use]
    pub fn outages(&self, stack: &StackName) -> Outages {
        let services = self.services_of_revision(stack);
        let outages = services.filter_map(|(key, service)| {
            let outage = self.outage_of(&key, service)?;
            Some((key.service, outage))
        });
        Outages(outages.collect())
    }

    /// Returns whether the failure of a machine has stopped all replicas of a service that the newest revision has changed.
    pub(crate) fn is_release_interrupted(&self, stack: &StackName) -> bool {
        self.judged_services(stack).any(|(key, service)| {
            self.outage_of(&key, service)
                .is_some_and(|outage| outage.affects_all)
                && self.is_changed_by_newest(&key, service)
        })
    }

    fn outage_of(&self, key: &ServiceKey, service: &Service) -> Option<Outage> {
        let name = &key.service;
        let of_dependents = |reason| Outage {
            reason,
            affects_all: false,
        };
        if service.run != RunState::Started {
            return (service.size() > 0).then(|| of_dependents(Outages::stopped(name)));
        }
        let tasks = || self.tasks_of(key).filter(|task| task.is_wanted());
        if tasks().any(|task| task.has_completed() || task.is_ready() && self.is_up(task.node)) {
            return None;
        }
        let is_paused = |task: &Task| {
            let container = task.container();
            container.is_some_and(|container| container.state == ContainerState::Paused)
        };
        match self.interruption(key, service) {
            Some(reason) => Some(Outage {
                reason,
                affects_all: !self.is_excused(key),
            }),
            None => (tasks().any(is_paused)).then(|| of_dependents(format!("`{name}` is paused"))),
        }
    }

    /// Describes the failure of a machine that keeps a replica of a service from running.
    #[must_use]
    pub fn interruption(&self, key: &ServiceKey, service: &Service) -> Option<String> {
        let name = &key.service;
        let tasks = || {
            self.tasks_of(key).filter(|task| {
                task.is_wanted()
                    && !task.has_completed()
                    && *service.run_of(task.slot) == RunState::Started
            })
        };
        let lost_node = tasks()
            .map(|task| task.node)
            .find(|node| !self.is_up(*node));
        if let Some(node) = lost_node.and_then(|node| self.name_of_node(node)) {
            return Some(format!("`{name}` is on node {node}, which is down"));
        }
        let has_completed = || {
            self.tasks_of(key)
                .any(|task| service.is_current(task) && task.has_completed())
        };
        if let Some(node) = self
            .lost_home(key, &service.spec)
            .filter(|_| service.size() > 0 && !has_completed())
        {
            let node = node.name();
            return Some(format!(
                "`{name}` waits for its data on node {node}, which is down"
            ));
        }
        tasks()
            .any(is_recovering)
            .then(|| format!("`{name}` is starting again after its host stopped it"))
    }
}

/// Returns whether a container is on its way back after a reboot.
fn is_recovering(task: &Task) -> bool {
    task.container().is_some_and(|container| {
        let is_starting = match container.state {
            ContainerState::Restarting { .. } => task.problem().is_none(),
            ContainerState::Running => container.health == Health::Starting,
            _ => false,
        };
        is_starting
            && container
                .exit
                .as_ref()
                .is_some_and(|exit| exit.was_caused_by_host())
    })
}

/// The unavailable services of a stack, which can make others fail.
#[derive(Debug)]
pub struct Outages(BTreeMap<String, Outage>);

#[derive(Debug)]
struct Outage {
    reason: String,
    /// Whether it also explains failures of services that do not declare a dependency on it. Many files declare none.
    affects_all: bool,
}

impl Outages {
    /// Describes a service that a user has stopped.
    #[must_use]
    pub fn stopped(name: &str) -> String {
        format!("`{name}` is stopped; run `orc start {name}`")
    }

    /// Returns whether a service is unavailable.
    #[must_use]
    pub fn contains(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    /// Returns another service whose outage may be the reason why a service fails, and a description of that outage.
    #[must_use]
    pub fn cause_for(&self, name: &str, service: &Service) -> Option<(&str, &str)> {
        let dependencies = &service.spec.compose.depends_on;
        let mut others = self.0.iter().filter(|(other, _)| *other != name);
        let cause =
            others.find(|(other, outage)| outage.affects_all || dependencies.contains_key(*other));
        cause.map(|(other, outage)| (other.as_str(), outage.reason.as_str()))
    }
}
