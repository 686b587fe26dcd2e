//! The main loop of the manager. Every event passes through [`Loop::handle`], and every output of the core is carried
//! out with one call.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use api::{convert, refusal};
use cluster::view::{ClusterView, StackView};
use cluster::{ChangeKind, History, NodeId, Refusal, StackName, State, Timestamp, Version};
use tokio::sync::{mpsc, oneshot, watch};
use tonic::Status;

use crate::blobs::{self, Blobs};
use crate::core::{
    Applied, AssignmentsMessage, Failure, Input, ManagerCore, Output, Persist, Report, RequestId,
    SessionId,
};
use crate::disk::DiskError;
use crate::hub::{self, Hub, WatchResult};

/// A message to an agent, or the error that ends its session.
pub(crate) type AssignmentResult = Result<api::dispatch::Assignment, Status>;

/// The events that the main loop handles.
pub(crate) enum Event {
    /// A client requests a change.
    Request {
        kind: Box<ChangeKind>,
        answer: oneshot::Sender<Result<Applied, Failure>>,
    },
    /// A client asks for the plan of a change.
    Plan {
        kind: Box<ChangeKind>,
        answer: oneshot::Sender<Result<scheduler::Plan, Refusal>>,
    },
    /// A client requests the current view of one stack or all stacks.
    List {
        stack: Option<StackName>,
        answer: oneshot::Sender<(Version, Vec<StackView>)>,
    },
    /// A client requests the history of a stack.
    History {
        stack: StackName,
        answer: oneshot::Sender<Option<History>>,
    },
    /// A client requests the cluster with its nodes; `None` on a single machine.
    Cluster {
        answer: oneshot::Sender<Option<ClusterView>>,
    },
    /// A service needs a part of the state.
    Read(Box<dyn FnOnce(&State) + Send>),
    /// A service wants to be woken after each change of the state.
    Subscribe(oneshot::Sender<watch::Receiver<()>>),
    /// A client watches one stack or all stacks.
    Watch {
        stack: Option<StackName>,
        answer: oneshot::Sender<mpsc::Receiver<WatchResult>>,
    },
    /// An agent opened a session.
    SessionOpened {
        session: SessionId,
        node: NodeId,
        agent: mpsc::Sender<AssignmentResult>,
    },
    /// An agent sent a report.
    Report {
        session: SessionId,
        report: Box<Report>,
    },
    /// An agent's session was closed.
    SessionClosed { session: SessionId },
    /// The disk thread has written everything up to this sequence number.
    Persisted(u64),
    /// The disk thread failed. Nothing can be acknowledged any longer.
    DiskFailed(DiskError),
    /// The time requested by the core has come.
    Wake,
    /// The manager must stop.
    Stop,
}

/// The status of the manager, readable without a request to the main loop.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ManagerStatus {
    /// Whether the manager accepts requests.
    pub(crate) is_leader: bool,
    /// Whether no stack exists and no source is followed. Networks and volumes that users created by hand do not need a running engine.
    pub(crate) idle: bool,
    /// Set when the main loop has stopped; contains the error if it failed.
    pub(crate) ended: Option<Option<String>>,
}

/// The state of the main loop.
pub(crate) struct Loop {
    pub(crate) core: ManagerCore,
    pub(crate) disk: mpsc::UnboundedSender<Persist>,
    /// Digests of the blobs in use, with the time of the check, for the task that removes all others.
    used_blobs: mpsc::UnboundedSender<(BTreeSet<String>, Instant)>,
    pub(crate) status: watch::Sender<ManagerStatus>,
    /// The nodes of the cluster; `None` on a single machine.
    pub(crate) members: watch::Sender<Option<BTreeSet<NodeId>>>,
    hub: Hub,
    requests: BTreeMap<RequestId, oneshot::Sender<Result<Applied, Failure>>>,
    agents: BTreeMap<SessionId, (NodeId, mpsc::Sender<AssignmentResult>)>,
    next_request: u64,
    wake_at: Option<Timestamp>,
    clock: Clock,
    stop: Option<Option<String>>,
}

impl Loop {
    pub(crate) fn new(
        core: ManagerCore,
        disk: mpsc::UnboundedSender<Persist>,
        blobs: Blobs,
        status: watch::Sender<ManagerStatus>,
    ) -> Self {
        let (used_blobs, checks) = mpsc::unbounded_channel();
        tokio::spawn(remove_unused(blobs, checks));
        Self {
            core,
            disk,
            used_blobs,
            status,
            members: watch::Sender::default(),
            hub: Hub::default(),
            requests: BTreeMap::new(),
            agents: BTreeMap::new(),
            next_request: 0,
            wake_at: None,
            clock: Clock::default(),
            stop: None,
        }
    }

    /// Runs until the manager is stopped or fails.
    pub(crate) async fn run(
        mut self,
        mut events: mpsc::Receiver<Event>,
        mut written: mpsc::UnboundedReceiver<Event>,
    ) {
        self.publish_members();
        let now = self.clock.now();
        let outputs = self.core.start(now);
        self.perform(outputs);
        self.remove_unused_blobs();
        while self.stop.is_none() {
            let event = tokio::select! {
                // Disk events come first, because other requests wait for them.
                biased;
                event = written.recv() => event.unwrap_or(Event::Stop),
                event = events.recv() => event.unwrap_or(Event::Stop),
                () = sleep_until(self.wake_at, self.clock.now()) => Event::Wake,
            };
            self.handle(event);
        }
        let ended = self.stop.take();
        self.status.send_modify(|status| {
            status.is_leader = false;
            status.ended = ended;
        });
    }

    fn handle(&mut self, event: Event) {
        let input = match event {
            Event::Request { kind, answer } => {
                let id = RequestId(self.next_request);
                self.next_request += 1;
                self.requests.insert(id, answer);
                Input::Request { id, kind: *kind }
            }
            Event::Plan { kind, answer } => {
                let now = self.clock.now();
                // Sending fails only if the client has stopped waiting. The same applies below.
                let _ = answer.send(self.core.plan(*kind, now));
                return;
            }
            Event::List { stack, answer } => {
                let _ = answer.send(hub::list(
                    stack.as_ref(),
                    self.core.state(),
                    self.core.waits(),
                ));
                return;
            }
            Event::History { stack, answer } => {
                let now = self.clock.now();
                let _ = answer.send(self.core.state().history(&stack, now));
                return;
            }
            Event::Cluster { answer } => {
                let _ = answer.send(self.core.state().cluster_view(self.core.waits()));
                return;
            }
            Event::Read(read) => return read(self.core.state()),
            Event::Subscribe(answer) => return drop(answer.send(self.hub.changed.subscribe())),
            Event::Watch { stack, answer } => {
                let _ = answer.send(self.hub.add(stack, self.core.state(), self.core.waits()));
                return;
            }
            Event::SessionOpened {
                session,
                node,
                agent,
            } => {
                self.agents.insert(session, (node, agent));
                Input::SessionOpened { session, node }
            }
            Event::Report { session, report } => Input::Report {
                session,
                report: *report,
            },
            Event::SessionClosed { session } => {
                self.agents.remove(&session);
                Input::SessionClosed { session }
            }
            Event::Persisted(sequence) => Input::Persisted(sequence),
            Event::DiskFailed(error) => {
                self.stop = Some(Some(describe(&error)));
                return;
            }
            Event::Wake => {
                self.wake_at = None;
                Input::Wake
            }
            Event::Stop => {
                self.stop = Some(None);
                return;
            }
        };
        let now = self.clock.now();
        let outputs = self.core.step(input, now);
        self.perform(outputs);
    }

    fn perform(&mut self, outputs: Vec<Output>) {
        for output in outputs {
            match output {
                Output::Persist(persist) => {
                    if self.disk.send(persist).is_err() {
                        self.stop = Some(Some(
                            "the thread that writes the log has stopped".to_owned(),
                        ));
                    }
                }
                // Managers cannot connect to each other yet. A group of one sends no messages and needs no ticks.
                Output::Send(_) => {}
                Output::Reply { id, result } => {
                    if let Some(answer) = self.requests.remove(&id) {
                        let _ = answer.send(result);
                    }
                }
                Output::Assign { session, message } => self.assign(session, message),
                Output::EndSession(session) => {
                    if let Some((node, agent)) = self.agents.remove(&session) {
                        let _ = agent.try_send(Err(self.reason_to_end(node)));
                    }
                }
                Output::Publish(changes) => {
                    self.hub
                        .publish(&changes, self.core.state(), self.core.waits());
                    let is_gone = |event: &cluster::Event| {
                        matches!(
                            event,
                            cluster::Event::ServiceGone(_)
                                | cluster::Event::TaskGone(..)
                                | cluster::Event::StackGone(_)
                                | cluster::Event::Files
                        )
                    };
                    if changes.events.iter().any(is_gone) {
                        self.remove_unused_blobs();
                    }
                    if changes.events.contains(&cluster::Event::Membership) {
                        self.publish_members();
                    }
                }
                Output::WakeAt(at) => self.wake_at = at,
                Output::Stop(reason) => self.stop = Some(Some(reason)),
            }
        }
        let state = self.core.state();
        let (is_leading, idle) = (
            self.core.is_leading(),
            state.sources.is_empty() && state.stacks.keys().all(StackName::is_standalone),
        );
        self.status.send_if_modified(|status| {
            let changed = (status.is_leader, status.idle) != (is_leading, idle);
            (status.is_leader, status.idle) = (is_leading, idle);
            changed
        });
    }

    fn publish_members(&self) {
        let state = self.core.state();
        let cluster = state.cluster.as_ref();
        let members = cluster.map(|_| state.nodes.keys().copied().collect());
        self.members.send_replace(members);
    }

    /// Returns the error that ends a session of this node.
    fn reason_to_end(&self, node: NodeId) -> Status {
        match self.core.state().is_member(node) {
            true => Status::aborted("the session was replaced, or another manager is the leader"),
            false => refusal::not_a_member(),
        }
    }

    /// Sends assignments to an agent. An agent that does not read them loses its session, and gets complete
    /// assignments in the next one. The last place in its channel is reserved for that error.
    fn assign(&mut self, session: SessionId, message: AssignmentsMessage) {
        let Some((_, agent)) = self.agents.get(&session) else {
            return;
        };
        if agent.capacity() <= 1 {
            let _ = agent.try_send(Err(Status::aborted(
                "the agent does not read its assignments",
            )));
            self.agents.remove(&session);
            return;
        }
        let AssignmentsMessage {
            complete,
            delta,
            acknowledged,
            notice,
        } = message;
        let message = convert::AssignmentsMessage {
            complete,
            delta,
            acknowledged,
            notice,
        }
        .to_message();
        // Fails only if the agent has disconnected, which [`Event::SessionClosed`] reports.
        let _ = agent.try_send(Ok(message));
    }

    /// Removes the secrets and configs that no service uses.
    fn remove_unused_blobs(&self) {
        // Cannot fail: the receiving task runs longer than the loop.
        let _ = self
            .used_blobs
            .send((blobs::referenced_digests(self.core.state()), Instant::now()));
    }
}

/// Removes unused blobs, one check after the other. An older check must not remove blobs that a newer one found in
/// use.
async fn remove_unused(
    blobs: Blobs,
    mut checks: mpsc::UnboundedReceiver<(BTreeSet<String>, Instant)>,
) {
    while let Some((used, looked_at)) = checks.recv().await {
        let blobs = blobs.clone();
        let removed =
            tokio::task::spawn_blocking(move || blobs.remove_unused(&used, looked_at)).await;
        if let Ok(Err(error)) = removed {
            tracing::warn!(%error, "cannot remove unused secrets and configs");
        }
    }
}

/// Sleeps until a point in time, or forever without one.
async fn sleep_until(until: Option<Timestamp>, now: Timestamp) {
    match until {
        Some(at) => tokio::time::sleep(Duration::from_millis(at.ms_since(now))).await,
        None => std::future::pending().await,
    }
}

/// The system clock, adjusted so that it never goes back.
#[derive(Default)]
struct Clock(Timestamp);

impl Clock {
    fn now(&mut self) -> Timestamp {
        let since = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        let now = Timestamp(u64::try_from(since.as_millis()).unwrap_or(u64::MAX));
        self.0 = self.0.max(now);
        self.0
    }
}

/// Returns an error and its causes in one line.
pub(crate) fn describe(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        text = format!("{text}: {error}");
        cause = error.source();
    }
    text
}
