//! Assigns the slots of services that run once on each node (`deploy.mode: global`). A node keeps its slot number, and
//! with it the addresses of its task, until it leaves the cluster.

use std::collections::{BTreeMap, BTreeSet};

use cluster::{Availability, ChangeKind, Node, NodeId, NodeState, Service, ServiceKey};

use crate::decide::Round;
use crate::place::{Needs, Selector};

/// Returns the change that gives each suitable node a slot, or `None` if nothing changes. If no node is suitable, one
/// slot stays, which then explains why.
pub(super) fn assign_slots(
    round: &Round<'_>,
    key: &ServiceKey,
    service: &Service,
) -> Option<ChangeKind> {
    if !service.spec.is_global() || service.removing {
        return None;
    }
    let state = round.state;
    let assigned = service.slots.iter();
    let assigned = assigned.filter_map(|(slot, value)| Some((*slot, value.node?)));
    let old: BTreeMap<u32, NodeId> = assigned.collect();
    let mut nodes = old.clone();
    nodes.retain(|_, node| state.nodes.contains_key(node));
    let (mut occupied, mut completed) = (BTreeSet::new(), BTreeSet::new());
    for task in state.tasks_of(key).filter(|task| task.is_wanted()) {
        occupied.insert(task.node);
        completed.extend(round.state.has_completed(task).then_some(task.node));
        // The service may have had another mode before.
        if !nodes.contains_key(&task.slot) && !nodes.values().any(|node| *node == task.node) {
            nodes.insert(task.slot, task.node);
        }
    }
    // After `down`, each node gets the slot whose anonymous volumes it has.
    let mut taken: BTreeSet<NodeId> = nodes.values().copied().collect();
    for (owner, _) in state.anonymous_volumes(key, None) {
        if !nodes.contains_key(&owner.slot) {
            let home = state
                .slot_home(key, service, owner.slot)
                .and_then(|volume| volume.node);
            nodes.extend(
                home.filter(|node| state.nodes.contains_key(node) && taken.insert(*node))
                    .map(|node| (owner.slot, node)),
            );
        }
    }
    let selector = Selector::of(round, &service.spec);
    let mut needs = Needs::default();
    needs.add(state, key, service);
    let is_suitable = |node: &Node| {
        let availability = state.availability_for(key, node);
        // A node that is down or cordoned keeps its task, but gets no new one.
        let takes_new = node.state == NodeState::Ready
            && availability == Availability::Active
            && !state.is_full(node.id)
            && needs.check(node).is_ok();
        let is_drained = availability == Availability::Drained;
        let keeps = occupied.contains(&node.id) && (!is_drained || completed.contains(&node.id));
        (takes_new || keeps) && selector.check(node).is_ok()
    };
    let suitable: BTreeSet<NodeId> = state
        .nodes
        .values()
        .filter(|node| is_suitable(node))
        .map(|node| node.id)
        .collect();
    let free = (1..).filter(|slot| !nodes.contains_key(slot));
    let new: Vec<_> = free.zip(suitable.difference(&taken).copied()).collect();
    nodes.extend(new);
    let last = nodes.keys().copied().max().unwrap_or(1);
    let is_used = |slot: &u32| nodes.get(slot).is_some_and(|node| suitable.contains(node));
    let first_unused = if suitable.is_empty() { 2 } else { 1 };
    let skipped: BTreeSet<u32> = (first_unused..=last)
        .filter(|slot| !is_used(slot))
        .collect();
    if nodes == old && skipped == service.skipped && last == service.replicas {
        return None;
    }
    Some(ChangeKind::AssignSlots {
        service: key.clone(),
        version: service.version,
        nodes,
        skipped,
    })
}
