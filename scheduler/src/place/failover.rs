//! Forecasts whether the other nodes could hold all reservations of a failed node together.

use std::collections::BTreeMap;

use cluster::{Demand, NodeId, Task, Usage};

use super::filter::{self, Requirements};
use crate::decide::Round;

/// Returns the tasks that would find no room if their node failed. `tasks` are those that can move, in the order in
/// which the scheduler handles their services.
pub(crate) fn without_room_elsewhere<'t>(
    round: &Round<'_>,
    mut tasks: Vec<&'t Task>,
) -> Vec<&'t Task> {
    let state = round.state;
    tasks.retain(|task| {
        let demand = Demand::of(&task.spec);
        demand.cpu_nanos > 0 || demand.memory_bytes > 0 || !demand.resources.is_empty()
    });
    let unused = Usage::default();
    // The usage of a surviving node after it has taken tasks from a failed one, by failed and surviving node.
    let mut forecast = BTreeMap::<(NodeId, NodeId), Usage>::new();
    let mut stranded = Vec::new();
    for replicas in tasks.chunk_by(|first, second| first.service == second.service) {
        let key = &replicas[0].service;
        let Some(service) = state.service(key) else {
            continue;
        };
        let requirements = Requirements::of(round, key, service).without_pins();
        for task in replicas {
            let target = state.nodes_by_load().iter().find_map(|(_, id)| {
                let node = state.nodes.get(id).filter(|node| node.id != task.node)?;
                let usage = forecast
                    .get(&(task.node, *id))
                    .or(state.usage_of(*id))
                    .unwrap_or(&unused);
                filter::check(state, node, usage, 0, &requirements).ok()?;
                Some((*id, usage.clone()))
            });
            match target {
                Some((node, mut usage)) => {
                    usage.add(&requirements.demand);
                    forecast.insert((task.node, node), usage);
                }
                None => stranded.push(*task),
            }
        }
    }
    stranded
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::testing::{Bench, stack};

    #[test]
    fn reservations_must_fit_elsewhere_together() {
        // Each of two nodes has four CPUs, and runs two services.
        for (cpus, losses_per_node) in [(1.0, vec![]), (1.25, vec![1, 1])] {
            let mut bench = Bench::with_nodes(2);
            let service = json!({"image": "orc/demo", "deploy": {"resources": {"reservations": {"cpus": cpus}}}});
            let services = json!({"a": service, "b": service, "c": service, "d": service});
            bench
                .up(stack(json!({"name": "hello", "services": services})))
                .unwrap();
            bench.converge();
            let losses = crate::outlook(&bench.state, bench.now).losses;
            assert_eq!(
                Vec::from_iter(losses.values().map(Vec::len)),
                losses_per_node,
                "{losses:?}"
            );
        }
    }
}
