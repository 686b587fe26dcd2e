//! Finds the waits and failures that a rollout is not to blame for.

use cluster::{
    Gate, NodeState, Outages, Pause, PauseCause, RolloutProgress, RunState, Service, ServiceKey,
    StackName,
};

use crate::decide::Round;
use crate::limits::WARM_UP_MS;
use crate::{gate, replicas};

/// The unfinished services of a rollout, divided by who is responsible for them.
pub(super) struct Blame<'a> {
    /// The services whose failure would be the fault of the revision.
    pub(super) own: Vec<(ServiceKey, &'a Service)>,
    /// Why the deadline does not apply now.
    pub(super) pause: Option<Pause>,
}

impl<'a> Blame<'a> {
    pub(super) fn of(round: &mut Round<'a>, stack: &'a StackName) -> Self {
        let state = round.state;
        if !state.supervises() {
            let own = state.judged_services(stack).collect();
            return Self { own, pause: None };
        }
        let outages = state.outages(stack);
        let pause = state.guard_of(stack).and_then(|guard| guard.pause.as_ref());
        if let Some(needed) = pause.and_then(|pause| pause.needed_service.as_ref())
            && !outages.contains(needed)
            && is_warming_up(round, &ServiceKey::new(stack, needed))
        {
            return Self {
                own: Vec::new(),
                pause: pause.cloned(),
            };
        }
        let mut own = Vec::new();
        let mut excuse = None;
        let mut delay = None;
        for (key, service) in state.judged_services(stack) {
            let progress =
                state.worst_progress(stack, [(key.clone(), service)].into_iter(), round.now);
            if service.run != RunState::Started {
                let is_awaited = matches!(progress, RolloutProgress::Starting { .. });
                delay = delay.or_else(|| is_awaited.then(|| Outages::stopped(&key.service)));
            } else if progress != RolloutProgress::Ready {
                let outage = outages.cause_for(&key.service, service);
                let cause = outage.map(|outage| without(round, outage));
                let broken = || Some(outside(round, &broken_dependency(round, &key, service)?));
                if let Some(cause) = cause.or_else(broken) {
                    excuse.get_or_insert(cause);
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
        Self { own, pause }
    }
}

/// Returns whether a service has returned from an outage too recently for others to use it. Without a health check, a database
/// counts as ready before it accepts connections.
fn is_warming_up(round: &mut Round<'_>, key: &ServiceKey) -> bool {
    let (state, now) = (round.state, round.now);
    let Some(service) = state
        .service(key)
        .filter(|service| !state.is_migration(key, service))
    else {
        return false;
    };
    let starts = state
        .tasks_of(key)
        .filter_map(|task| task.container()?.started_at);
    let warm_at = starts
        .max()
        .map(|at| at.end_after(WARM_UP_MS, now))
        .filter(|at| now < *at);
    round.wake_at(warm_at);
    match state.service_progress(key, service, now) {
        RolloutProgress::Ready => warm_at.is_some(),
        RolloutProgress::Starting { .. } => true,
        _ => false,
    }
}

/// Returns the pause for the outage of a service.
pub(super) fn without(round: &Round<'_>, (service, reason): (&str, &str)) -> Pause {
    Pause {
        needed_service: Some(service.to_owned()),
        ..outside(round, reason)
    }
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

/// Describes the dependency that keeps new containers from starting, if it was failing before the revision.
fn broken_dependency(round: &Round<'_>, key: &ServiceKey, service: &Service) -> Option<String> {
    let state = round.state;
    let mut tasks = state.tasks_of(key);
    if !tasks.any(|task| service.is_current(task) && task.gate == Gate::Held) {
        return None;
    }
    let blocker = gate::check(state, key, service, gate::Start::First)?;
    let dependency = ServiceKey::new(&key.stack, blocker.dependency()?);
    state.is_excused(&dependency).then(|| {
        format!(
            "`{}` needs `{}`, which was already failing",
            key.service, dependency.service
        )
    })
}

/// Describes a replica that has no node, if a node is down. With all nodes up, the revision asks for too much.
fn missing_node(round: &Round<'_>, key: &ServiceKey) -> Option<String> {
    let mut nodes = round.state.nodes.values();
    let lost = nodes.find(|node| matches!(node.state, NodeState::Down { .. }))?;
    // The round has the waits of a service only if that was touched.
    let mut scratch = Round::new(round.state, round.now);
    replicas::reconcile_service(&mut scratch, key.clone());
    scratch.needs_node(key).then(|| {
        format!(
            "no node can run `{}` while node {} is down",
            key.service,
            lost.name()
        )
    })
}
