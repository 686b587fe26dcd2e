//! Finds the services that are unavailable, and the faults of other services that this explains.

use std::collections::BTreeMap;

use super::facts::Excuse;
use super::{Cause, Condition, Replica, Replicas, Workload};
use crate::limits::{BRIEF_OUTAGE_MS, CRASH_LOOP_GAP_MS, RECONNECT_MS, WARM_UP_MS};
use crate::{Gate, Health, TaskId, Timestamp};

/// Why a service is unavailable, from the weakest excuse for other services to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum OutageKind {
    /// It has no container that may start.
    Waiting,
    /// orc is starting, restarting or replacing it.
    Starting,
    /// It is failing, or has failed recently.
    Failing,
    /// A user has stopped it.
    Stopped,
    /// A user has paused it.
    Paused,
    /// Its node is down, or has stopped it.
    Host,
}

/// The outage of a service.
#[derive(Clone, Copy, Debug)]
pub struct Outage {
    pub kind: OutageKind,
    /// Whether it is expected to end without help.
    pub is_brief: bool,
    /// Set if the service is back, but its clients need until then to notice.
    pub ends_at: Option<Timestamp>,
    since: Timestamp,
    is_database: bool,
    /// Whether orc has stopped an old container for the new one.
    is_replacement: bool,
}

/// The unavailable services of a stack, by name.
#[derive(Debug)]
pub struct Outages(pub(crate) BTreeMap<String, Outage>);

impl Outage {
    /// Returns whether no release can have caused the outage.
    #[must_use]
    pub fn is_outside(&self) -> bool {
        self.kind >= OutageKind::Stopped
    }

    fn of(replicas: &Replicas<'_>, now: Timestamp) -> Option<Self> {
        let mut outages = Vec::new();
        for replica in &replicas.all {
            outages.push(replica.outage(now)?);
        }
        let returning = outages.iter().filter(|outage| outage.ends_at.is_some());
        let outage = returning
            .min_by_key(|outage| outage.ends_at)
            .or_else(|| outages.iter().max_by_key(|outage| outage.kind));
        let without_tasks = Self {
            kind: if replicas.wanted == 0 {
                OutageKind::Stopped
            } else {
                OutageKind::Waiting
            },
            is_brief: false,
            ends_at: None,
            since: now,
            is_database: false,
            is_replacement: false,
        };
        Some(Self {
            is_database: replicas
                .all
                .iter()
                .any(|replica| serves_database(replica.task)),
            ..*outage.unwrap_or(&without_tasks)
        })
    }

    fn began_after_start_of(&self, replica: &Replica<'_>) -> bool {
        replica.task.ready_at.is_some_and(|at| at < self.since)
    }

    /// Many files declare no dependencies. So what orc or a host does to a service may also explain other faults.
    fn affects_undeclared(&self, replica: &Replica<'_>) -> bool {
        // Without `depends_on`, only a restart policy lets a new container wait for another service.
        let waits_by_restarting = self.is_replacement && !replica.task.has_finished();
        self.kind == OutageKind::Host
            || self.kind == OutageKind::Starting
                && (self.is_database || waits_by_restarting || self.began_after_start_of(replica))
    }
}

/// Any server whose clients fail while it starts counts here, also one that its agent does not recognize.
fn serves_database(task: &crate::Task) -> bool {
    let mut mounts = task.spec.compose.volumes.iter();
    task.database().is_some()
        || mounts.any(|mount| !mount.read_only && task.spec.is_database_path(&mount.target))
}

impl Replica<'_> {
    /// Returns `None` if the replica is available.
    fn outage(&self, now: Timestamp) -> Option<Outage> {
        let task = self.task;
        let present = self.present();
        let last = self.downtimes().last();
        let mut ends_at = None;
        let is_in_doubt = self.is_node_silent && task.is_alive();
        let has_recycled = present == Condition::Starting
            && last.is_some_and(|last| last.cause == Cause::Completed);
        if matches!(present, Condition::Ready | Condition::Faltering) && !is_in_doubt {
            // Without a health check, a database counts as ready before it accepts connections.
            let ms = if task.container()?.health == Health::None {
                WARM_UP_MS
            } else {
                RECONNECT_MS
            };
            let end = self
                .facts()
                .recovered_at
                .or(task.ready_at)?
                .end_after(ms, now);
            ends_at = Some((now < end).then_some(end)?);
        } else if (present.works() || has_recycled) && !is_in_doubt {
            return None;
        }
        // Otherwise two broken services would excuse each other whenever one of them restarts.
        let has_failed = self.facts().downtimes.iter().any(|downtime| {
            downtime.cause.is_fault() && now.ms_since(downtime.since) < CRASH_LOOP_GAP_MS
        });
        let is_by_host = last.is_some_and(|last| last.cause == Cause::Host);
        let since = match last {
            Some(last) => last.since,
            None if task.generation > 1 => now,
            None => task.created_at,
        };
        let started_at = task
            .container()
            .filter(|container| last.is_none() && container.generation == task.generation)
            .and_then(|container| container.started_at);
        let (kind, is_brief) = match present {
            Condition::Unknown => (OutageKind::Host, false),
            _ if is_in_doubt => (OutageKind::Host, true),
            Condition::Paused => (OutageKind::Paused, false),
            Condition::Interrupted if now.ms_since(since) < WARM_UP_MS => {
                ends_at = Some(since.plus_ms(WARM_UP_MS));
                (OutageKind::Host, false)
            }
            Condition::Unhealthy if self.may_start_slowly() => (OutageKind::Starting, true),
            _ if present.is_failing() => (
                OutageKind::Failing,
                self.excuse() == Some(Excuse::Brief) && !task.has_finished(),
            ),
            _ if is_by_host => (OutageKind::Host, true),
            _ if has_failed => (
                OutageKind::Failing,
                !self.is_in_crash_loop() || self.faults().next().is_none(),
            ),
            _ if task.is_fully_stopped() => (OutageKind::Waiting, false),
            _ if task.gate == Gate::Held && task.replaces.is_none() && task.generation == 1 => {
                (OutageKind::Waiting, false)
            }
            _ if now.ms_since(since.min(started_at.unwrap_or(now))) > BRIEF_OUTAGE_MS => {
                (OutageKind::Waiting, false)
            }
            _ => (OutageKind::Starting, true),
        };
        Some(Outage {
            kind,
            is_brief,
            ends_at,
            since,
            is_database: false,
            is_replacement: task.replaces.is_some(),
        })
    }
}

impl Outages {
    pub(crate) fn of<'a>(
        services: impl Iterator<Item = (String, Replicas<'a>)>,
        now: Timestamp,
    ) -> Self {
        let outages =
            services.filter_map(|(name, replicas)| Some((name, Outage::of(&replicas, now)?)));
        Self(outages.collect())
    }

    /// Notes that a service that waits for a lasting outage does not return without help either.
    pub(crate) fn mark_stuck<'a>(&mut self, replicas: impl Iterator<Item = Replica<'a>>) {
        let held = Vec::from_iter(replicas.filter(|replica| replica.task.gate == Gate::Held));
        let is_stuck = |outages: &Self, replica: &Replica<'_>| {
            let mut needed = replica
                .spec
                .compose
                .depends_on
                .keys()
                .filter_map(|name| outages.get(name));
            let outage = outages.get(&replica.task.service.service);
            outage.is_some_and(|outage| outage.kind == OutageKind::Starting)
                && needed.any(|outage| !outage.is_brief)
        };
        while let Some(replica) = held.iter().find(|replica| is_stuck(self, replica)) {
            if let Some(outage) = self.0.get_mut(&replica.task.service.service) {
                (outage.kind, outage.is_brief) = (OutageKind::Waiting, false);
            }
        }
    }

    /// Returns whether any outage is one that no release can have caused.
    #[must_use]
    pub fn has_outside(&self) -> bool {
        self.0.values().any(Outage::is_outside)
    }

    /// Returns the outage of a service.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&Outage> {
        self.0.get(name)
    }

    /// Returns the service whose outage best explains why a replica fails or waits.
    #[must_use]
    pub fn cause_for(&self, replica: &Replica<'_>) -> Option<(&str, &Outage)> {
        let causes = self.0.iter().filter(|(name, outage)| {
            replica.spec.compose.depends_on.contains_key(*name)
                || **name != replica.task.service.service && outage.affects_undeclared(replica)
        });
        let cause = causes.max_by_key(|(_, outage)| (outage.ends_at.is_none(), outage.kind));
        cause.map(|(name, outage)| (name.as_str(), outage))
    }

    /// Returns the replicas whose faults since a time these outages explain.
    pub(crate) fn excuses<'a>(
        &self,
        replicas: impl Iterator<Item = Replica<'a>>,
        from: Timestamp,
    ) -> Vec<(TaskId, Excuse)> {
        let excuse = |replica: Replica<'_>| {
            replica.faults().find(|fault| fault.needs_excuse(from))?;
            let (_, outage) = self.cause_for(&replica)?;
            // An excused container is started again, which a migration may not survive.
            let may_be_migration = || match replica.workload() {
                Some(workload) => workload == Workload::Once,
                None => !outage.began_after_start_of(&replica),
            };
            if replica.task.has_finished() && !outage.is_outside() && may_be_migration() {
                return None;
            }
            let excuse = if outage.is_brief {
                Excuse::Brief
            } else {
                Excuse::Lasting
            };
            Some((replica.task.id, excuse))
        };
        replicas.filter_map(excuse).collect()
    }
}
