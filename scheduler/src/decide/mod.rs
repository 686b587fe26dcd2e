//! The entry points of the scheduler.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use cluster::view::{Blocked, Wait};
use cluster::{ChangeKind, NetworkName, ServiceKey, Stack, State, TaskId, Timestamp, Touched};

use crate::allocations::Allocations;
use crate::{allocate, reap, replicas, rollout};

/// The result of one round of decisions.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Decision {
    /// The changes to apply, in this order. Applying them marks what the next round must check.
    pub changes: Vec<ChangeKind>,
    /// When to decide again if nothing is touched before.
    pub wake_at: Option<Timestamp>,
    /// For each reconciled service, what waits and why. See [`cluster::view::Waits::absorb`].
    pub blocked: BTreeMap<ServiceKey, Vec<Blocked>>,
}

/// One round of decisions.
pub(crate) struct Round<'a> {
    pub(crate) state: &'a State,
    pub(crate) now: Timestamp,
    pub(crate) changes: Vec<ChangeKind>,
    /// The allocations, including those of this round.
    pub(crate) allocations: Allocations<'a>,
    /// The subnets that this round adds to full networks.
    pub(crate) grown: BTreeMap<NetworkName, ipnet::Ipv4Net>,
    blocked: BTreeMap<ServiceKey, Vec<Blocked>>,
    /// When a reconciled service needs another round although nothing was touched.
    wake_at: Option<Timestamp>,
}

/// Decides what to do about the touched objects and expired deadlines. Call it with
/// [`State::take_touched`] after each batch of applied changes, until it returns no changes.
#[must_use]
pub fn decide(state: &State, touched: &Touched, now: Timestamp) -> Decision {
    decide_round(state, touched, now, true)
}

/// Decides like [`decide`] before the `wake_at` of any earlier decision has come. Updates and rollouts that were not
/// touched cost nothing, so those earlier times stay valid beside the new one.
#[must_use]
pub fn decide_touched(state: &State, touched: &Touched, now: Timestamp) -> Decision {
    decide_round(state, touched, now, false)
}

/// Decides like [`decide_touched`], but judges no rollout, which would visit all services of its stack.
pub(crate) fn decide_objects(state: &State, touched: &Touched, now: Timestamp) -> Decision {
    let mut round = Round::new(state, now);
    reconcile(&mut round, touched, false);
    round.into_decision()
}

/// Decides like [`decide`], but judges only the rollouts of the touched stacks and of the planned one. A plan of many
/// stacks would otherwise judge all earlier ones again for each.
pub(crate) fn decide_for_plan(
    state: &State,
    touched: &Touched,
    now: Timestamp,
    planned: Option<&cluster::StackName>,
) -> Decision {
    let mut round = Round::new(state, now);
    let mut stacks = reconcile(&mut round, touched, true);
    stacks.extend(planned.cloned());
    rollout::finish(&mut round, |stack| stacks.contains(stack));
    round.into_decision()
}

fn decide_round(state: &State, touched: &Touched, now: Timestamp, is_due: bool) -> Decision {
    let mut round = Round::new(state, now);
    let mut stacks = reconcile(&mut round, touched, is_due);
    stacks.extend(round.blocked.keys().map(|key| key.stack.clone()));
    rollout::finish(&mut round, |stack| is_due || stacks.contains(stack));
    round.into_decision()
}

/// Decides about services, networks and volumes. Returns the stacks that were examined.
fn reconcile(
    round: &mut Round<'_>,
    touched: &Touched,
    is_due: bool,
) -> BTreeSet<cluster::StackName> {
    let state = round.state;
    let mut stacks = touched.stacks.clone();
    let mut services = touched.services.clone();
    if touched.capacity_freed {
        services.extend(state.services_short_of_tasks().cloned());
        stacks.extend(state.services_short_of_tasks().map(|key| key.stack.clone()));
        // Successors of running tasks may have waited for the same ports, addresses or volumes.
        services.extend(state.services_with_former().cloned());
        let leaving = state.vacated_nodes().flat_map(|node| state.tasks_on(node));
        services.extend(leaving.map(|task| task.service.clone()));
    }
    if touched.nodes_changed {
        stacks.extend(
            state
                .stacks
                .iter()
                .filter(|(_, stack)| stack.removing)
                .map(|(name, _)| name.clone()),
        );
        services.extend(state.global_services().cloned());
        services.extend(crate::place::misplaced_services(round));
    }
    if is_due || touched.capacity_freed {
        services.extend(state.services_updating().cloned());
    }
    if is_due {
        let returned = state.returned_nodes().flat_map(|node| state.tasks_on(node));
        let replaced = returned.filter(|task| task.outdated);
        services.extend(replaced.map(|task| task.service.clone()));
    }
    stacks.extend(stacks_with_due_networks(state, touched, &services));
    // The judgment of a rollout needs the reasons why its services wait, even if only others have changed.
    let is_judged =
        |key: &&ServiceKey| stacks.contains(&key.stack) && state.guard_of(&key.stack).is_some();
    services.extend(state.services_short_of_tasks().filter(is_judged).cloned());
    for stack in &stacks {
        allocate::networks(round, stack);
    }
    for service in services {
        replicas::reconcile_service(round, service);
    }
    reap::networks(round, &touched.networks);
    reap::volumes(round, &touched.volumes);
    reap::stacks(round, &stacks);
    if is_due
        || touched.nodes_changed
        || touched.volumes.iter().any(|name| {
            state
                .volumes
                .get(name)
                .is_some_and(|volume| volume.tracking.moving.is_some())
        })
    {
        reap::moves(round);
    }
    stacks
}

/// Returns the stacks that may create a network now: another stack's network of the same name is gone, or the last container
/// has left an outdated one.
fn stacks_with_due_networks(
    state: &State,
    touched: &Touched,
    services: &BTreeSet<ServiceKey>,
) -> Vec<cluster::StackName> {
    let due = |name: &&NetworkName| {
        let network = state.networks.get(*name);
        network.is_none_or(|network| network.removing || !state.is_as_declared(network))
    };
    let joined = services.iter().filter_map(|key| state.service(key));
    let joined = joined.flat_map(|service| service.spec.networks.keys());
    let stopped_in = joined.filter(|name| state.networks.contains_key(*name));
    let names = BTreeSet::from_iter(touched.networks.iter().chain(stopped_in));
    let mut stacks = Vec::new();
    for name in names.into_iter().filter(due) {
        let declares = |stack: &Stack| stack.networks.values().any(|spec| spec.name == *name);
        let declaring = state.stacks.iter().filter(|(_, stack)| declares(stack));
        stacks.extend(declaring.map(|(name, _)| name.clone()));
    }
    stacks
}

/// Decides about all objects. A new leader starts with this. The result is the same as that of
/// [`decide`] after each change, which tests verify.
#[must_use]
pub fn decide_all(state: &State, now: Timestamp) -> Decision {
    decide(state, &Touched::everything(state), now)
}

impl<'a> Round<'a> {
    pub(crate) fn new(state: &'a State, now: Timestamp) -> Self {
        Self {
            state,
            now,
            changes: Vec::new(),
            allocations: Allocations::new(state),
            grown: BTreeMap::new(),
            blocked: BTreeMap::new(),
            wake_at: None,
        }
    }

    fn into_decision(self) -> Decision {
        Decision {
            changes: self.changes,
            wake_at: self.wake_at,
            blocked: self.blocked,
        }
    }

    /// Returns whether the tasks of a node count as lost, because it is down or has left the cluster.
    pub(crate) fn is_lost(&self, node: cluster::NodeId) -> bool {
        !self.state.is_up(node)
    }

    /// Returns whether a task is exclusive, and its lease may not have ended yet.
    pub(crate) fn has_lease(&self, task: &cluster::Task) -> bool {
        let node = self.state.nodes.get(&task.node);
        task.exclusive && node.is_some_and(|node| node.lease != cluster::Lease::Expired)
    }

    /// Returns a node's name for messages; empty if it is unknown.
    pub(crate) fn name_of(&self, node: cluster::NodeId) -> &str {
        self.state.name_of_node(node).unwrap_or_default()
    }

    /// Records that a service was reconciled, which clears its previous waits.
    pub(crate) fn mark_reconciled(&mut self, service: &ServiceKey) {
        self.blocked.entry(service.clone()).or_default();
    }

    /// Requests another round at this time, unless an earlier one is planned.
    pub(crate) fn wake_at(&mut self, at: Option<Timestamp>) {
        self.wake_at = [self.wake_at, at].into_iter().flatten().min();
    }

    /// Returns a wait of a reconciled service that only a new spec can end.
    pub(crate) fn permanent_wait(&self, service: &ServiceKey) -> Option<&str> {
        // A task that cannot leave a drained node keeps running there.
        let is_draining = |blocked: &Blocked| {
            let task = blocked.task.and_then(|id| self.state.tasks.get(&id));
            let node = task.and_then(|task| self.state.nodes.get(&task.node));
            node.is_some_and(|node| node.member.availability == cluster::Availability::Drained)
        };
        let waits = self
            .blocked
            .get(service)?
            .iter()
            .filter(|blocked| !is_draining(blocked));
        waits
            .map(|blocked| &blocked.wait)
            .find(|wait| wait.permanent)
            .map(|wait| wait.reason.as_str())
    }

    /// Returns whether a reconciled service waits until a node returns, joins or gets room.
    pub(crate) fn needs_node(&self, service: &ServiceKey) -> bool {
        let mut waits = self.blocked.get(service).into_iter().flatten();
        waits.any(|blocked| blocked.wait.needs_node && !blocked.wait.permanent)
    }

    /// Records why a slot or its task waits.
    pub(crate) fn add_wait(
        &mut self,
        service: &ServiceKey,
        slot: u32,
        task: Option<TaskId>,
        wait: Wait,
    ) {
        let blocked = Blocked {
            service: service.clone(),
            slot,
            task,
            wait,
        };
        self.blocked
            .entry(service.clone())
            .or_default()
            .push(blocked);
    }
}
