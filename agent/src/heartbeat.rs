//! Sends the heartbeats of a node in a cluster, and acts on the leader's notices.
//!
//! Heartbeats have their own thread, so that an agent with much work does not seem dead.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use api::convert::{self, Wire};
use cluster::{Grant, Heartbeat, HostNeed, NodeId, NodeTimeout, Notice};
use runtime::Runtime;
use runtime::limits::{LEASE_GRACE_MS, LEASE_KILL_MS};
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::core::Input;
use crate::limits::{EXTENSION_WAIT_MS, HEARTBEAT_MS, UNANSWERED_HEARTBEATS};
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
    unanswered: u64,
    timeout: NodeTimeout,
}

impl Link {
    fn period(&self) -> Duration {
        Duration::from_millis(self.period_ms.unwrap_or(HEARTBEAT_MS))
    }

    fn is_silent(&self) -> bool {
        self.unanswered > self.timeout.scale(UNANSWERED_HEARTBEATS)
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
        (peers, net): (&Peers, &overlay_net::Net),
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
        let (is_alone, alone) = watch::channel(false);
        tasks.spawn(watch_leader(link.subscribe(), is_alone));
        let answered = link.subscribe();
        tasks.spawn(reach::watch_nodes(
            alone,
            move || answered.borrow().timeout,
            peers.clone(),
            net.clone(),
            events.clone(),
        ));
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
            Notice::Heard {
                period_ms,
                lease,
                timeout,
            } => {
                self.link.send_modify(|link| {
                    link.period_ms = Some(period_ms);
                    link.unanswered = 0;
                    link.timeout = timeout;
                });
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
                host_ops::task::spawn(async move {
                    let timeout = link.borrow().timeout;
                    let probed = Some((suspect, reach::port_answers(address, timeout).await));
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
            // A single machine gets these, too, so the session passes them on.
            Notice::Images(_) => {}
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
                .send(Event::Input(Input::Leased(grant.tasks.clone(), left_ms)))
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

/// Follows whether the leader is silent. After a power cut, the stored assignments may list nodes that are still off.
async fn watch_leader(mut link: watch::Receiver<Link>, is_alone: watch::Sender<bool>) {
    loop {
        let now = {
            let link = link.borrow_and_update();
            link.is_silent() || link.period_ms.is_none()
        };
        is_alone.send_if_modified(|known| std::mem::replace(known, now) != now);
        if link.changed().await.is_err() {
            return;
        }
    }
}
