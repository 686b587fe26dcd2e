//! The session with the manager, which carries assignments and reports. It is reopened until the
//! agent stops.
//!
//! No report is kept for a lost session: the next one starts with complete assignments, from which
//! the core sees what it must report again.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use api::assignments::{Incoming, with_seen};
use api::convert::{self, Wire};
use cluster::feed::Received;
use cluster::{NodeDescription, NodeId, Notice, Position};
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tonic::transport::Channel;

use crate::core::Update;
use crate::heartbeat::Heartbeats;
use crate::limits::{SESSION, STREAM_PARTS};
use crate::machine::Machine;
use crate::outbox::{Outbox, OutgoingReport};
use crate::run::Event;

/// The session with the manager at the other end of a channel.
pub(crate) struct Session {
    pub(crate) manager: Channel,
    pub(crate) node: NodeId,
    pub(crate) machine: Machine,
    /// Changes whenever the host's routes do.
    pub(crate) routes: watch::Receiver<()>,
    /// Published ports that only other nodes serve, with the reasons.
    pub(crate) port_problems: watch::Receiver<Vec<String>>,
    /// `None` on a single machine.
    pub(crate) heartbeats: Option<Arc<Heartbeats>>,
    pub(crate) keeper: crate::keeper::Keeper,
    /// The state of the last assignments. Managers that have lost it neither serve nor remove this node.
    pub(crate) seen: Option<Position>,
    pub(crate) outbox: Arc<Outbox>,
    pub(crate) events: mpsc::Sender<Event>,
    /// Becomes true when the manager has durably stored the status that this agent found.
    pub(crate) known: watch::Sender<bool>,
    pub(crate) stopped: watch::Receiver<bool>,
}

impl Session {
    /// Runs until the agent stops.
    pub(crate) async fn run(mut self) {
        let mut stopped = self.stopped.clone();
        let heartbeats = self.heartbeats.clone();
        let stopping = async {
            // An error means that the agent was dropped.
            let _ = stopped.wait_for(|stopped| *stopped).await;
            if let Some(heartbeats) = heartbeats {
                heartbeats.announce_stop().await;
            }
        };
        tokio::select! {
            () = self.keep_open() => {}
            () = stopping => {}
        }
    }

    async fn keep_open(&mut self) {
        let (mut failures, mut incoming) = (0_u32, Incoming::default());
        let mut refusals = 0_u32;
        loop {
            let mut connected = false;
            let result = self.run_once(&mut incoming, &mut connected).await;
            let is_refused = result.as_ref().is_err_and(api::refusal::is_removal);
            refusals = if connected {
                0
            } else {
                refusals.saturating_add(is_refused.into())
            };
            if is_refused && refusals == crate::limits::REMOVED_AFTER_REFUSALS {
                tracing::warn!(
                    "this node was removed from its cluster, so it removes its containers; volumes are kept"
                );
                let nothing = Update::Complete(Default::default());
                // The receiver is dropped only when the agent stops.
                let _ = self.events.send(Event::Assigned(nothing, self.seen)).await;
            }
            match result {
                Ok(()) => tracing::debug!("the manager closed the session"),
                Err(status) => tracing::debug!(%status, "the session with the manager was lost"),
            }
            failures = if connected {
                0
            } else {
                failures.saturating_add(1)
            };
            tokio::time::sleep(reconnect_delay(failures)).await;
        }
    }

    /// Runs one session. Sets `connected` when the manager sends a message.
    async fn run_once(
        &mut self,
        incoming: &mut Incoming,
        connected: &mut bool,
    ) -> Result<(), Status> {
        let (reports, outgoing) = mpsc::channel(STREAM_PARTS);
        let mut sequence = 1;
        let mut answer = None;
        let mut provides = self.heartbeats.as_ref().map(|beats| beats.provides.clone());
        let (mut description, mut store) = (self.describe(), self.keeper.store());
        let first = convert::Report {
            known_nodes: incoming.restart(),
            description: Some(description.clone()),
            store: Some(store.borrow_and_update().clone()),
            ..self.report(OutgoingReport::default(), sequence)
        };
        // The channel is new and has room.
        let _ = reports.send(first.to_message()).await;
        let mut client = api::dispatch_client(self.manager.clone());
        let mut work = client
            .session(with_seen(ReceiverStream::new(outgoing), self.seen))
            .await?
            .into_inner();
        self.heartbeats
            .iter()
            .for_each(|beats| beats.connect(&reports));
        loop {
            let mut report = self.report(OutgoingReport::default(), sequence + 1);
            tokio::select! {
                message = work.message() => {
                    let Some(message) = message? else { return Ok(()) };
                    *connected = true;
                    let (update, notice) = incoming.read(&message)?;
                    if update.is_some() {
                        self.seen = incoming.position();
                    }
                    if answer.is_some_and(|answer| message.acknowledged >= answer) {
                        self.known.send_replace(true);
                    }
                    self.assigned(update, notice).await;
                    continue;
                }
                outgoing_report = self.outbox.take() => {
                    answer = outgoing_report.answers.then_some(report.sequence).or(answer);
                    report = self.report(outgoing_report, report.sequence);
                }
                Ok(()) = store.changed() => report.store = Some(store.borrow_and_update().clone()),
                Ok(()) = changed(&mut self.routes, &mut self.port_problems, &mut provides) => {
                    let now = self.describe();
                    if now == description {
                        continue;
                    }
                    description = now;
                    report.description = Some(description.clone());
                }
            }
            sequence = report.sequence;
            if reports.send(report.to_message()).await.is_err() {
                return Ok(());
            }
        }
    }

    /// Describes the machine as it is now.
    fn describe(&mut self) -> NodeDescription {
        self.routes.mark_unchanged();
        NodeDescription {
            port_problems: self.port_problems.borrow_and_update().clone(),
            provides: self
                .heartbeats
                .iter()
                .flat_map(|beats| beats.provides.borrow().clone())
                .collect(),
            ..self.machine.describe()
        }
    }

    async fn assigned(&self, update: Option<Received>, notice: Option<Notice>) {
        match (notice, &self.heartbeats) {
            (Some(Notice::Images(orders)), _) => self.keeper.receive(orders),
            (Some(notice), Some(heartbeats)) => heartbeats.receive(notice).await,
            _ => {}
        }
        if let Some(update) = update.map(Update::from) {
            // The receiver is dropped only when the agent stops.
            let _ = self.events.send(Event::Assigned(update, self.seen)).await;
            self.keeper.note_assignments();
        }
    }

    fn report(&self, outgoing_report: OutgoingReport, sequence: u64) -> convert::Report {
        convert::Report {
            node: self.node.0,
            sequence,
            ..outgoing_report.report
        }
    }
}

/// Waits until the description of the machine may have changed. New networks must avoid new routes, such as those of
/// another engine. The senders live as long as the agent.
async fn changed(
    routes: &mut watch::Receiver<()>,
    port_problems: &mut watch::Receiver<Vec<String>>,
    provides: &mut Option<watch::Receiver<crate::needs::Answers>>,
) -> Result<(), watch::error::RecvError> {
    tokio::select! {
        changed = routes.changed() => changed,
        changed = port_problems.changed() => changed,
        Some(changed) = async { Some(provides.as_mut()?.changed().await) } => changed,
    }
}

/// Returns a random part of a doubling delay, so that many agents do not reconnect at once. The
/// clock's nanoseconds are random enough.
fn reconnect_delay(failures: u32) -> Duration {
    let most = SESSION.delay_ms(failures);
    let nanos = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
        .subsec_nanos();
    Duration::from_millis(most / 2 + u64::from(nanos) % (most / 2 + 1))
}
