//! Finds the nodes of tasks. On a cluster, a task's container, logs and images are on the task's node, which may not
//! answer.

use std::collections::BTreeMap;

use api::node::{RecordRequest, StatsRequest};
use cluster::view::{NodeView, StackView, TaskView};
use cluster::{NodeId, NodeState};
use tokio::task::JoinSet;

use crate::client::{Client, refusal};
use crate::failure::{Failure, Outcome};
use crate::limits;
use crate::requests::membership::find_node;

impl Client {
    /// Returns a client whose requests about containers and images go to this node of the cluster.
    pub fn on(&self, node: NodeId) -> Self {
        Self {
            target: Some(node),
            ..self.clone()
        }
    }

    /// Returns a client for the node of a task, if that node answers.
    pub async fn at(&self, task: &TaskView) -> Outcome<Self> {
        let client = self.on_answering(task.task.node, &task.node).await;
        client.map_err(|failure| {
            failure.while_doing(&format!("cannot reach {}", task.container_name))
        })
    }

    /// Returns a client for a node with this name, if it answers. Without this check, a request to a node that was cut off
    /// would wait until the connection fails. On a single machine, nodes have no name, and every task is on this one.
    pub async fn on_answering(&self, node: NodeId, name: &str) -> Outcome<Self> {
        if name.is_empty() {
            return Ok(self.clone());
        }
        let mut client = self.on(node);
        let request = client.request(StatsRequest::default());
        let answer = tokio::select! {
            answer = client.node.stats(request) => Some(answer),
            () = self.clone().patience_with(node) => None,
        };
        match answer {
            Some(Ok(_)) => Ok(client),
            Some(Err(status)) if status.code() != tonic::Code::Unavailable => {
                Err(refusal(&format!("cannot reach node {name}"), &status))
            }
            Some(Err(_)) | None => Err(Failure::new(format!("node {name} does not respond"))
                .hint("`orc cluster status` shows the state of all nodes")),
        }
    }

    /// Waits for as long as an answer of a node is likely. One that still sends heartbeats is probably only slow.
    async fn patience_with(mut self, node: NodeId) {
        let is_ready = |other: &cluster::Node| other.id == node && other.state == NodeState::Ready;
        for _ in 0..limits::READY_NODE_ANSWERS {
            // This is the request's timeout. The node's state is checked only when it has run out.
            tokio::time::sleep(limits::NODE_ANSWER).await;
            let cluster = self.cluster().await;
            if !cluster.is_ok_and(|cluster| cluster.nodes.iter().any(|view| is_ready(&view.node))) {
                return;
            }
        }
    }
}

/// Returns the name of a node that runs tasks of a stack; empty on a single machine.
pub fn node_name(view: &StackView, node: Option<NodeId>) -> String {
    let tasks = view
        .services
        .values()
        .flat_map(|service| service.tasks.values());
    let found = tasks.into_iter().find(|task| Some(task.task.node) == node);
    found.map_or_else(String::new, |task| task.node.clone())
}

/// Some nodes, and whether they answer.
#[derive(Default)]
pub struct Nodes {
    answering: BTreeMap<NodeId, Client>,
    failures: BTreeMap<NodeId, Failure>,
    names: BTreeMap<NodeId, String>,
}

impl Nodes {
    /// Checks the nodes of these tasks.
    pub async fn of<'a>(client: &Client, tasks: impl IntoIterator<Item = &'a TaskView>) -> Self {
        let tasks = tasks.into_iter();
        let names = tasks.map(|task| (task.task.node, task.node.clone()));
        Self::check(client, names.collect()).await
    }

    /// Checks the nodes that `--node` selects: one by its name or id, or `all`. Without the flag, only this one.
    pub async fn select(client: &mut Client, flag: Option<&str>) -> Outcome<Self> {
        let Some(name) = flag else {
            return Ok(Self::local(client));
        };
        let cluster = client.cluster().await?;
        let selected: Vec<&NodeView> = match name {
            "all" => cluster.nodes.iter().collect(),
            name => vec![find_node(&cluster, name)?],
        };
        let selected = selected.into_iter().map(|view| &view.node);
        let names = selected.map(|node| (node.id, node.name().to_owned()));
        Ok(Self::check(client, names.collect()).await)
    }

    /// Checks all nodes of the cluster. A single machine and a worker reach only themselves.
    pub async fn all(client: &mut Client) -> Outcome<Self> {
        let is_manager = client.site().is_node() && !client.is_worker().await;
        Self::select(client, is_manager.then_some("all")).await
    }

    /// Turns the recording of usage on or off, on all these nodes. Returns a failure for each node that is left as it was.
    pub async fn record(self, is_on: bool) -> Vec<Failure> {
        const DOING: &str = "cannot change the recording";
        let mut failures = Vec::new();
        for (name, mut client) in Vec::from_iter(self.clients()) {
            let doing = if name.is_empty() {
                DOING
            } else {
                &format!("{DOING} of node {name}")
            };
            let reply = client
                .node
                .record(client.request(RecordRequest { is_on }))
                .await;
            failures.extend(reply.err().map(|status| refusal(doing, &status)));
        }
        failures.extend(self.failures(DOING));
        failures
    }

    /// Returns only this node, which has no name then.
    pub fn local(client: &Client) -> Self {
        let this = NodeId(0);
        Self {
            answering: [(this, client.clone())].into(),
            ..Self::default()
        }
    }

    /// Checks all nodes at the same time.
    async fn check(client: &Client, names: BTreeMap<NodeId, String>) -> Self {
        let mut nodes = Self::default();
        let mut checks = JoinSet::new();
        for (node, name) in names.clone() {
            let client = client.clone();
            checks.spawn(async move { (node, client.on_answering(node, &name).await) });
        }
        while let Some(checked) = checks.join_next().await {
            match checked {
                Ok((node, Ok(client))) => _ = nodes.answering.insert(node, client),
                Ok((node, Err(failure))) => _ = nodes.failures.insert(node, failure),
                // Only a panic ends a check early.
                Err(_) => {}
            }
        }
        Self { names, ..nodes }
    }

    /// Returns the client for the node of a task, if that node answers.
    pub fn client(&self, task: &TaskView) -> Option<Client> {
        self.answering.get(&task.task.node).cloned()
    }

    /// Returns the tasks on each node that answers, with the client for that node.
    pub fn with_tasks<'a>(&self, tasks: &[&'a TaskView]) -> Vec<(Vec<&'a TaskView>, Client)> {
        let on = |node: NodeId| {
            let tasks = tasks.iter().copied();
            tasks.filter(|task| task.task.node == node).collect()
        };
        let answering = self.answering.iter();
        answering
            .map(|(node, client)| (on(*node), client.clone()))
            .collect()
    }

    /// Returns the names and clients of the nodes that answer, in the order of their names.
    pub fn clients(&self) -> impl Iterator<Item = (&str, Client)> {
        let named = |(node, client): (&NodeId, &Client)| {
            let name = self.names.get(node).map_or("", String::as_str);
            (name, client.clone())
        };
        let clients: BTreeMap<&str, Client> = self.answering.iter().map(named).collect();
        clients.into_iter()
    }

    /// Returns a failure for each node that does not answer. `doing` is the start of the message: `cannot list images`.
    pub fn failures(self, doing: &str) -> Vec<Failure> {
        let failures = self.failures.into_values();
        failures.map(|failure| failure.while_doing(doing)).collect()
    }

    /// Like [`Nodes::failures`], but also names the tasks on these nodes: `cannot stop web-3: node n3 does not answer`.
    pub fn failures_of<'a>(
        self,
        doing: &str,
        tasks: impl IntoIterator<Item = &'a TaskView>,
    ) -> Vec<Failure> {
        let mut names = BTreeMap::<NodeId, Vec<&str>>::new();
        for task in tasks {
            let names = names.entry(task.task.node).or_default();
            names.push(&task.container_name);
        }
        let failures = self.failures.into_iter();
        failures
            .map(|(node, failure)| {
                let names = names.remove(&node).unwrap_or_default().join(", ");
                failure.while_doing(&format!("{doing} {names}"))
            })
            .collect()
    }
}
