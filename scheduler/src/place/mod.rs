//! Chooses the node of a task: filters remove unsuitable nodes, and the best of the others is chosen. If none is left,
//! the reasons explain why.
//!
//! Placement usually reads only a few nodes. It examines all of them for placement preferences, global services,
//! devices and host paths, and to explain why no node fits.

mod explain;
mod failover;
mod filter;
mod load;
mod needs;
mod pins;
mod rebalance;
mod score;
#[cfg(test)]
mod tests;
mod volume_move;

use cluster::{Demand, NodeId, Service, ServiceKey, State, Task};

use crate::decide::Round;
use crate::wait::WaitReason;

pub(crate) use failover::without_room_elsewhere;
pub(crate) use filter::Selector;
pub(crate) use load::Load;
pub(crate) use needs::Needs;
pub(crate) use pins::{Cause, Pin, blocker, data_pins, group, must_leave, slot_pin};
pub use rebalance::rebalance;
pub(crate) use rebalance::spread_again;
pub use volume_move::plan_volume_move;

/// The placement of one service's tasks. A round has one at a time, because it handles one service after the other.
pub(crate) struct Placement<'a> {
    key: ServiceKey,
    requirements: filter::Requirements,
    ranking: score::Ranking<'a>,
    /// The reason why no node fitted the last task. It holds until a task is placed.
    no_node: Option<WaitReason>,
}

/// Returns the placement of a service, with the load of the nodes.
fn placement<'r, 'a>(
    round: &'r mut Round<'a>,
    key: &ServiceKey,
    service: &Service,
) -> (&'r mut Placement<'a>, &'r mut Load<'a>) {
    let known = round
        .allocations
        .placement
        .take()
        .filter(|known| known.key == *key);
    let placement = known.unwrap_or_else(|| {
        Box::new(Placement {
            key: key.clone(),
            requirements: filter::Requirements::of(round, key, service),
            ranking: score::Ranking::new(round.state, &round.allocations.load, key, service),
            no_node: None,
        })
    });
    (
        round.allocations.placement.insert(placement),
        &mut round.allocations.load,
    )
}

/// The task whose slot a new one takes over.
#[derive(Clone, Copy)]
pub(crate) enum Predecessor<'t> {
    None,
    /// It stops before the new task starts, which may use its resources.
    Stops(&'t Task),
    /// It runs until the new task is ready.
    Stays(&'t Task),
}

impl<'t> Predecessor<'t> {
    /// Returns the task if it counts on its node, and the demand that it frees in time.
    fn counted(self, state: &State) -> Option<(&'t Task, Option<Demand>)> {
        let found = match self {
            Self::None => return None,
            Self::Stops(task) => (task, Some(Demand::of(&task.spec))),
            Self::Stays(task) => (task, None),
        };
        state.is_counted(found.0).then_some(found)
    }
}

/// Chooses a node for a new task in a slot of a service.
pub(crate) fn choose(
    round: &mut Round<'_>,
    key: &ServiceKey,
    service: &Service,
    (slot, predecessor): (u32, Predecessor<'_>),
) -> Result<NodeId, WaitReason> {
    let (known, _) = placement(round, key, service);
    let mut pins = known.requirements.pins().to_vec();
    let own = slot_pin(round, key, service, slot);
    pins.extend(own.clone());
    if let Some(reason) = pins::blocker(round, &pins) {
        return Err(reason);
    }
    let (state, old) = (round.state, predecessor.counted(round.state));
    let (
        Placement {
            requirements,
            ranking,
            no_node,
            ..
        },
        load,
    ) = placement(round, key, service);
    if let Some(need) = &requirements.needs.unanswered {
        let text = format!("asking the nodes for {need}");
        return Err(WaitReason::transient(text));
    }
    let was_staying = old.as_ref().is_some_and(|(task, freed)| {
        (freed.iter()).for_each(|demand| ranking.reserve(load, task.node, demand, -1));
        ranking.set_going(load, task, true)
    });
    let only = service.slots.get(&slot).and_then(|slot| slot.node);
    let only = only.filter(|_| service.spec.is_global());
    let fixed = only.or(pins.first().map(|pin| pin.node));
    let best = match fixed {
        Some(node) => ranking.admits(load, node, requirements).then_some(node),
        None => ranking.best(load, requirements).map(|best| {
            let is_as_good = |node: &NodeId| {
                ranking.spreads_like(*node, best) && ranking.fits(load, *node, requirements)
            };
            let mut holders = standbys(state, predecessor, best);
            holders.find(is_as_good).unwrap_or(best)
        }),
    };
    // The reservations of a confined stack keep only the new replicas of other confined stacks away.
    let outranks_confined = state.has_confined_stacks()
        && (!state.is_confined(&key.stack) || !matches!(predecessor, Predecessor::None));
    let best = best.or_else(|| {
        outranks_confined
            .then(|| ranking.best_despite_confined(load, requirements, &key.stack, fixed))?
    });
    let explain = |nodes: &mut dyn Iterator<Item = &cluster::Node>| {
        let reasons = nodes.filter_map(|node| ranking.check(load, node, requirements).err());
        let reasons = Vec::from_iter(reasons);
        WaitReason {
            // A suspect node is soon ready or down.
            needs_node: !reasons.contains(&filter::Reason::Suspect),
            ..explain::no_node(&reasons, service.size().into())
        }
    };
    let result = best.ok_or_else(|| match only.or(own.as_ref().map(|pin| pin.node)) {
        Some(node) => explain(&mut state.nodes.get(&node).into_iter()),
        None => no_node
            .get_or_insert_with(|| explain(&mut state.nodes.values()))
            .clone(),
    });
    if let Some((task, freed)) = &old {
        (freed.iter()).for_each(|demand| ranking.reserve(load, task.node, demand, 1));
        ranking.set_going(load, task, !was_staying);
    }
    result.map_err(|reason| match own {
        Some(pin) => pins::unfit(round, &pin, reason),
        None => reason,
    })
}

/// Returns the nodes that have the image of a lost task, `first` before the others. They start its successor without a copy.
fn standbys<'a>(
    state: &'a State,
    predecessor: Predecessor<'a>,
    first: NodeId,
) -> impl Iterator<Item = NodeId> {
    let image = match predecessor {
        Predecessor::Stops(task) if !state.is_up(task.node) => task.spec.image_id.as_ref(),
        _ => None,
    };
    image
        .into_iter()
        .flat_map(cluster::PinnedImage::ids)
        .flat_map(move |image| {
            let nodes = [first].into_iter().chain(state.stores.keys().copied());
            nodes.filter(move |node| state.has_image(*node, image))
        })
}

/// Returns the emptiest node that could run a service if it had the service's data.
pub(crate) fn other_node(
    round: &Round<'_>,
    key: &ServiceKey,
    service: &Service,
    is_excluded: impl Fn(NodeId) -> bool,
) -> Option<NodeId> {
    let (state, nothing) = (round.state, cluster::Usage::default());
    let requirements = filter::Requirements::of(round, key, service).without_pins();
    let mut nodes = state.nodes_by_load().iter().map(|(_, node)| *node);
    nodes.find(|id| {
        let usage = state.usage_of(*id).unwrap_or(&nothing);
        let node = state.nodes.get(id).filter(|_| !is_excluded(*id));
        node.is_some_and(|node| filter::check(state, node, usage, 0, &requirements).is_ok())
    })
}

/// Returns the services with a task on a node that no longer meets their constraints. Another node may do so now.
pub(crate) fn misplaced_services(round: &Round<'_>) -> Vec<ServiceKey> {
    let state = round.state;
    let misplaced = state.services().filter(|(key, service)| {
        let has_constraints = service
            .spec
            .constraints()
            .is_ok_and(|list| !list.is_empty());
        let mut nodes = state
            .tasks_of(key)
            .filter_map(|task| state.nodes.get(&task.node));
        let selector = has_constraints.then(|| Selector::of(round, &service.spec));
        selector.is_some_and(|selector| nodes.any(|node| selector.unmet(node).is_some()))
    });
    misplaced.map(|(key, _)| key).collect()
}

/// Returns whether a slot can move to a node. A slot with data, or of a global service, belongs to its node.
pub(crate) fn can_move(
    round: &mut Round<'_>,
    key: &ServiceKey,
    service: &Service,
    (slot, node): (u32, NodeId),
) -> bool {
    if service.spec.is_global() || slot_pin(round, key, service, slot).is_some() {
        return false;
    }
    let (placement, load) = placement(round, key, service);
    placement.ranking.fits(load, node, &placement.requirements)
}

/// Registers a new task on its node, together with its volumes.
pub(crate) fn commit(
    round: &mut Round<'_>,
    key: &ServiceKey,
    service: &Service,
    (node, predecessor): (NodeId, Predecessor<'_>),
) {
    if round.allocations.placed(key).is_none() {
        let volumes = service.spec.volumes.values();
        round.allocations.place(node, key, volumes);
        // The first task can bind the others to its node.
        placement(round, key, service).0.requirements =
            filter::Requirements::of(round, key, service);
    }
    let old = predecessor.counted(round.state);
    let (
        Placement {
            requirements,
            ranking,
            no_node,
            ..
        },
        load,
    ) = placement(round, key, service);
    if let Some((task, freed)) = old {
        ranking.set_going(load, task, true);
        if let Some(demand) = freed.filter(|_| task.node == node) {
            ranking.reserve(load, node, &demand, -1);
        }
    }
    ranking.count(load, node, &requirements.demand, 1);
    load.add_gpus(node, ranking.gpus_per_task);
    *no_node = None;
}
