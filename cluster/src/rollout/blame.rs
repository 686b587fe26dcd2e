//! Tells the faults that a revision has caused from those that it has only met.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::health::{Condition, OutageKind, Outages, Replica};
use crate::limits::WATCH_MS;
use crate::{RolloutProgress, RunState, Service, ServiceKey, StackName, State, Task, Timestamp};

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
        let Some(history) = self.histories.get(stack) else {
            return BTreeMap::new();
        };
        // A second deployment must not acquit a service that the first one has changed or broken, or the bad release would stay.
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
        let is_lost = |task: &Task| !self.is_up(task.node) && !self.has_completed(task);
        let has_failed_recently =
            |task: &Task| self.replica(task).fault_free_at(WATCH_MS, now).is_some();
        is_failing
            || (self.tasks_to_start(key, service))
                .any(|task| is_lost(task) || has_failed_recently(task))
    }

    /// Returns the unavailable services of a stack.
    #[must_use]
    pub fn outages(&self, stack: &StackName, now: Timestamp) -> Outages {
        let services = self
            .services_of_revision(stack)
            .filter(|(_, service)| service.size() > 0);
        let replicas =
            services.map(|(key, service)| (key.service.clone(), self.replicas(&key, service)));
        let replicas = Vec::from_iter(replicas);
        let all = Vec::from_iter(
            replicas
                .iter()
                .flat_map(|(_, replicas)| replicas.all.iter().copied()),
        );
        let mut outages = Outages::of(replicas.into_iter(), now);
        if !self.is_replaying() {
            outages.mark_stuck(all.into_iter());
        }
        outages.0.retain(|name, outage| {
            let key = ServiceKey::new(stack, name);
            let data_wait = || self.data_wait(&key, self.service(&key)?);
            if outage.kind == OutageKind::Waiting && data_wait().is_some() {
                outage.kind = OutageKind::Host;
            }
            match outage.kind {
                _ if !self.is_excused(&key) => {}
                // Otherwise one broken health check would turn off all rollbacks.
                OutageKind::Failing | OutageKind::Waiting => return false,
                // The services that declare no dependency on it were already doing without it.
                OutageKind::Host | OutageKind::Starting => outage.kind = OutageKind::Failing,
                OutageKind::Stopped | OutageKind::Paused => {}
            }
            true
        });
        outages
    }

    /// Returns the replicas of the newest revision that went down before a time through no fault of their own, if the
    /// engine supervises that revision.
    pub fn victims<'a>(
        &'a self,
        stack: &'a StackName,
        until: Timestamp,
    ) -> impl Iterator<Item = Replica<'a>> {
        let history = self.histories.get(stack);
        let is_supervised = history.is_some_and(|history| history.policy().is_some());
        let tasks = self.judged_tasks(stack).take_while(move |_| is_supervised);
        tasks
            .map(|task| self.evidence(task))
            .filter(move |replica| {
                let mut disturbances = replica
                    .downtimes()
                    .iter()
                    .filter(|downtime| downtime.is_disturbance());
                replica.is_victim() && disturbances.next().is_none_or(|first| first.since <= until)
            })
    }

    /// Returns a task's replica as evidence about the newest revision.
    #[must_use]
    pub fn evidence<'a>(&'a self, task: &'a Task) -> Replica<'a> {
        let history = self.histories.get(&task.service.stack);
        let from = history.and_then(|history| Some(history.newest()?.at));
        self.replica(task).as_evidence(from.unwrap_or_default())
    }

    /// Returns whether [`crate::Supervision::Retry`] would start a task sooner than its restart policy does.
    #[must_use]
    pub fn can_retry(&self, task: &Task, now: Timestamp) -> bool {
        use Condition::{CrashLoop, Delayed, Exited, Interrupted};
        matches!(
            self.replica(task).condition(now),
            Exited | Interrupted | CrashLoop | Delayed
        ) && !self.is_migrating(&task.service)
    }

    /// Returns whether the failure of a machine has stopped all replicas of a service that the newest revision has changed.
    pub(crate) fn is_release_interrupted(&self, stack: &StackName) -> bool {
        let is_available = |task: &Task| {
            task.is_wanted()
                && (self.has_completed(task) || task.is_ready() && self.is_up(task.node))
        };
        self.judged_services(stack).any(|(key, service)| {
            service.run == RunState::Started
                && !self.tasks_of(&key).any(is_available)
                && self.interruption(&key, service).is_some()
                && self.is_changed_by_newest(&key, service)
        })
    }

    /// Describes the wait of a service whose data is on a node that is down or has left the cluster.
    pub(crate) fn data_wait(&self, key: &ServiceKey, service: &Service) -> Option<String> {
        let (name, spec) = (&key.service, &service.spec);
        if let Some(node) = self.lost_home(key, spec) {
            let node = node.name();
            return Some(format!(
                "`{name}` waits for its data on node {node}, which is down"
            ));
        }
        if spec.is_global() {
            return None;
        }
        let named = spec.volumes.values();
        let named = named.filter_map(|name| self.volumes.get(name));
        let anonymous = self.slot_volumes(key, service, crate::FIRST_SLOT);
        let anonymous = anonymous.into_iter().map(|(_, volume)| volume);
        let awaited =
            anonymous.filter(|volume| spec.backup().is_some() || self.slot_waits_for(volume));
        let volumes = named.chain(awaited);
        let of_volumes =
            volumes.filter_map(|volume| volume.node.filter(|_| volume.spec.has_one_home()));
        let of_homes = self.homes_of(key, spec).into_iter().map(|home| home.node);
        (of_volumes.chain(of_homes))
            .any(|node| !self.nodes.contains_key(&node))
            .then(|| format!("`{name}` waits for its data, whose node has left the cluster"))
    }

    /// Describes the failure of a machine that keeps a replica of a service from running.
    #[must_use]
    pub fn interruption(&self, key: &ServiceKey, service: &Service) -> Option<String> {
        let name = &key.service;
        let tasks = || {
            self.tasks_of(key).filter(|task| {
                task.is_wanted()
                    && !self.has_completed(task)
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
                .any(|task| service.is_current(task) && self.has_completed(task))
        };
        let data_wait = self.data_wait(key, service);
        if data_wait.is_some() && service.size() > 0 && !has_completed() {
            return data_wait;
        }
        let is_recovering = |task: &Task| self.replica(task).is_returning_from_host_failure();
        tasks()
            .any(is_recovering)
            .then(|| format!("`{name}` is starting again after its host stopped it"))
    }
}
