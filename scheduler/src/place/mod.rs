//! Chooses the node of a task: filters remove unsuitable nodes, and the best of the others is chosen. If none is left,
//! the reasons explain why.

mod explain;
mod filter;
mod needs;
mod pins;
mod rebalance;
mod score;
#[cfg(test)]
mod tests;
mod usage;

use cluster::{NodeId, Service, ServiceKey, TaskId};

use crate::decide::Round;
use crate::wait::WaitReason;

pub(crate) use filter::Selector;
pub(crate) use needs::Needs;
pub(crate) use pins::{Pin, blocker, data_pins, must_leave};
pub(crate) use rebalance::fits;
pub use rebalance::rebalance;
pub(crate) use usage::{Demand, Usage};

/// Chooses a node for a new task in a slot of a service. `replaces` is the task that stops before the new one starts.
pub(crate) fn choose(
    round: &mut Round<'_>,
    key: &ServiceKey,
    service: &Service,
    (slot, replaces): (u32, Option<TaskId>),
) -> Result<NodeId, WaitReason> {
    let requirements = filter::Requirements::of(round, key, service);
    if let Some(reason) = pins::blocker(round, requirements.pins()) {
        return Err(reason);
    }
    if let Some(need) = &requirements.needs.unanswered {
        return Err(WaitReason::transient(format!(
            "asking the nodes for {need}"
        )));
    }
    let state = round.state;
    let old = replaces.and_then(|id| state.tasks.get(&id));
    if let Some(old) = old {
        round.allocations.usage(old.node).remove(old);
    }
    let ranking = score::Ranking::new(round, key, service);
    let only = service.slots.get(&slot).and_then(|slot| slot.node);
    let only = only.filter(|_| service.spec.is_global());
    let mut best = None;
    let mut reasons = Vec::new();
    for node in state.nodes.values() {
        if only.is_some_and(|only| only != node.id) {
            continue;
        }
        let usage = round.allocations.usage(node.id);
        match filter::check(node, usage, key, &requirements) {
            Ok(()) => {
                let rank = ranking.of(node, usage);
                if best.as_ref().is_none_or(|(best, _)| rank < *best) {
                    best = Some((rank, node.id));
                }
            }
            Err(reason) => reasons.push(reason),
        }
    }
    if let Some(old) = old {
        let usage = round.allocations.usage(old.node);
        usage.add(&old.service, &Demand::of(&old.spec));
    }
    best.map(|(_, node)| node)
        .ok_or_else(|| explain::no_node(&reasons, service.size().into()))
}

/// Registers a new task on its node, together with its volumes.
pub(crate) fn commit(
    round: &mut Round<'_>,
    key: &ServiceKey,
    service: &Service,
    (node, replaces): (NodeId, Option<TaskId>),
) {
    let old = replaces.and_then(|id| round.state.tasks.get(&id));
    let usage = round.allocations.usage(node);
    if let Some(old) = old.filter(|old| old.node == node) {
        usage.remove(old);
    }
    usage.add(key, &Demand::of(&service.spec));
    let volumes = service.spec.volumes.values();
    round.allocations.place(node, key, volumes);
}
