//! Collects the usage of nodes and containers for plots, while a page is open.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::zip;
use std::ops::RangeInclusive;
use std::time::Duration;

use api::node::{Done, RecordedReply, StatsReply};
use client::Client;
use cluster::load::{PERIOD_MS, STALE_MS};
use cluster::{NodeId, NodeState, ServiceKey, StackName};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::{MissedTickBehavior, sleep, timeout};

use crate::Ui;
use crate::limits::{LINGER, SAMPLED_NODES};
use crate::model::Model;
use crate::series::Series;

/// The usage that the plots show.
#[derive(Default)]
pub(crate) struct Usage {
    /// By the service and the slot of a replica, and by its node. `None` is that whole node.
    pub(crate) series: BTreeMap<(Option<Replica>, NodeId), Series>,
    /// The nodes that could record, but do not.
    pub(crate) unrecorded: BTreeSet<NodeId>,
}

pub(crate) type Replica = (ServiceKey, u32);

impl Usage {
    /// Returns the series of some replicas of a service, on all nodes.
    pub(crate) fn of(
        &self,
        key: &ServiceKey,
        slots: RangeInclusive<u32>,
    ) -> impl Iterator<Item = &Series> + use<'_> {
        let bound = |slot: &u32, node| (Some((key.clone(), *slot)), NodeId(node));
        let found = self
            .series
            .range(bound(slots.start(), 0)..=bound(slots.end(), u64::MAX));
        found.map(|(_, series)| series)
    }

    /// Times are those of this host, because the clocks of nodes may differ.
    fn add_recorded(&mut self, node: NodeId, reply: RecordedReply) {
        self.unrecorded.extend((!reply.is_on).then_some(node));
        for own in reply.series {
            let key = ServiceKey::new(&StackName(own.stack), &own.service);
            let replica = (!own.service.is_empty()).then_some((key, own.slot));
            let (series, now_ms) = (
                self.series.entry((replica, node)).or_default(),
                api::now_ms(),
            );
            for (age_ms, point) in zip(own.ages_ms, zip(own.processors, own.bytes)) {
                series.add(now_ms.saturating_sub(age_ms.into()), point.into());
            }
        }
    }
}

fn add(model: &mut Model, node: NodeId, before: &StatsReply, now: &StatsReply) {
    let services = model
        .stacks
        .values()
        .flat_map(|stack| stack.services.values());
    let tasks = services.flat_map(|service| service.tasks.values().map(|view| &view.task));
    let tasks = BTreeMap::from_iter(
        tasks
            .filter(|task| task.node == node)
            .map(|task| (task.id, task)),
    );
    let replica = |id: &str| {
        tasks
            .get(&id.parse().ok()?)
            .map(|task| (task.service.clone(), task.slot))
    };
    let (series, now_ms) = (&mut model.usage.series, api::now_ms());
    for (replica, point) in now.usage_since(before, replica) {
        series
            .entry((replica, node))
            .or_default()
            .add(now_ms, point.into());
    }
    series.retain(|(_, own), series| *own != node || series.expire(now_ms));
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
                () = unseen => self.model.send_modify(|model| model.usage = Usage::default()),
                _ = async { tokio::join!(self.sample_all(), self.follow_leader(), self.follow_pulse()) } => {}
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
                    self.model.send_modify(|model| _ = model.usage.unrecorded.remove(&node));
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
        if let Ok(Ok(reply)) = timeout(silence, client.node.recorded(client.request(Done {}))).await
        {
            self.model
                .send_modify(|model| model.usage.add_recorded(node, reply.into_inner()));
        }
        let mut last = None;
        if let Ok(Ok(mut replies)) = timeout(silence, client.node.watch_stats(request)).await {
            while let Ok(Ok(Some(reply))) = timeout(silence, replies.get_mut().message()).await {
                if let Some(last) = &last {
                    self.model
                        .send_modify(|model| add(model, node, last, &reply));
                }
                last = Some(reply);
            }
        }
        node
    }

    /// Problems, the reasons for scaling and the silence of managers change without the state.
    async fn follow_leader(&self) {
        loop {
            let (client, follows_load) = {
                let model = self.model.borrow();
                (
                    model.client.clone(),
                    model
                        .stacks
                        .values()
                        .any(cluster::view::StackView::follows_load),
                )
            };
            if let Some(mut client) = client {
                let warnings = client::report::Messages::default();
                let load = client.load(follows_load, &warnings).await;
                self.model.send_modify(|model| model.load = load);
                if let Ok(Ok(routes)) =
                    timeout(Duration::from_millis(STALE_MS), client.routes(false)).await
                {
                    self.model.send_modify(|model| model.routes = Some(routes));
                }
                if let Ok(Ok(jobs)) = timeout(Duration::from_millis(STALE_MS), client.jobs()).await
                {
                    self.model.send_modify(|model| model.jobs = Some(jobs));
                }

                let outlook = client.outlook(&warnings).await;
                self.model.send_modify(|model| {
                    (model.outlook, model.omissions) = (outlook, warnings.into_texts());
                });
                self.read_details(client).await;
            }
            // The leader decides once in each period, and no watch carries its reasons.
            sleep(Duration::from_millis(PERIOD_MS)).await;
        }
    }
}
