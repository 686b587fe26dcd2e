//! Finds the waits and failures that a rollout is not to blame for.

use std::collections::BTreeSet;

use cluster::health::{Condition, OutageKind, Outages};
use cluster::{
    Availability, Gate, Node, NodeState, Pause, PauseCause, RolloutProgress, RunState, Service,
    ServiceKey, StackName, Timestamp,
};

use crate::decide::Round;
use crate::{gate, replicas};

/// The services of a revision that are failing through no fault of their own.
#[derive(Default)]
pub(super) struct Victims {
    /// Those that still wait for another service.
    pub(super) waiting: BTreeSet<String>,
    /// Those that can start again now.
    pub(super) retries: BTreeSet<String>,
    /// Set if a wait may last until a user helps.
    pub(super) pause: Option<Pause>,
}

impl Victims {
    /// Finds the services that went down before `until`.
    pub(super) fn of<'a>(round: &mut Round<'a>, stack: &'a StackName, until: Timestamp) -> Self {
        let state = round.state;
        let mut victims = Self::default();
        let mut outages = None;
        for replica in state.victims(stack, until) {
            let task = replica.task;
            let name = task.service.service.clone();
            let outages = outages.get_or_insert_with(|| state.outages(stack, round.now));
            // After a reboot, all services would wait for each other.
            let cause = outages.cause_for(&replica).filter(|(needed, _)| {
                replica.present() != Condition::Interrupted
                    || task.spec.compose.depends_on.contains_key(*needed)
            });
            if let Some((needed, outage)) = cause {
                round.wake_at(outage.ends_at);
                let pause = || pause_for(round, &task.service, needed, outage.kind);
                victims.pause = victims.pause.or_else(pause);
                victims.waiting.insert(name);
            } else if state.can_retry(task, round.now) {
                victims.retries.insert(name);
            }
        }
        victims
    }
}

/// The unfinished services of a rollout, divided by who is responsible for them.
#[derive(Default)]
pub(super) struct Blame<'a> {
    /// The services whose failure would be the fault of the revision.
    pub(super) own: Vec<(ServiceKey, &'a Service)>,
    /// See [`Victims::retries`].
    pub(super) retries: BTreeSet<String>,
    /// Why the deadline does not apply now.
    pub(super) pause: Option<Pause>,
}

impl<'a> Blame<'a> {
    pub(super) fn of(round: &mut Round<'a>, stack: &'a StackName) -> Self {
        let state = round.state;

        let outages = state.outages(stack, round.now);
        let Victims {
            waiting,
            retries,
            pause,
        } = Victims::of(round, stack, Timestamp(u64::MAX));
        let mut excuse = lasting_pause(round, stack, &outages).or(pause);
        let has_outside = outages.has_outside();
        let mut delay = None;
        let mut own = Vec::new();
        for (key, service) in state.judged_services(stack) {
            let progress =
                state.worst_progress(stack, [(key.clone(), service)].into_iter(), round.now);
            if service.run != RunState::Started {
                let is_awaited = matches!(progress, RolloutProgress::Starting { .. });
                delay = delay.or_else(|| is_awaited.then(|| stopped(&key.service)));
            } else if progress != RolloutProgress::Ready {
                if let Some(pause) = failed_backup(round, &key) {
                    excuse = excuse.or(Some(pause));
                    continue;
                }
                if let Some((needed, kind)) = awaited_outage(round, &outages, &key, service)
                    .or_else(|| has_outside.then(|| outside_outage(round, &outages, &key))?)
                {
                    excuse = excuse.or_else(|| pause_for(round, &key, &needed, kind));
                    continue;
                }
                if let Some(reason) = drain(round, &key) {
                    delay = Some(reason);
                    continue;
                }
                if waiting.contains(&key.service) {
                    continue;
                }
                delay = delay
                    .or_else(|| state.interruption(&key, service))
                    .or_else(|| missing_node(round, &key));
            }
            own.push((key, service));
        }
        // Excuses come first, because failed containers are retried when the reason for a pause changes.
        let delay = delay.map(|reason| outside(round, &reason));
        let pause = excuse.or(delay).or_else(|| migration(round, stack));
        Self {
            own,
            retries,
            pause,
        }
    }
}

/// Returns the present pause until its cause is gone, although the victims may run for a moment between their crashes.
fn lasting_pause(round: &mut Round<'_>, stack: &StackName, outages: &Outages) -> Option<Pause> {
    let pause = round.state.guard_of(stack)?.pause.as_ref()?;
    let needed = pause.needed_service.as_ref()?;
    let outage = outages.get(needed)?;
    round.wake_at(outage.ends_at);
    let was_failing = round.state.is_excused(&ServiceKey::new(stack, needed));
    (outage.is_brief || outage.is_outside() || was_failing).then(|| pause.clone())
}

/// Returns the pause for a service whose new version has not started, because the backup before the update has failed.
fn failed_backup(round: &Round<'_>, key: &ServiceKey) -> Option<Pause> {
    let (job, has_failed) = round.state.awaited_backup(key)?;
    let reason = format!(
        "the backup of `{}` has failed; {}",
        job.service.service,
        job.waiting_update_advice()
    );
    has_failed.then(|| outside(round, &reason))
}

/// Returns the outage that keeps a service from starting.
fn awaited_outage(
    round: &Round<'_>,
    outages: &Outages,
    key: &ServiceKey,
    service: &Service,
) -> Option<(String, OutageKind)> {
    let state = round.state;
    let is_held = state
        .tasks_of(key)
        .any(|task| task.gate == Gate::Held || !service.is_current(task));
    let blocker = is_held
        .then(|| gate::check(state, key, service, gate::Start::First))
        .flatten();
    if let Some(needed) = blocker.as_ref().and_then(gate::Blocker::dependency) {
        let ongoing = outages
            .get(needed)
            .filter(|outage| outage.ends_at.is_none() || !outage.is_brief);
        if ongoing.is_some() || state.is_excused(&ServiceKey::new(&key.stack, needed)) {
            return Some((
                needed.to_owned(),
                ongoing.map_or(OutageKind::Failing, |outage| outage.kind),
            ));
        }
    }
    None
}

/// Returns the outage outside the revision that may keep a service from becoming healthy.
fn outside_outage(
    round: &Round<'_>,
    outages: &Outages,
    key: &ServiceKey,
) -> Option<(String, OutageKind)> {
    let state = round.state;
    let (needed, outage) = outages.cause_for(&state.replica(state.tasks_of(key).next()?))?;
    (outage.is_outside() && outage.ends_at.is_none()).then(|| (needed.to_owned(), outage.kind))
}

/// Returns the pause for the outage of a needed service, unless the revision is responsible for that service.
fn pause_for(
    round: &Round<'_>,
    victim: &ServiceKey,
    needed: &str,
    kind: OutageKind,
) -> Option<Pause> {
    let state = round.state;
    let key = ServiceKey::new(&victim.stack, needed);
    let reason = match kind {
        OutageKind::Stopped => stopped(needed),
        OutageKind::Paused => format!("`{needed}` is paused"),
        _ => state.interruption(&key, state.service(&key)?).or_else(|| {
            let name = &victim.service;
            (state.is_excused(&key))
                .then(|| format!("`{name}` needs `{needed}`, which was already failing"))
        })?,
    };
    Some(Pause {
        needed_service: Some(needed.to_owned()),
        ..outside(round, &reason)
    })
}

fn stopped(name: &str) -> String {
    format!("`{name}` is stopped; run `orc start {name}`")
}

/// Describes a replica that `orc node drain --all` keeps stopped.
fn drain(round: &Round<'_>, key: &ServiceKey) -> Option<String> {
    let mut tasks = round.state.tasks_of(key);
    let task = tasks.find(|task| replicas::is_stopped_by_drain(round, task))?;
    Some(format!(
        "`{}` is stopped until `orc node activate {}`",
        key.service,
        round.name_of(task.node)
    ))
}

fn outside(round: &Round<'_>, reason: &str) -> Pause {
    Pause {
        cause: PauseCause::Outside,
        reason: format!("paused because {reason}"),
        needed_service: None,
        since: round.now,
    }
}

fn migration(round: &Round<'_>, stack: &StackName) -> Option<Pause> {
    let mut migrations = round.state.migrations(stack);
    let task = migrations.find(|migration| migration.is_working())?.task;
    let name = &task.service.service;
    if round.is_lost(task.node) {
        let node = round.name_of(task.node);
        let reason = format!("`{name}` may still be running on node {node}, which is down");
        return Some(outside(round, &reason));
    }
    Some(Pause {
        cause: PauseCause::Migration,
        reason: format!("waiting for the migration of `{name}`"),
        needed_service: None,
        since: round.now,
    })
}

/// Describes a replica that has no node, if a node is down or takes no tasks. Otherwise, the revision asks for too much.
fn missing_node(round: &Round<'_>, key: &ServiceKey) -> Option<String> {
    let state = round.state;
    let obstacle = |node: &Node| {
        let name = node.name();
        let closed = |how| format!("{name} is {how}; run `orc node activate {name}`");
        match (node.state, node.member.availability) {
            (NodeState::Down { .. }, _) => Some(format!("{name} is down")),
            (_, Availability::Cordoned) => Some(closed("cordoned")),
            (_, Availability::Drained) => Some(closed("drained")),
            (_, Availability::Active) => None,
        }
    };
    let own = state
        .tasks_of(key)
        .filter_map(|task| state.nodes.get(&task.node));
    let obstacle = own.chain(state.nodes.values()).find_map(obstacle)?;
    // The round has the waits of a service only if that was touched.
    let mut scratch = Round::new(state, round.now);
    replicas::reconcile_service(&mut scratch, key.clone());
    scratch
        .needs_node(key)
        .then(|| format!("no node can run `{}` while node {obstacle}", key.service))
}
