//! The main loop of the manager. Every event passes through [`Loop::handle`], and every output of the core is carried
//! out with one call.

mod event;
mod writer;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use api::{SteadyClock, refusal};
use cluster::view::{ClusterView, StackView};
use cluster::{ChangeKind, NodeId, Refusal, StackName, Timestamp, Version};
use tokio::sync::{mpsc, oneshot, watch};
use tonic::Status;

pub(crate) use self::event::Event;
pub(crate) use self::writer::{Job, write_all};
use crate::blobs::{self, Blobs};
use crate::core::{
    Applied, AssignmentsMessage, Failure, Input, ManagerCore, Output, RequestId, SessionId,
    StateChanges,
};
use crate::disk::DiskError;
use crate::full_disks::{self, FullDisks};
use crate::group::{Group, Links};
use crate::hub::{self, Hub, Scope, WatchResult};

/// Receives the result of a request.
type Answer = oneshot::Sender<Result<Applied, Failure>>;

/// The status of the manager, readable without a request to the main loop.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ManagerStatus {
    /// Whether the manager accepts requests: it leads, or can forward them.
    pub(crate) is_ready: bool,
    /// Whether no stack exists and no source is followed. Networks and volumes that users created by hand do not need a running engine.
    pub(crate) idle: bool,
    /// Whether a write waits for space on the disk.
    pub(crate) is_disk_full: bool,
    /// Set when the main loop has stopped; contains the error if it failed.
    pub(crate) ended: Option<Option<String>>,
}

/// The state of the main loop.
pub(crate) struct Loop {
    pub(crate) core: ManagerCore,
    pub(crate) disk: mpsc::UnboundedSender<Job>,
    /// Digests of the blobs in use, with the time of the check, for the task that removes all others.
    used_blobs: mpsc::UnboundedSender<(BTreeSet<String>, Instant)>,
    pub(crate) status: watch::Sender<ManagerStatus>,
    /// The nodes of the cluster; `None` on a single machine.
    pub(crate) members: watch::Sender<Option<BTreeSet<NodeId>>>,
    may_have_unused_blobs: bool,
    is_disk_full: bool,
    full_disks: FullDisks,
    pub(crate) hub: Hub,
    requests: BTreeMap<RequestId, Answer>,
    agents: BTreeMap<SessionId, (NodeId, mpsc::Sender<api::assignments::Queued>)>,
    next_request: u64,
    wake_at: Option<Timestamp>,
    tick_at: Option<Timestamp>,
    clock: SteadyClock,
    /// `None` on a single machine.
    links: Option<Links>,
    stop: Option<Option<String>>,
}

impl Loop {
    pub(crate) fn new(
        core: ManagerCore,
        disk: mpsc::UnboundedSender<Job>,
        blobs: Blobs,
        status: watch::Sender<ManagerStatus>,
        group: Option<Group>,
        full_disks: FullDisks,
    ) -> Self {
        let (used_blobs, checks) = mpsc::unbounded_channel();
        host_ops::task::spawn(blobs.keep_only(checks));
        Self {
            core,
            disk,
            used_blobs,
            may_have_unused_blobs: true,
            status,
            members: watch::Sender::default(),
            is_disk_full: false,
            full_disks,
            hub: Hub::default(),
            requests: BTreeMap::new(),
            agents: BTreeMap::new(),
            next_request: 0,
            wake_at: None,
            tick_at: None,
            clock: SteadyClock::start(),
            links: group.map(Links::new),
            stop: None,
        }
    }

    /// Runs until the manager is stopped or fails.
    pub(crate) async fn run(
        mut self,
        mut events: mpsc::Receiver<Event>,
        mut written: mpsc::UnboundedReceiver<Event>,
        mut dropped: oneshot::Receiver<()>,
    ) {
        self.publish_members();
        let now = self.clock.now();
        let outputs = self.core.start(now);
        // The links must know the epoch before the first message, or its answer would seem to come from a recovered cluster.
        if let Some(links) = &mut self.links {
            links.update(&self.core, self.is_disk_full);
        }
        self.perform(outputs);
        while self.stop.is_none() {
            let event = tokio::select! {
                // Disk events come first, because other requests wait for them.
                biased;
                event = written.recv() => event.unwrap_or(Event::Stop),
                _ = &mut dropped => Event::Stop,
                // A stream of requests must not delay heartbeats.
                () = self.clock.sleep_until(self.tick_at) => {
                    self.tick_at = None;
                    Event::Core(Box::new(Input::Tick))
                }
                event = events.recv() => event.unwrap_or(Event::Stop),
                () = self.clock.sleep_until(self.wake_at) => Event::Wake,
            };
            if let Some(offset) = self.clock.new_offset() {
                self.handle(Event::Core(Box::new(Input::ClockSet(offset))));
            }
            self.handle(event);
            self.remove_unused_blobs();
        }
        let ended = self.stop.take();
        self.status.send_modify(|status| {
            status.is_ready = false;
            status.ended = ended;
        });
    }

    fn handle(&mut self, event: Event) {
        let input = match event {
            Event::Request { kind, answer } => return self.request(kind, answer),
            Event::Core(input) => *input,
            Event::Propose { kind, answer } => return self.propose(*kind, answer),
            Event::Query(query) => return query(self),
            Event::SessionOpened {
                session,
                node,
                known_nodes,
                seen,
                agent,
            } => {
                self.agents.insert(session, (node, agent));
                Input::SessionOpened {
                    session,
                    node,
                    known_nodes,
                    seen,
                }
            }
            Event::SessionClosed { session } => {
                self.agents.remove(&session);
                Input::SessionClosed { session }
            }
            Event::Persisted(sequence) => {
                self.is_disk_full = false;
                Input::Persisted(sequence)
            }
            Event::DiskFailed(error) => return self.handle_disk_failure(&error),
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

    fn group(&self) -> Option<&Group> {
        self.links.as_ref().map(|links| &links.group)
    }

    pub(crate) fn time_of_day(&self) -> Timestamp {
        self.core.time_of_day(self.clock.now())
    }

    /// Adds a watcher, which first gets the current state.
    pub(crate) fn watch(&mut self, scope: Scope) -> mpsc::Receiver<WatchResult> {
        self.hub.add(scope, self.core.state(), self.core.waits())
    }

    /// Returns the current view of one stack or all stacks.
    pub(crate) fn list(&self, stack: Option<&StackName>) -> (Version, Vec<StackView>) {
        let (version, mut stacks) = hub::list(stack, self.core.state(), self.core.waits());
        stacks
            .iter_mut()
            .for_each(|stack| self.core.add_details(stack));
        (version, stacks)
    }

    /// Returns the cluster with its nodes; `None` on a single machine.
    pub(crate) fn cluster_view(&self) -> Option<ClusterView> {
        let mut view = self.core.state().cluster_view(self.core.waits())?;
        view.group = self.group().map(Group::view).unwrap_or_default();
        Some(view)
    }

    /// Passes a request to the leader.
    fn request(&mut self, kind: Box<ChangeKind>, answer: Answer) {
        let decides_alone = self.core.is_alone() && self.core.is_leading();
        match self.links.as_mut().filter(|_| !decides_alone) {
            Some(links) => {
                let group = links.group.clone();
                links.spawn(async move { drop(answer.send(group.apply(*kind).await)) });
            }
            None => self.handle(Event::Propose { kind, answer }),
        }
    }

    fn propose(&mut self, kind: ChangeKind, answer: Answer) {
        if let Err(refusal) = self.check_space(&kind) {
            return drop(answer.send(Err(Failure::NoQuorum(refusal))));
        }
        let id = RequestId(self.next_request);
        self.next_request += 1;
        self.requests.insert(id, answer);
        self.handle(Event::Core(Box::new(Input::Request { id, kind })));
    }

    /// Checks that a change would not have to wait for space.
    fn check_space(&self, kind: &ChangeKind) -> Result<(), Refusal> {
        if self.is_disk_full && self.core.is_alone() {
            return Err(full_disks::log_is_full(false));
        }
        // The core sends the request on to the leader.
        if !self.core.is_leading() {
            return Ok(());
        }
        self.full_disks.check(&self.core, kind)
    }

    /// Stops the manager, unless its disk is only full. Then the write is repeated, and other managers take over.
    fn handle_disk_failure(&mut self, error: &DiskError) {
        if !error.is_disk_full() {
            self.stop = Some(Some(describe(error)));
            return;
        }
        if !std::mem::replace(&mut self.is_disk_full, true) {
            tracing::error!("{}", describe(error));
        }
        if self.core.is_alone() {
            for answer in std::mem::take(&mut self.requests).into_values() {
                let _ = answer.send(Err(Failure::NoQuorum(full_disks::log_is_full(true))));
            }
        }
        self.handle(Event::Core(Box::new(Input::HandOver)));
    }

    fn perform(&mut self, outputs: Vec<Output>) {
        for output in outputs {
            match output {
                Output::Persist(persist) => {
                    if self.disk.send(Job::Write(persist)).is_err() {
                        self.stop = Some(Some(
                            "the thread that writes the log has stopped".to_owned(),
                        ));
                    }
                }
                Output::Send(message) => {
                    if let Some(links) = &mut self.links {
                        links.send(message, &self.disk);
                    }
                }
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
                Output::Publish(changes) => self.publish(&changes),
                Output::WakeAt(at) => self.wake_at = at,
                Output::Stop(reason) => return self.stop = Some(Some(reason)),
            }
        }
        if let Some(links) = &mut self.links {
            links.update(&self.core, self.is_disk_full);
        }
        let next_tick = || Some(self.clock.now().plus_ms(self.core.tick_ms()?));
        self.tick_at = self.tick_at.or_else(next_tick);
        self.publish_status();
    }

    fn publish_status(&self) {
        let mut full_disks = self.core.full_disks().clone();
        if self.is_disk_full {
            full_disks.insert(self.full_disks.own_node);
        }
        if *self.full_disks.reported.borrow() != full_disks {
            self.full_disks.reported.send_replace(full_disks);
        }
        let state = self.core.state();
        let (is_ready, idle) = (
            self.core.is_leading() || !self.core.is_alone(),
            state.sources.is_empty()
                && state
                    .stacks
                    .iter()
                    .all(|(name, stack)| name.is_standalone() && stack.services.is_empty()),
        );
        self.status.send_if_modified(|status| {
            let before = status.clone();
            (status.is_ready, status.idle) = (is_ready, idle);
            status.is_disk_full = self.is_disk_full;
            *status != before
        });
    }

    fn publish(&mut self, changes: &StateChanges) {
        self.hub
            .publish(changes, self.core.state(), self.core.waits());
        let is_gone = |event: &cluster::Event| {
            matches!(
                event,
                cluster::Event::ServiceGone(_)
                    | cluster::Event::SpecGone
                    | cluster::Event::StackGone(_)
                    | cluster::Event::Files
            )
        };
        self.may_have_unused_blobs |= changes.events.iter().any(is_gone);
        if changes.events.contains(&cluster::Event::Membership) {
            self.publish_members();
        }

        let is_about_task = |event: &_| {
            matches!(
                event,
                cluster::Event::Task(..) | cluster::Event::TaskGone(..)
            )
        };
        if !self.core.is_alone() && !changes.events.iter().all(is_about_task) {
            self.group().inspect(|group| group.check_references());
        }
    }

    fn publish_members(&self) {
        let state = self.core.state();
        let cluster = state.cluster.as_ref();
        let members = cluster.map(|_| state.nodes.keys().copied().collect());
        // A new value wakes the connections of all nodes.
        if *self.members.borrow() != members {
            self.members.send_replace(members);
        }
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
        // Fails only if the agent has disconnected, which [`Event::SessionClosed`] reports.
        let _ = agent.try_send(Ok(Box::new(message)));
    }

    /// Removes the secrets and configs that no service uses.
    fn remove_unused_blobs(&mut self) {
        // Right after a start, the state may lack acknowledged changes, whose blobs must stay.
        if !self.core.has_replayed_log() || !std::mem::take(&mut self.may_have_unused_blobs) {
            return;
        }
        // Cannot fail: the receiving task runs longer than the loop.
        let _ = self
            .used_blobs
            .send((blobs::referenced_digests(self.core.state()), Instant::now()));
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
