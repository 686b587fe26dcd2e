//! Collects readings from the nodes for `scheduler::load`, and carries out its decisions.

use std::collections::BTreeMap;
use std::time::Duration;

use api::convert::{from_json, to_json};
use api::node::LoadMessage;
use client::Client;
use cluster::compose_spec::Metric;
use cluster::load::{PERIOD_MS, Readings, STALE_MS, Steering, Weights};
use cluster::{NodeId, State};
use scheduler::load::{Follower, Watched};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::Status;

use crate::Monitor;
use crate::limits::READINGS_WAIT;
use crate::requests::Requests;

impl Monitor {
    pub(crate) async fn follow_load(&self, client: Client) -> Result<(), Status> {
        let (answers, mut answered) = mpsc::unbounded_channel();
        let mut links = Links {
            client,
            answers,
            open: BTreeMap::new(),
            tasks: JoinSet::new(),
        };
        let (mut follower, mut weights, start) =
            (Follower::default(), Weights::new(), Instant::now());
        let (mut changes, mut requests) = (self.state.changes().await?, Requests::default());
        loop {
            changes.mark_unchanged();
            let look = |state: &State| {
                (
                    Watched::all(state),
                    Vec::from_iter(
                        state
                            .nodes
                            .keys()
                            .copied()
                            .filter(|node| state.is_up(*node)),
                    ),
                )
            };
            let (services, nodes) = self.state.read(look).await?;
            let now_ms = || start.elapsed().as_millis() as u64;
            let mut readings = requests.read(&mut links.client, &services, now_ms()).await;
            let (mut waiting, deadline) = (
                links.ask(&services, &nodes, &weights),
                Instant::now() + READINGS_WAIT,
            );
            // The answers to an earlier round must not end this one.
            while let Ok((_, late)) = answered.try_recv() {
                readings.extend(late);
            }
            while !waiting.is_empty()
                && let Ok(Some((node, more))) = timeout_at(deadline, answered.recv()).await
            {
                waiting.retain(|other| *other != node);
                readings.extend(more);
            }
            let decisions = follower.decide(&services, readings, now_ms());
            self.load.send_replace(decisions.view);
            if decisions.weights != weights {
                weights = decisions.weights;
                nodes
                    .iter()
                    .for_each(|node| links.send(*node, Vec::new(), &weights));
            }
            for change in decisions.changes {
                // The next round decides again.
                if let Err(status) = self.state.submit(change).await {
                    tracing::debug!(%status, "cannot scale a service");
                }
            }
            if services.is_empty() {
                links.open.clear();
                changes.changed().await.map_err(|_| crate::stopped())?;
            }
            // Nodes sample for their other consumers at these moments, too.
            sleep(Duration::from_millis(PERIOD_MS - api::now_ms() % PERIOD_MS)).await;
        }
    }
}

/// The streams to the nodes.
struct Links {
    client: Client,
    answers: mpsc::UnboundedSender<(NodeId, Readings)>,
    /// The newest message for each node. A node that is slow skips the others.
    open: BTreeMap<NodeId, watch::Sender<LoadMessage>>,
    tasks: JoinSet<()>,
}

impl Links {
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

    fn send(&mut self, node: NodeId, queries: Vec<(cluster::TaskId, Metric)>, weights: &Weights) {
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
