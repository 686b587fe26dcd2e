//! Checks what the proxies know when a cluster has converged.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use agent::core::RoutePlan;
use cluster::{NodeId, ServiceKey, StackName, State, Task};

use super::Violation;
use crate::user::STACKS;

/// Checks that the proxy exists while a route does, and that each node sends the requests to exactly the ready replicas.
/// Their orders must have the maintenance modes that the user has asked for last.
pub(crate) fn check_routes<'a>(
    state: &State,
    plans: impl Iterator<Item = (NodeId, &'a RoutePlan)>,
    maintenance: &BTreeMap<usize, bool>,
) -> Result<(), Violation> {
    let (orders, proxy) = (state.proxy_orders(), ServiceKey::proxy());
    if orders.routes.is_empty() == state.stacks.contains_key(&proxy.stack) {
        return Err(format!(
            "the proxy does not fit {} routes",
            orders.routes.len()
        ));
    }
    for (index, is_on) in maintenance {
        let stack = StackName(STACKS[*index].to_owned());
        if orders.maintenance.contains_key(&stack) != *is_on {
            return Err(format!("the maintenance mode of {stack} should be {is_on}"));
        }
    }
    for (node, plan) in plans.filter(|(node, _)| state.runs_proxy(*node)) {
        let own = state.tasks_of(&proxy).filter(|task| task.node == node);
        if !orders.routes.is_empty() && !own.map(Task::is_ready).eq([true]) {
            return Err(format!("node {node} does not have one ready proxy"));
        }
        if *plan.orders != orders {
            return Err(format!("the proxy of node {node} has old orders"));
        }
        for key in orders.routes.values().map(|served| &served.owner) {
            let ready = state
                .tasks_of(key)
                .filter(|task| task.is_ready() && state.is_up(task.node));
            let wanted = BTreeSet::from_iter(
                ready.filter_map(|task| task.endpoints.first()?.v4.map(IpAddr::V4)),
            );
            let found = BTreeSet::from_iter(
                plan.backends
                    .get(key)
                    .into_iter()
                    .flatten()
                    .map(|(address, _)| *address),
            );
            if found != wanted {
                return Err(format!(
                    "the proxy of node {node} has {found:?} for {key}, not {wanted:?}"
                ));
            }
        }
    }
    Ok(())
}
