//! Applies all rules to the replicated state.

use std::collections::BTreeMap;

use super::{Crashes, Problem, Survey};
use crate::routes::ProxyStatus;
use crate::view::{GroupView, Waits};
use crate::{NodeId, Service, ServiceKey, SourceCheck, State, Task};

/// The facts that the rules need besides the replicated state. Only the leader has them, in memory.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Observations {
    /// Empty on a single machine.
    pub group: GroupView,
    /// The closed firewalls and wrong clocks that the nodes have found.
    pub node_checks: Vec<Problem>,
    pub proxies: BTreeMap<NodeId, ProxyStatus>,
    /// The last fetch of each Git source.
    pub sources: BTreeMap<String, SourceCheck>,
}

impl Survey {
    /// Checks everything.
    pub fn check_state(
        &mut self,
        state: &State,
        waits: &Waits,
        observed: &Observations,
        crashes: &Crashes,
    ) {
        if let Some(managers) = state.managers() {
            let nodes = Vec::from_iter(state.nodes.values());
            self.check_managers(&observed.group);
            self.check_nodes(&nodes);
            self.check_node_certificates(
                &nodes,
                managers.certificates.authority_since(),
                &observed.group,
            );
        }
        for problem in &observed.node_checks {
            self.add(problem.clone());
        }
        self.check_disks(state);
        for (key, service) in state.services() {
            // A view copies all tasks, which is too slow for the healthy majority of a large cluster.
            if !is_clearly_healthy(state, &key, service) {
                self.check_service(&key, &state.service_view(&key, service, waits), crashes);
            }
        }
        for (key, job) in &state.jobs {
            self.check_job(key, job);
        }
        self.check_backups(state);
        for (stack, rollback) in &state.rollbacks {
            self.check_rollback(stack, &rollback.status);
        }
        self.check_routes(&state.routes_overview(), &observed.proxies);
        for name in state.sources.keys() {
            if let Some(mut source) = state.source_view(name, self.now) {
                source.check = observed.sources.get(name).cloned().unwrap_or_default();
                self.check_source(&source);
            }
        }
        // A broken branch is not an outage.
        for problem in &mut self.problems {
            if problem.subject.is_of_preview(state) {
                problem.severity = super::Severity::Warning;
            }
        }
    }
}

fn is_clearly_healthy(state: &State, key: &ServiceKey, service: &Service) -> bool {
    let is_healthy = |task: &Task| {
        task.is_ready_or_completed()
            && task.problem().is_none()
            && task.status.log_warning().is_none()
            && task
                .container()
                .is_some_and(|container| container.restarts == 0)
            && service.is_current(task)
            && state
                .nodes
                .get(&task.node)
                .is_some_and(|node| node.state == crate::NodeState::Ready)
    };
    service.update.is_none()
        && state.tasks_of(key).count() == service.size() as usize
        && state.tasks_of(key).all(is_healthy)
}
