//! Sends Raft messages to the other managers, and finds out which of them answer.

use std::collections::BTreeMap;
use std::time::Duration;

use api::managers::replication_client::ReplicationClient;
use api::managers::{Batch, Delivered};
use cluster::view::ManagerFault;
use cluster::{NodeId, Timestamp};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::transport::Channel;

use super::{Group, lock, release, set};
use crate::core::{Input, ManagerCore, PeerMessage};
use crate::limits::{
    MAX_PEER_MESSAGE_BYTES, MAX_PEER_MESSAGES, MAX_STATE_BYTES, PEER_TIMEOUT, PING_INTERVAL,
    SLOWEST_LINK,
};
use crate::run::Job;

/// The main loop's connections to the other managers. Dropping this value ends all their work.
pub(crate) struct Links {
    pub(crate) group: Group,
    queues: BTreeMap<NodeId, mpsc::Sender<PeerMessage>>,
    tasks: JoinSet<()>,
    /// The reason why this manager cannot accept changes.
    problem: Option<ManagerFault>,
    /// The facts that the published view depends on. Most steps of the core change none of them.
    published: Option<(u64, Option<u64>, bool, bool)>,
}

impl Links {
    pub(crate) fn new(group: Group) -> Self {
        let mut tasks = JoinSet::new();
        tasks.spawn(group.clone().fetch_missing_blobs());
        tasks.spawn(group.clone().watch_epoch());
        Self {
            group,
            queues: BTreeMap::new(),
            tasks,
            problem: None,
            published: None,
        }
    }

    /// Publishes the core's view of the group, and connects to new members.
    pub(crate) fn update(&mut self, core: &ManagerCore, is_disk_full: bool) {
        let problem = match is_disk_full {
            true => Some(ManagerFault::DiskFull),
            false => core.fault(),
        };
        if set(&mut self.problem, problem) {
            let text = problem.map(ManagerFault::text);
            text.inspect(|text| tracing::error!("this manager {text}"));
            self.group
                .set_problem(self.group.node(), text.map(str::to_owned));
        }
        let progress = (
            core.applied(),
            core.leader(),
            core.is_leading(),
            problem.is_some(),
        );
        if set(&mut self.published, Some(progress)) {
            self.group.update(core);
        }
        while self.tasks.try_join_next().is_some() {}
        self.queues.retain(|_, queue| !queue.is_closed());
        for node in core.members().all().map(NodeId::of_member) {
            if node != self.group.node() {
                self.queue(node);
            }
        }
    }

    /// Sends a message, unless too many wait already. Raft repeats lost messages.
    pub(crate) fn send(&mut self, message: PeerMessage, disk: &mpsc::UnboundedSender<Job>) {
        if message.snapshot.is_none() {
            return drop(self.queue(NodeId::of_member(message.to)).try_send(message));
        }
        let (answer, snapshot) = oneshot::channel();
        // Fails only if the manager stops.
        let _ = disk.send(Job::ReadSnapshot(answer));
        let group = self.group.clone();
        self.spawn(async move {
            if let Ok(snapshot) = snapshot.await {
                group.send_snapshot(message, snapshot).await;
            }
        });
    }

    /// Runs work beside the main loop, until it is done or the loop stops.
    pub(crate) fn spawn(&mut self, work: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(work);
    }

    fn queue(&mut self, node: NodeId) -> &mpsc::Sender<PeerMessage> {
        self.queues.entry(node).or_insert_with(|| {
            let (queue, messages) = mpsc::channel(MAX_PEER_MESSAGES);
            self.tasks
                .spawn(self.group.clone().run_link(node, messages));
            queue
        })
    }
}

impl Group {
    /// Delivers messages to a manager, one batch at a time. Returns when that manager has left the group.
    async fn run_link(self, node: NodeId, mut queue: mpsc::Receiver<PeerMessage>) {
        let mut client = self.link_to(node);
        let mut answered_at = api::now();
        let mut was_refused = false;
        loop {
            let (messages, bytes) = next_batch(&mut queue).await;
            let receiver = messages.last().map(|message| message.to);
            if receiver.is_none() && !self.0.view.borrow().members.contains_key(&node) {
                self.set_problem(node, None);
                return self.set_silent(node, None);
            }
            let address = self.0.config.address.to_string();
            let batch = Batch {
                epoch: self.epoch(),
                address,
                messages,
                release: release::own(),
            };
            let answer = timeout(self.time_for(bytes), client.deliver(batch)).await;
            let is_refused =
                matches!(&answer, Ok(Err(status)) if api::refusal::is_not_a_member(status));
            if set(&mut was_refused, is_refused) {
                let text = ManagerFault::RefusesThisManager.text();
                self.set_problem(node, is_refused.then(|| text.to_owned()));
            }
            if let Ok(Ok(reply)) = answer {
                answered_at = api::now();
                self.record_answer(node, reply.into_inner()).await;
                continue;
            }
            self.set_silent(node, Some(answered_at));
            if self.0.view.borrow().has_other_release(node) {
                // It may be in the middle of its own upgrade.
                self.set_problem(node, None);
            }
            if let Some(receiver) = receiver {
                self.input(Input::Unreachable(receiver)).await;
            }
            // A manager cannot announce its return.
            tokio::time::sleep(PING_INTERVAL).await;
            while queue.try_recv().is_ok() {}
            client = self.link_to(node);
        }
    }

    fn link_to(&self, node: NodeId) -> ReplicationClient<Channel> {
        api::replication_client(self.connect(node)).max_encoding_message_size(MAX_STATE_BYTES)
    }

    /// Returns how long another manager may take to receive data and answer. A shorter time would break the links between
    /// slow managers, however long their election timeout is.
    pub(super) fn time_for(&self, bytes: usize) -> Duration {
        let answer = PEER_TIMEOUT.max(self.election_timeout() * 4 / 5);
        answer + Duration::from_millis((bytes / SLOWEST_LINK) as u64)
    }

    async fn record_answer(&self, node: NodeId, reply: Delivered) {
        self.set_silent(node, None);
        match release::mismatch(&reply.release) {
            Some(mismatch) => {
                self.set_problem(node, Some(mismatch.of_other.text().to_owned()));
                self.input(Input::OtherRelease(node)).await;
            }
            None => self.set_problem(node, Some(reply.problem).filter(|text| !text.is_empty())),
        }
        if let Ok(address) = reply.address.parse()
            && reply.epoch > self.epoch()
        {
            self.give_way(address).await;
        }
    }

    fn set_silent(&self, node: NodeId, since: Option<Timestamp>) {
        if since.is_some() != self.0.view.borrow().silent.contains_key(&node) {
            // The old connection is broken, or leads to an old address.
            lock(&self.0.channels).retain(|(other, _), _| *other != node);
            self.0.view.send_modify(|view| match since {
                Some(since) => _ = view.silent.insert(node, since),
                None => _ = view.silent.remove(&node),
            });
        }
    }
}

/// Returns the waiting messages and the size of their entries. Returns none if it is time for a ping.
async fn next_batch(queue: &mut mpsc::Receiver<PeerMessage>) -> (Vec<PeerMessage>, usize) {
    let (mut messages, mut bytes) = (Vec::new(), 0);
    let mut next = timeout(PING_INTERVAL, queue.recv()).await.ok().flatten();
    while let Some(message) = next {
        bytes += message
            .entries
            .iter()
            .map(|entry| entry.data.len())
            .sum::<usize>();
        messages.push(message);
        if bytes as u64 >= MAX_PEER_MESSAGE_BYTES {
            break;
        }
        next = queue.try_recv().ok();
    }
    (messages, bytes)
}
