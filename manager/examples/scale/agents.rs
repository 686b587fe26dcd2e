//! Simulated agents. They receive everything, but read only their own tasks: one machine cannot hold the lists of all.

use std::collections::BTreeSet;
use std::time::Duration;

use api::assignments::Incoming;
use api::convert::{Report, Wire};
use api::dispatch::Assignment;
use api::managers::RosterRequest;
use cluster::{Heartbeat, NodeId, Notice, Role, TaskId};
use serde_json::Value;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_stream::StreamExt;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::transport::Channel;

use crate::fixtures;
use crate::leader::Leader;

/// Agents that connect at the same time.
const CONNECTING: usize = 16;
/// The bytes of an update in which an agent looks for its tasks, which come first.
const OWN_BYTES: usize = 16 * 1024;
/// The bytes that protobuf, gRPC, HTTP/2 and TLS add to a short update.
const FRAME_BYTES: usize = 4 + 5 + 9 + 22;

/// The request to report whether a task is healthy, with the receiver of the acknowledgement.
type Order = (bool, oneshot::Sender<()>);

/// An update that an agent has received.
struct Update {
    bytes: usize,
    new_tasks: usize,
}

pub(crate) struct Agents {
    /// The number of tasks that have reached their agents.
    pub(crate) running: usize,
    orders: Vec<mpsc::UnboundedSender<Order>>,
    sessions: JoinSet<()>,
    sender: mpsc::UnboundedSender<Update>,
    updates: mpsc::UnboundedReceiver<Update>,
}

impl Agents {
    pub(crate) fn new() -> Self {
        let (sender, updates) = mpsc::unbounded_channel();
        Self {
            running: 0,
            orders: Vec::new(),
            sessions: JoinSet::new(),
            sender,
            updates,
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.orders.len()
    }

    /// Connects agents until there are `total` of them. They know the other nodes, as after a change of leader.
    pub(crate) async fn connect(&mut self, leader: &Leader, total: usize) {
        let known_nodes = known_nodes(leader, fixtures::worker(self.count())).await;
        while self.count() < total {
            let more = CONNECTING.min(total - self.count());
            for _ in 0..more {
                let node = fixtures::worker(self.count());
                let (sender, orders) = mpsc::unbounded_channel();
                self.orders.push(sender);
                self.sessions.spawn(run(
                    node,
                    known_nodes,
                    leader.connect(node, Role::Worker),
                    orders,
                    self.sender.clone(),
                ));
            }
            self.wait_for_updates(more).await;
        }
    }

    pub(crate) async fn disconnect(mut self) {
        assert!(
            self.sessions.try_join_next().is_none(),
            "a session was lost"
        );
        self.sessions.shutdown().await;
    }

    /// Reports the health of one task, and waits until that is durable.
    pub(crate) async fn report(&self, is_healthy: bool) {
        let (sender, durable) = oneshot::channel();
        self.orders[0].send((is_healthy, sender)).unwrap();
        durable.await.unwrap();
    }

    /// Waits for a number of updates. Returns their bytes.
    pub(crate) async fn wait_for_updates(&mut self, count: usize) -> usize {
        let mut bytes = 0;
        for _ in 0..count {
            bytes += self.next().await.bytes;
        }
        bytes
    }

    pub(crate) async fn wait_for_tasks(&mut self, more: usize) {
        let total = self.running + more;
        while self.running < total {
            self.next().await;
        }
    }

    pub(crate) async fn wait_for_silence(&mut self) {
        while timeout(Duration::from_secs(1), self.next()).await.is_ok() {}
    }

    async fn next(&mut self) -> Update {
        let next = timeout(Duration::from_secs(60), self.updates.recv()).await;
        let update = next.expect("the manager sends no update").unwrap();
        self.running += update.new_tasks;
        update
    }
}

/// Opens a session for a moment, and returns the fingerprint of the nodes.
async fn known_nodes(leader: &Leader, node: NodeId) -> u64 {
    let first = Report {
        node: node.0,
        ..Report::default()
    };
    let reports = tokio_stream::once(first.to_message()).chain(tokio_stream::pending());
    let mut client = api::dispatch_client(leader.connect(node, Role::Worker));
    let mut messages = client.session(reports).await.unwrap().into_inner();
    let mut incoming = Incoming::default();
    while incoming
        .read(&messages.message().await.unwrap().unwrap())
        .unwrap()
        .0
        .is_none()
    {}
    incoming.restart()
}

struct Agent {
    node: NodeId,
    reports: mpsc::UnboundedSender<api::dispatch::Report>,
    sequence: u64,
    tasks: BTreeSet<TaskId>,
    /// The beginning of the update that is arriving, and its size so far.
    beginning: Vec<u8>,
    bytes: usize,
}

async fn run(
    node: NodeId,
    known_nodes: u64,
    channel: Channel,
    mut orders: mpsc::UnboundedReceiver<Order>,
    updates: mpsc::UnboundedSender<Update>,
) {
    let (reports, outgoing) = mpsc::unbounded_channel();
    let mut agent = Agent {
        node,
        reports,
        sequence: 1,
        tasks: BTreeSet::new(),
        beginning: Vec::new(),
        bytes: 0,
    };
    agent.send(Report {
        sequence: 1,
        known_nodes,
        description: Some(fixtures::description(node)),
        ..Report::default()
    });
    let _roster = api::roster_client(channel.clone())
        .watch(RosterRequest {})
        .await
        .unwrap();
    let mut client = api::dispatch_client(channel);
    let mut messages = client
        .session(UnboundedReceiverStream::new(outgoing))
        .await
        .unwrap()
        .into_inner();
    let (mut beat_at, mut period) = (Instant::now(), Duration::from_secs(1));
    let mut waiting: Option<oneshot::Sender<()>> = None;
    loop {
        tokio::select! {
            message = messages.message() => {
                let message = message.unwrap().expect("the manager has ended the session");
                if let Ok(Notice::Heard { period_ms, .. }) = serde_json::from_slice(&message.notice_json) {
                    period = Duration::from_millis(period_ms);
                }
                if let Some(durable) = waiting.take_if(|_| message.acknowledged == agent.sequence) {
                    durable.send(()).unwrap();
                }
                if let Some(update) = agent.read(&message) {
                    updates.send(update).unwrap();
                }
            }
            Some((is_healthy, durable)) = orders.recv() => {
                agent.report(&[*agent.tasks.first().unwrap()], is_healthy);
                waiting = Some(durable);
            }
            () = sleep_until(beat_at) => {
                beat_at += period;
                agent.send(Report { heartbeat: Some(Heartbeat::default()), ..Report::default() });
            }
        }
    }
}

impl Agent {
    fn send(&self, report: Report) {
        let node = self.node.0;
        self.reports
            .send(Report { node, ..report }.to_message())
            .unwrap();
    }

    fn report(&mut self, tasks: &[TaskId], is_healthy: bool) {
        self.sequence += 1;
        let statuses = tasks
            .iter()
            .map(|task| (*task, fixtures::running(is_healthy, self.sequence)));
        self.send(Report {
            sequence: self.sequence,
            statuses: statuses.collect(),
            ..Report::default()
        });
    }

    /// Reads a piece of an update. After the last one, it reports all new tasks as running.
    fn read(&mut self, message: &Assignment) -> Option<Update> {
        if message.update.is_empty() {
            return None;
        }
        self.bytes += message.update.len() + FRAME_BYTES;
        if self.beginning.len() < OWN_BYTES {
            self.beginning.extend(&message.update);
        }
        if message.continues {
            return None;
        }
        let beginning = std::mem::take(&mut self.beginning);
        let mut parts = serde_json::Deserializer::from_slice(&beginning).into_iter::<Value>();
        let own = beginning
            .starts_with(br#"{"own""#)
            .then(|| parts.next().unwrap().unwrap());
        let tasks = own
            .iter()
            .flat_map(|own| own["own"]["tasks"].as_object().unwrap().keys());
        let new: Vec<TaskId> = tasks
            .map(|id| id.parse().unwrap())
            .filter(|id| self.tasks.insert(*id))
            .collect();
        if !new.is_empty() {
            self.report(&new, true);
        }
        Some(Update {
            bytes: std::mem::take(&mut self.bytes),
            new_tasks: new.len(),
        })
    }
}
