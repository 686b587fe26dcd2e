//! Collects the usage of nodes and containers for plots, while a page is open.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use api::node::{Done, StatsReply};
use client::Client;
use cluster::load::{PERIOD_MS, STALE_MS};
use cluster::{NodeId, NodeState, TaskId};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::{MissedTickBehavior, sleep, timeout};

use crate::Ui;
use crate::limits::{LINGER, SAMPLED_NODES, SAMPLES};

/// The recent usage of a node or a container, the oldest first.
#[derive(Default)]
pub(crate) struct Series {
    /// The time of the last sample, and the processor's milliseconds until then.
    last: Option<(u64, f64)>,
    /// The processors in use.
    pub(crate) cpu: VecDeque<f64>,
    /// The bytes in use.
    pub(crate) memory: VecDeque<f64>,
}

impl Series {
    fn add(&mut self, at_ms: u64, busy_ms: f64, bytes: u64) {
        let push = |values: &mut VecDeque<f64>, value| {
            values.drain(..(values.len() + 1).saturating_sub(SAMPLES));
            values.push_back(value);
        };
        if let Some((before_ms, busy_before)) = self
            .last
            .replace((at_ms, busy_ms))
            .filter(|(before, _)| *before < at_ms)
        {
            push(
                &mut self.cpu,
                (busy_ms - busy_before).max(0.0) / (at_ms - before_ms) as f64,
            );
        }
        push(&mut self.memory, bytes as f64);
    }
}

/// The series of each node that is sampled, with those of its tasks.
pub(crate) type Usage = BTreeMap<NodeId, (Series, BTreeMap<TaskId, Series>)>;

fn add(usage: &mut Usage, node: NodeId, reply: &StatsReply) {
    let (own, tasks) = usage.entry(node).or_default();
    own.add(
        reply.at_ms,
        reply.machine_busy_ms as f64,
        reply.machine_used_bytes,
    );
    let mut before = std::mem::take(tasks);
    for (task, sample) in reply
        .tasks
        .iter()
        .filter_map(|sample| Some((sample.task.parse().ok()?, sample)))
    {
        let series = tasks
            .entry(task)
            .or_insert(before.remove(&task).unwrap_or_default());
        series.add(
            sample.at_ms,
            sample.cpu_nanos as f64 / 1e6,
            sample.memory_bytes,
        );
    }
}

impl Ui {
    /// Never returns.
    pub(crate) async fn follow_usage(&self) {
        loop {
            self.opened.notified().await;
            let unseen = async {
                while !self.viewers.is_closed() {
                    self.viewers.closed().await;
                    // A click on a link closes one page before it opens the next.
                    sleep(LINGER).await;
                }
            };
            tokio::select! {
                biased;
                () = unseen => self.model.send_modify(|model| model.usage.clear()),
                _ = async { tokio::join!(self.sample_all(), self.follow_leader()) } => {}
            }
        }
    }

    /// Keeps a stream to each node open, and opens it again after a failure.
    async fn sample_all(&self) {
        let (mut streams, mut open) = (FuturesUnordered::new(), Vec::new());
        let mut ticks = tokio::time::interval(Duration::from_millis(PERIOD_MS));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                Some(node) = streams.next() => {
                    open.retain(|other| *other != node);
                    self.model.send_modify(|model| drop(model.usage.remove(&node)));
                }
                _ = ticks.tick() => {
                    let model = self.model.borrow();
                    let ready = model.nodes.values().filter(|node| node.state == NodeState::Ready).take(SAMPLED_NODES);
                    for (node, client) in ready.filter_map(|node| Some((node.id, model.client.as_ref()?))) {
                        if !open.contains(&node) {
                            open.push(node);
                            streams.push(self.sample(client.on(node), node));
                        }
                    }
                }
            }
        }
    }

    /// Returns the node when its stream has ended.
    async fn sample(&self, mut client: Client, node: NodeId) -> NodeId {
        let (silence, request) = (Duration::from_millis(STALE_MS), client.request(Done {}));
        if let Ok(Ok(mut replies)) = timeout(silence, client.node.watch_stats(request)).await {
            while let Ok(Ok(Some(reply))) = timeout(silence, replies.get_mut().message()).await {
                self.model
                    .send_modify(|model| add(&mut model.usage, node, &reply));
            }
        }
        node
    }

    /// The reasons for scaling, the checks of sources and the silence of managers change without the state.
    async fn follow_leader(&self) {
        loop {
            let (client, follows_load, has_details) = {
                let model = self.model.borrow();
                (
                    model.client.clone(),
                    model
                        .stacks
                        .values()
                        .any(cluster::view::StackView::follows_load),
                    model.cluster.is_some() || !model.sources.is_empty(),
                )
            };
            if let Some(mut client) = client {
                let load = client.load(follows_load).await;
                self.model.send_modify(|model| model.load = load);
                if let Ok(Ok(routes)) =
                    timeout(Duration::from_millis(STALE_MS), client.routes(false)).await
                {
                    self.model.send_modify(|model| model.routes = routes);
                }
                if let Ok(Ok(jobs)) = timeout(Duration::from_millis(STALE_MS), client.jobs()).await
                {
                    self.model.send_modify(|model| model.jobs = jobs);
                }
                if has_details {
                    self.read_details(client).await;
                }
            }
            // The leader decides once in each period, and no watch carries its reasons.
            sleep(Duration::from_millis(PERIOD_MS)).await;
        }
    }
}
