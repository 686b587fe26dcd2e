//! Exchanges readings and weights with the nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use api::convert::{from_json, to_json};
use api::node::LoadMessage;
use client::Client;
use cluster::NodeId;
use cluster::compose_spec::Metric;
use cluster::load::{Readings, STALE_MS, Steering, Weights};
use scheduler::load::Watched;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

use super::requests::Requests;
use crate::limits::READINGS_WAIT;

/// The streams to the nodes.
pub(super) struct Links {
    requests: Requests,
    answered: mpsc::UnboundedReceiver<(NodeId, Readings)>,
    client: Client,
    answers: mpsc::UnboundedSender<(NodeId, Readings)>,
    /// The newest message for each node. A node that is slow skips the others.
    open: BTreeMap<NodeId, watch::Sender<LoadMessage>>,
    tasks: JoinSet<()>,
}

impl Links {
    pub(super) fn new(client: Client) -> Self {
        let (answers, answered) = mpsc::unbounded_channel();
        Self {
            requests: Requests::default(),
            answered,
            client,
            answers,
            open: BTreeMap::new(),
            tasks: JoinSet::new(),
        }
    }

    /// Returns the readings of one round.
    pub(super) async fn measure(
        &mut self,
        services: &[Watched],
        nodes: &[NodeId],
        weights: &Weights,
        uptime_ms: u64,
    ) -> Readings {
        let mut readings = self
            .requests
            .read(&mut self.client, services, uptime_ms)
            .await;
        // The answers to an earlier round must not end this one.
        while let Ok((_, late)) = self.answered.try_recv() {
            readings.extend(late);
        }
        let mut waiting = self.ask(services, nodes, weights);
        let deadline = Instant::now() + READINGS_WAIT;
        while !waiting.is_empty()
            && let Ok(Some((node, more))) = timeout_at(deadline, self.answered.recv()).await
        {
            waiting.retain(|other| *other != node);
            readings.extend(more);
        }
        readings
    }

    pub(super) fn close(&mut self) {
        self.open.clear();
        self.requests = Requests::default();
    }

    /// Sends the queries of a round, and renews the weights. Returns the nodes that have something to read.
    fn ask(&mut self, services: &[Watched], nodes: &[NodeId], weights: &Weights) -> Vec<NodeId> {
        let mut queries = BTreeMap::<_, Vec<_>>::new();
        for (node, task, metric) in services.iter().flat_map(Watched::queries) {
            if metric != Metric::requests() {
                queries.entry(node).or_default().push((task, metric));
            }
        }
        let asked = queries.keys().copied().collect();
        for node in nodes.iter().filter(|_| !weights.is_empty()) {
            queries.entry(*node).or_default();
        }
        self.open.retain(|node, _| queries.contains_key(node));
        while self.tasks.try_join_next().is_some() {}
        queries
            .into_iter()
            .for_each(|(node, queries)| self.send(node, queries, weights));
        asked
    }

    pub(super) fn send(
        &mut self,
        node: NodeId,
        queries: Vec<(cluster::TaskId, Metric)>,
        weights: &Weights,
    ) {
        let sender = self.open.entry(node).or_default();
        if sender.is_closed() {
            self.tasks.spawn(carry(
                self.client.on(node),
                node,
                sender.subscribe(),
                self.answers.clone(),
            ));
        }
        sender.send_replace(LoadMessage {
            json: to_json(&Steering {
                queries,
                weights: weights.clone(),
            }),
        });
    }
}

/// Carries the messages of one node until it fails, or is not needed. The next message opens another stream.
async fn carry(
    mut client: Client,
    node: NodeId,
    mut messages: watch::Receiver<LoadMessage>,
    answers: mpsc::UnboundedSender<(NodeId, Readings)>,
) {
    let (outgoing, stream) = mpsc::channel(1);
    let sending = async {
        while messages.changed().await.is_ok() {
            let message = messages.borrow_and_update().clone();
            outgoing.send(message).await.ok()?;
        }
        Some(())
    };
    let receiving = async {
        let (silence, request) = (
            Duration::from_millis(STALE_MS),
            client.request(tokio_stream::wrappers::ReceiverStream::new(stream)),
        );
        let mut replies = timeout(silence, client.node.steer(request))
            .await
            .ok()?
            .ok()?
            .into_inner();
        while let Some(reply) = timeout(silence, replies.message()).await.ok()?.ok()? {
            let readings: Readings = from_json(&reply.json, "readings").ok()?;
            if !readings.is_empty() {
                answers.send((node, readings)).ok()?;
            }
        }
        Some(())
    };
    tokio::select! {
        _ = sending => {}
        _ = receiving => {}
    }
}
