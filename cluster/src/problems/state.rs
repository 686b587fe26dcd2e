//! Applies all rules to the replicated state.

use std::collections::{BTreeMap, BTreeSet};

use super::{Kind, Problem, Subject, Survey};
use crate::health::Replicas;
use crate::routes::ProxyStatus;
use crate::view::{GroupView, Waits};
use crate::{NodeId, Service, SourceCheck, State, Timestamp};

/// The facts that the rules need besides the replicated state. Only the leader has them, in memory.
#[derive(Clone, Debug, Default)]
pub struct Observations {
    /// Empty on a single machine.
    pub group: GroupView,
    /// The closed firewalls and wrong clocks that the nodes have found.
    pub node_checks: Vec<Problem>,
    /// Whether this leader has asked the nodes for them.
    pub has_checked_nodes: bool,
    /// The nodes whose data directory has no space left.
    pub full_disks: BTreeSet<NodeId>,
    pub proxies: BTreeMap<NodeId, ProxyStatus>,
    /// The last fetch of each Git source.
    pub sources: BTreeMap<String, SourceCheck>,
    /// The result of the last notification for each receiver.
    pub deliveries: BTreeMap<String, Result<(), String>>,
    /// The notifications that each receiver has missed.
    pub lost_messages: BTreeMap<String, LostMessages>,
    /// When the leader's engine started.
    pub started_at: Timestamp,
}

/// Notifications that a receiver has refused, or that have waited for it too long.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LostMessages {
    pub count: usize,
    pub last_at: Timestamp,
}

impl LostMessages {
    /// Returns when they are no longer reported.
    #[must_use]
    pub fn expires_at(&self) -> Timestamp {
        self.last_at.plus_ms(crate::limits::LOST_MESSAGES_MS)
    }
}

impl Survey {
    /// Checks everything.
    pub fn check_state(&mut self, state: &State, waits: &Waits, observed: &Observations) {
        for node in state.nodes.keys() {
            let returned_at = state.returned_at(*node).unwrap_or_default();
            self.returns
                .insert(*node, returned_at.max(observed.started_at));
        }
        if let Some(cluster) = &state.cluster {
            let nodes = Vec::from_iter(state.nodes.values());
            self.check_managers(&observed.group);
            self.check_encryption(cluster);
            self.check_voters(state, cluster.managers.former_voters);
            self.check_nodes(&nodes);
            self.check_flapping(state);
            self.check_node_certificates(
                &nodes,
                cluster.managers.certificates.authority_since(),
                &observed.group,
            );
        }
        for problem in &observed.node_checks {
            self.add(problem.clone());
        }
        self.check_networks(state);
        self.check_boot(state);
        self.check_disks(state, &observed.full_disks);
        self.check_data_disks(state);
        self.check_oom_kills(state);
        for (key, service) in state.services() {
            let replicas = state.replicas(&key, service);
            // A view copies all tasks, which is too slow for the healthy majority of a large cluster.
            if !is_clearly_healthy(service, &replicas, self.now) {
                self.check_service(&key, &state.service_view(&key, service, waits), replicas);
            }
            self.check_ports(&key, &service.spec, &observed.proxies);
        }
        self.check_late_rollbacks(state);
        self.check_receivers(state, observed);
        self.check_volume_copies(state);
        self.check_left_data(state);
        self.check_followed_stacks(state);
        for (key, job) in &state.jobs {
            self.check_job(key, job);
        }
        self.check_backups(state);
        self.check_updates(state);
        for (stack, rollback) in &state.rollbacks {
            self.check_rollback(stack, &rollback.status);
        }
        self.check_routes(&state.routes_overview(), &observed.proxies);
        // This follows the routes, which would take it as the reason why a service is not running.
        self.check_logs(state);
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

    fn check_receivers(&mut self, state: &State, observed: &Observations) {
        let failing = Vec::from_iter(
            observed
                .deliveries
                .iter()
                .filter(|(name, result)| {
                    result.is_err()
                        && state
                            .files
                            .contains_key(&crate::FileKind::Receiver.key(name))
                })
                .map(|(name, _)| name.as_str()),
        );
        if !failing.is_empty() {
            let message = "notifications do not reach a receiver".to_owned();
            let mut problem =
                Problem::new(Kind::ReceiverFailing, Subject::Cluster, self.now, message);
            problem.detail = failing.join(", ");
            self.add(
                problem.hint("see `orc notify ls`; `orc notify add URL` sends a test message"),
            );
            return;
        }
        let mut lost = observed.lost_messages.clone();
        lost.retain(|_, loss| !self.has_passed(loss.expires_at()));
        if let Some(since) = lost.values().map(|loss| loss.last_at).min() {
            let count: usize = lost.values().map(|loss| loss.count).sum();
            let message = format!("a receiver has missed {count} of its notifications");
            let mut problem = Problem::new(Kind::ReceiverFailing, Subject::Cluster, since, message);
            problem.detail = Vec::from_iter(lost.into_keys()).join(", ");
            self.add(problem.hint("check `orc audit` and `orc git ls` for what has happened"));
        }
    }

    /// Reports the rollbacks that no command has reported. A Git-managed stack has [`Kind::SyncFailed`] instead.
    fn check_late_rollbacks(&mut self, state: &State) {
        for (name, history) in &state.histories {
            if history.assessment.is_late
                && history.removed_at.is_none()
                && let Some(newest) = history.newest()
                && let Some(failure) = &newest.note.failure
                && state.owner_of(name).is_none()
                && !history.updates.is_automatic(newest.number - 1)
            {
                let failed = newest.number - 1;
                let message =
                    format!("r{failed} of stack {name} was rolled back after its deployment");
                let subject = Subject::Stack { name: name.clone() };
                let mut problem =
                    Problem::new(Kind::ReleaseRolledBack, subject, newest.at, message);
                problem.detail.clone_from(failure);
                self.add(problem.hint(format!(
                    "see `{}`, and deploy again",
                    name.logs_command(failed)
                )));
            }
        }
    }
}

fn is_clearly_healthy(service: &Service, replicas: &Replicas<'_>, now: Timestamp) -> bool {
    service.update.is_none()
        && replicas.all.len() == replicas.wanted
        && replicas.all.iter().all(|replica| {
            let task = replica.task;
            replica.condition(now).works()
                && !replica.has_slow_restart()
                && task.problem().is_none()
                && service.is_current(task)
        })
}
