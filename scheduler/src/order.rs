//! Decides which services must stop before another one: dependents stop first.

use std::collections::BTreeSet;

use cluster::{DesiredState, RunState, Service, ServiceKey, State};

/// Returns a dependent service that must stop before this one, or `None` if this one may stop. Only
/// dependents that are being stopped or removed, too, and are still alive count.
pub(crate) fn dependent_to_stop_first<'a>(
    state: &'a State,
    key: &ServiceKey,
    service: &Service,
) -> Option<&'a ServiceKey> {
    let going = |other: &Service| {
        other.removing || (!service.removing && matches!(other.run, RunState::Stopped(_)))
    };
    let (first, _) = state
        .dependents(key)
        .find(|(other, value)| *other != key && going(value) && has_live_container(state, other))?;
    (!depends_on_itself(state, key)).then_some(first)
}

/// Returns whether a service has a container that runs or may still start, on a node that is ready, and is not stuck.
fn has_live_container(state: &State, key: &ServiceKey) -> bool {
    state.tasks_of(key).any(|task| {
        let may_start = match task.desired {
            DesiredState::Run => task.final_exit().is_none(),
            // The agent may be starting the container at this moment.
            DesiredState::Stop(_) => !task.is_fully_stopped(),
            DesiredState::Remove(_) => false,
        };
        state.is_up(task.node)
            && task.status.phase != cluster::Phase::Removed
            && (task.is_alive() || may_start)
            && !task.is_stuck()
    })
}

/// Returns whether a service is part of a dependency cycle. The loader rejects cycles in one file,
/// but services from different versions of a file can form one. They stop in any order, because
/// otherwise they would never stop.
fn depends_on_itself(state: &State, key: &ServiceKey) -> bool {
    let mut seen = BTreeSet::new();
    let mut next: Vec<&ServiceKey> = state
        .dependents(key)
        .map(|(dependent, _)| dependent)
        .collect();
    while let Some(dependent) = next.pop() {
        if dependent == key {
            return true;
        }
        if seen.insert(dependent) {
            next.extend(state.dependents(dependent).map(|(further, _)| further));
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use cluster::{ChangeKind, RunAction, StackName, StopOptions};
    use serde_json::json;

    use super::*;
    use crate::testing::{Bench, stack};

    /// The agent may be starting a container when it receives the request to stop it.
    #[test]
    fn a_service_stops_after_its_dependents() {
        let mut bench = Bench::with_nodes(1);
        let services = json!({
            "web": {"image": "x", "depends_on": {"store": {"condition": "service_started"}}},
            "store": {"image": "x"},
        });
        bench
            .up(stack(json!({"name": "shop", "services": services})))
            .unwrap();
        bench.decide();
        let stack = StackName("shop".into());
        let services = ["store", "web"]
            .map(|name| ServiceKey::new(&stack, name))
            .into();
        bench
            .apply(ChangeKind::SetRun {
                services,
                action: RunAction::Stop(StopOptions::default()),
            })
            .unwrap();
        assert_eq!(bench.decide().0, "stop web-1\n");
        assert_eq!(bench.waits(), "store-1: waiting for `web` to stop");
        bench.report("web", 1, |status| status.stopped_generation = Some(1));
        assert_eq!(bench.decide().0, "stop store-1\n");
    }
}
