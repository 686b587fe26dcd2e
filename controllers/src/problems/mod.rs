//! The leader's list of problems. `cluster::problems` has the rules; this module gathers the observations that they
//! need from nodes, proxies and Git, and serves the result.

mod core;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use client::Client;
use cluster::problems::{Kind, Observations, Problem, Subject};
use cluster::routes::ProxyStatus;
use cluster::{NodeId, State, Timestamp, Version};
use manager::Group;
use tokio::sync::watch;
use tonic::Status;

pub(crate) use self::core::ProblemList;
use self::core::{ProblemController, Work};
use crate::Context;
use crate::drive::{Executor, Trigger, drive, trigger};

#[derive(Clone)]
pub(crate) struct Problems {
    context: Context,
    git: gitops::Follower,
    started_at: Timestamp,
    checked: watch::Sender<Checked>,
    pub(crate) deliveries: crate::notify::Deliveries,
    pub(crate) lost_messages: crate::notify::Losses,
    /// `None` while another manager leads.
    list: watch::Sender<Option<Arc<ProblemList>>>,
}

/// The last answers of the nodes and proxies.
#[derive(Default)]
struct Checked {
    nodes: Vec<Problem>,
    nodes_checked_at: Option<Instant>,
    proxies: BTreeMap<NodeId, ProxyStatus>,
    /// Only requests check the mounts, so these problems are not in the list that notifications come from.
    mounts: Vec<Problem>,
    mounts_checked_at: Option<Instant>,
}

impl Problems {
    pub(crate) fn new(context: Context, git: gitops::Follower) -> Self {
        Self {
            context,
            git,
            started_at: api::now(),
            checked: watch::Sender::default(),
            deliveries: watch::Sender::default(),
            lost_messages: watch::Sender::default(),
            list: watch::Sender::default(),
        }
    }

    pub(crate) async fn run(&self) {
        // A failure from before this manager led may only mean that it was cut off.
        self.deliveries
            .send_modify(|results| results.retain(|_, result| result.is_ok()));
        drive(
            &self.context.state,
            ProblemController::default(),
            self.clone(),
        )
        .await;
    }

    /// Returns a channel with each new list.
    pub(crate) fn lists(&self) -> watch::Receiver<Option<Arc<ProblemList>>> {
        self.list.subscribe()
    }

    /// Discards what would be outdated if this manager led again.
    pub(crate) fn forget(&self) {
        self.list.send_replace(None);
        self.checked.send_replace(Checked::default());
    }

    /// Returns the problems as of now, because a command expects to see the effect of the one before it.
    pub(crate) async fn current(&self, is_polling: bool) -> Result<Vec<Problem>, Status> {
        let (unanswered, ()) =
            tokio::try_join!(self.check(is_polling), self.check_mounts(is_polling))?;
        let mut observed = self.observations();
        let mounts = self.checked.borrow().mounts.clone();
        observed.node_checks.extend(mounts);
        let previous = self.list.borrow().clone().unwrap_or_default();
        self.context
            .state
            .read_with_waits(move |state, waits| {
                let mut problems = previous.next(state, waits, &observed, api::now()).problems;
                note_unanswered(&mut problems, state, &unanswered);
                problems
            })
            .await
    }

    /// Returns the nodes that have not reported on their ports and routes.
    async fn check(&self, accepts_recent: bool) -> Result<Vec<NodeId>, Status> {
        let plan = |state: &State| (state.nodes_with_listeners(), core::check_pause_ms(state));
        let (proxies, max_age_ms) = self.context.state.read(plan).await?;
        let checked_at = self.checked.borrow().nodes_checked_at;
        let is_recent =
            checked_at.is_some_and(|at| at.elapsed() < Duration::from_millis(max_age_ms));
        let mut proxy_client = self.context.client().await?;
        let mut node_client = proxy_client.clone();
        let check_nodes = async {
            match self.context.group.is_none() || accepts_recent && is_recent {
                true => None,
                false => node_client.node_problems().await.ok(),
            }
        };
        let ask_proxies = proxy_client.proxy_statuses(proxies.iter().copied(), Version::default());
        let (nodes, statuses) = tokio::join!(check_nodes, ask_proxies);
        let unanswered = proxies.iter().filter(|node| !statuses.contains_key(node));
        let unanswered = Vec::from_iter(unanswered.copied());
        self.checked.send_modify(|checked| {
            // A proxy that misses one request keeps its last report, so that its problems do not seem to end.
            checked.proxies.retain(|node, _| proxies.contains(node));
            checked.proxies.extend(statuses);
            if let Some(nodes) = nodes {
                checked.nodes = nodes.into_iter().map(Problem::from).collect();
                checked.nodes_checked_at = Some(Instant::now());
            }
        });
        Ok(unanswered)
    }

    async fn check_mounts(&self, accepts_recent: bool) -> Result<(), Status> {
        let age = self
            .checked
            .borrow()
            .mounts_checked_at
            .map(|at| at.elapsed());
        let age = age.filter(|_| accepts_recent);
        let plan = move |state: &State| {
            let max_age = Duration::from_millis(core::check_pause_ms(state));
            let tasks = state.tasks.values();
            let asked =
                tasks.filter(|task| Client::checks_mounts_of(task) && state.is_up(task.node));
            age.is_none_or(|age| age >= max_age)
                .then(|| Vec::from_iter(asked.cloned()))
        };
        let Some(tasks) = self.context.state.read(plan).await? else {
            return Ok(());
        };
        let mut found = self.context.client().await?.replaced_mounts(tasks).await;
        self.checked.send_if_modified(|checked| {
            for problem in &mut found {
                let known = checked
                    .mounts
                    .iter()
                    .find(|known| known.subject == problem.subject);
                problem.since = known.map_or(problem.since, |known| known.since);
            }
            checked.mounts = found;
            checked.mounts_checked_at = Some(Instant::now());
            // The controller does not read these fields.
            false
        });
        Ok(())
    }

    fn observations(&self) -> Observations {
        let group = self.context.group.as_ref().map(Group::view);
        let (full_disks, sources) = (self.context.full_disks.nodes(), self.git.checks());
        let deliveries = self.deliveries.borrow().clone();
        let checked = self.checked.borrow();
        Observations {
            group: group.unwrap_or_default(),
            node_checks: checked.nodes.clone(),
            has_checked_nodes: checked.nodes_checked_at.is_some(),
            full_disks,
            proxies: checked.proxies.clone(),
            sources,
            deliveries,
            lost_messages: self.lost_messages.borrow().clone(),
            started_at: self.started_at,
        }
    }
}

impl Executor<ProblemController> for Problems {
    async fn perform(&self, work: Work) -> Result<(), Status> {
        match work {
            Work::Check => self.check(false).await.map(drop),
            Work::CheckProxies => self.check(true).await.map(drop),
            Work::Record(changes) => {
                for change in changes {
                    self.context.state.submit(change).await?;
                }
                Ok(())
            }
        }
    }

    fn triggers(&self) -> Vec<Trigger> {
        let mut triggers = vec![
            trigger(self.checked.subscribe()),
            trigger(self.deliveries.subscribe()),
            trigger(self.lost_messages.subscribe()),
            trigger(self.context.full_disks.reports()),
            trigger(self.git.fetch_results()),
        ];
        triggers.extend(
            self.context
                .group
                .as_ref()
                .map(|group| trigger(group.views())),
        );
        triggers
    }

    fn before_decision(&self, controller: &mut ProblemController) {
        controller.observed = self.observations();
    }

    fn after_decision(&self, controller: &ProblemController) {
        let previous = self.list.send_replace(Some(controller.list.clone()));
        log_changes(&previous.unwrap_or_default(), &controller.list);
    }
}

/// Adds a problem for each of these nodes, unless it has one that explains its silence.
fn note_unanswered(problems: &mut Vec<Problem>, state: &State, nodes: &[NodeId]) {
    use Kind::{CheckIncomplete, NodeDown, NodeSilent, NodeUnreachable};
    for name in nodes.iter().filter_map(|node| state.name_of_node(*node)) {
        let subject = Subject::Node {
            name: name.to_owned(),
        };
        let is_explained = problems.iter().any(|problem| {
            problem.subject == subject
                && matches!(
                    problem.kind,
                    CheckIncomplete | NodeDown | NodeSilent | NodeUnreachable
                )
        });
        if !is_explained {
            let message = format!(
                "the ports and routes of {name} were not checked, because it did not answer"
            );
            let problem = Problem::new(CheckIncomplete, subject, api::now(), message);
            problems.push(problem.hint("run `orc status` to check again"));
        }
    }
}

/// Records the errors of the cluster and its nodes in the engine's log. Stacks have their own logs and histories.
fn log_changes(before: &ProblemList, after: &ProblemList) {
    let [before, after] = [before, after].map(|list| {
        let logged = list
            .problems
            .iter()
            .filter(|problem| problem.subject.is_shared() && problem.kind.alert().is_some());
        BTreeMap::from_iter(logged.map(|problem| ((problem.kind, &problem.subject), problem)))
    });
    for (_, problem) in after.iter().filter(|(key, _)| !before.contains_key(key)) {
        tracing::warn!("{}: {}", problem.kind, problem.message);
    }
    for (kind, subject) in before.keys().filter(|key| !after.contains_key(key)) {
        tracing::info!("{kind}: resolved for {subject}");
    }
}
