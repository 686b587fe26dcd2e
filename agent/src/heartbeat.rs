//! Sends the heartbeats of a node in a cluster, and acts on the leader's notices.
//!
//! Heartbeats have their own thread, so that an agent with much work does not seem dead.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use api::convert::{self, Wire};
use cluster::{Grant, Heartbeat, HostNeed, NodeId, Notice};
use futures_util::future::join_all;
use runtime::Runtime;
use runtime::limits::{LEASE_GRACE_MS, LEASE_KILL_MS};
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::core::Input;
use crate::limits::{EXTENSION_WAIT_MS, HEARTBEAT_MS, PEERS_AT_ONCE, UNANSWERED_HEARTBEATS};
use crate::peers::Peers;
use crate::run::Event;
use crate::{chain, needs, reach};

/// The state of the heartbeats.
#[derive(Default)]
struct Link {
    /// The way to the leader while a session is open.
    reports: Option<mpsc::WeakSender<api::dispatch::Report>>,
    /// The leader's last answer, if any.
    period_ms: Option<u64>,
    /// The last lease in this session.
    lease: Option<Grant>,
    unanswered: u32,
}

impl Link {
    fn period(&self) -> Duration {
        Duration::from_millis(self.period_ms.unwrap_or(HEARTBEAT_MS))
    }

    fn is_silent(&self) -> bool {
        self.unanswered > UNANSWERED_HEARTBEATS
    }

    /// Sends a heartbeat. Returns whether a session has taken it. If its queue is full, those reports count as heartbeats.
    fn send(&self, node: NodeId, news: Heartbeat) -> bool {
        let heartbeat = Heartbeat {
            uptime_ms: runtime::uptime_ms(),
            has_normal_lease: self.lease.as_ref().is_some_and(|lease| !lease.is_extended),
            ..news
        };
        let report = convert::Report {
            node: node.0,
            heartbeat: Some(heartbeat),
            ..convert::Report::default()
        };
        let reports = self.reports.as_ref().and_then(mpsc::WeakSender::upgrade);
        reports.is_some_and(|reports| reports.try_send(report.to_message()).is_ok())
    }
}

/// The heartbeats of this node. They end when the value is dropped.
pub(crate) struct Heartbeats {
    node: NodeId,
    link: Arc<watch::Sender<Link>>,
    runtime: Runtime,
    events: mpsc::Sender<Event>,
    needs: watch::Sender<BTreeSet<HostNeed>>,
    /// The answers to the leader's questions about this host.
    pub(crate) provides: watch::Receiver<needs::Answers>,
    may_stop: Notify,
    _tasks: JoinSet<()>,
}

impl Heartbeats {
    /// Starts the heartbeats. A single machine has none, and its containers need no lease.
    pub(crate) fn start(
        config: &crate::AgentConfig,
        runtime: &Runtime,
        backend: &crate::backend::Containers,
        peers: &Peers,
        events: &mpsc::Sender<Event>,
    ) -> Result<Option<Arc<Self>>, crate::Error> {
        if config.member.is_none() {
            runtime.set_lease(None)?;
            return Ok(None);
        }
        let link = Arc::new(watch::Sender::<Link>::default());
        let (node, weak) = (config.node, Arc::downgrade(&link));
        let beat = move |link: Arc<watch::Sender<Link>>| {
            link.send_modify(|link| link.unanswered = link.unanswered.saturating_add(1));
            let link = link.borrow();
            link.send(node, Heartbeat::default());
            link.period()
        };
        let thread = std::thread::Builder::new().name("heartbeats".to_owned());
        let started = thread.spawn(move || {
            while let Some(period) = weak.upgrade().map(beat) {
                std::thread::sleep(period);
            }
        });
        started.map_err(crate::Error::Heartbeats)?;
        let (needs, asked) = watch::channel(BTreeSet::new());
        let (answers, provides) = watch::channel(Vec::new());
        let mut tasks = JoinSet::new();
        tasks.spawn(needs::answer(
            runtime.clone(),
            backend.clone(),
            asked,
            answers,
        ));
        tasks.spawn(watch_peers(link.subscribe(), peers.clone(), events.clone()));
        Ok(Some(Arc::new(Self {
            node,
            link,
            runtime: runtime.clone(),
            events: events.clone(),
            needs,
            provides,
            may_stop: Notify::new(),
            _tasks: tasks,
        })))
    }

    /// Sends the heartbeats over a new session, the first one at once.
    pub(crate) fn connect(&self, reports: &mpsc::Sender<api::dispatch::Report>) {
        self.link
            .send_modify(|link| (link.reports, link.lease) = (Some(reports.downgrade()), None));
        self.link.borrow().send(self.node, Heartbeat::default());
    }

    /// Acts on a notice of the leader.
    pub(crate) async fn receive(&self, notice: Notice) {
        match notice {
            Notice::Heard { period_ms, lease } => {
                self.link
                    .send_modify(|link| (link.period_ms, link.unanswered) = (Some(period_ms), 0));
                if let Some(grant) = lease
                    && let Err(error) = self.renew(grant).await
                {
                    tracing::error!(
                        "cannot renew the lease of exclusive tasks: {}",
                        chain(&error)
                    );
                }
            }
            Notice::Probe(suspect, address) => {
                let (link, node) = (self.link.clone(), self.node);
                tokio::spawn(async move {
                    let probed = Some((suspect, reach::port_answers(address).await));
                    link.borrow().send(
                        node,
                        Heartbeat {
                            probed,
                            ..Heartbeat::default()
                        },
                    );
                });
            }
            Notice::Needs(needs) => _ = self.needs.send_replace(needs),
            Notice::MayStop => self.may_stop.notify_one(),
        }
    }

    /// Passes a lease on to the shims, and then to the core, which may start containers.
    async fn renew(&self, grant: Grant) -> runtime::Result<()> {
        let had_none = self
            .link
            .borrow()
            .lease
            .as_ref()
            .is_some_and(|old| old.tasks.is_empty());
        if !(had_none && grant.tasks.is_empty()) {
            let containers = grant.tasks.iter().map(ToString::to_string).collect();
            let until_ms = grant.until_ms;
            self.runtime.set_lease(Some(&runtime::Lease {
                containers,
                until_ms,
            }))?;
            let left_ms =
                until_ms.saturating_sub(runtime::uptime_ms() + LEASE_GRACE_MS + LEASE_KILL_MS);
            // The receiver is dropped only when the agent stops.
            let _ = self
                .events
                .send(Event::News(Input::Leased(grant.tasks.clone(), left_ms)))
                .await;
        }
        self.link.send_modify(|link| link.lease = Some(grant));
        Ok(())
    }

    /// Asks the leader to extend the leases that nobody renews while this engine is stopped.
    pub(crate) async fn announce_stop(&self) {
        let heartbeat = Heartbeat {
            is_stopping: true,
            ..Heartbeat::default()
        };
        let has_leader = self.link.borrow().lease.is_some();
        if has_leader && self.link.borrow().send(self.node, heartbeat) {
            // Without an answer, the normal leases remain.
            let _ = timeout(
                Duration::from_millis(EXTENSION_WAIT_MS),
                self.may_stop.notified(),
            )
            .await;
        }
    }
}

/// Does the leader's work while it is silent: finds the nodes that must get no connections.
async fn watch_peers(mut link: watch::Receiver<Link>, peers: Peers, events: mpsc::Sender<Event>) {
    // After a power cut, the stored assignments may list nodes that are still off.
    let is_alone = |link: &Link| link.is_silent() || link.period_ms.is_none();
    while link.wait_for(is_alone).await.is_ok() {
        tokio::select! {
            () = probe_peers(&peers, &events) => {}
            _ = link.wait_for(|link| !is_alone(link)) => {}
        }
        let _ = events
            .send(Event::News(Input::Unreachable(BTreeSet::new())))
            .await;
    }
}

/// Probes the other nodes forever, a few at a time.
async fn probe_peers(peers: &Peers, events: &mpsc::Sender<Event>) {
    let (mut unreachable, mut queue) = (BTreeSet::new(), Vec::new());
    loop {
        sleep(Duration::from_millis(HEARTBEAT_MS / 2)).await;
        if queue.is_empty() {
            queue = peers.addresses();
        }
        let next = queue.split_off(queue.len().saturating_sub(PEERS_AT_ONCE));
        let answers = join_all(
            next.iter()
                .map(|(_, address)| reach::port_answers(*address)),
        )
        .await;
        let mut has_changed = false;
        for ((node, _), answers) in next.into_iter().zip(answers) {
            has_changed |= if answers {
                unreachable.remove(&node)
            } else {
                unreachable.insert(node)
            };
        }
        if has_changed {
            let _ = events
                .send(Event::News(Input::Unreachable(unreachable.clone())))
                .await;
        }
    }
}
