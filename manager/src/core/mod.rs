//! The manager without disk, sockets and clock. It receives events as [`Input`] and returns actions as [`Output`].
//!
//! Invariant: the core is pure. The same inputs at the same times give the same outputs. Delays are requested with
//! [`Output::WakeAt`], and a seed replaces raft's random numbers.
//!
//! Invariant: a request succeeds only after its change is durable and part of the state.

mod batch;
mod group;
mod io;
mod liveness;
mod log;
mod members;
mod peer_message;
mod propose;
mod raft;
mod sessions;
mod stored;

use cluster::view::Waits;
use cluster::{Change, ChangeKind, Refusal, State, Timestamp};

use self::batch::{InFlight, Origin, Queue};
pub use self::io::{
    Applied, AssignmentsMessage, Failure, Input, Output, Report, RequestId, SessionId, StateChanges,
};
pub use self::members::Members;
pub use self::peer_message::PeerMessage;
use self::raft::{Group, RaftOutput};
use self::sessions::Sessions;
pub use self::stored::{LogEntry, Persist, Snapshot, Stored, Vote};
use self::stored::{changes_of, encode, state_of};
use crate::limits::{SNAPSHOT_AFTER_BYTES, SNAPSHOT_AFTER_ENTRIES};

/// The reason why a manager cannot start with its stored data.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The stored state is invalid, or another version of orc wrote it.
    #[error("cannot read the stored state")]
    State(#[source] serde_json::Error),
    /// Vote, snapshot and log contradict each other.
    #[error("the stored log contradicts itself")]
    Log(#[source] ::raft::Error),
}

/// A manager in a group. The group may consist of this manager only.
pub struct ManagerCore {
    group: Group,
    state: State,
    waits: Waits,
    /// Changes that wait for the log.
    queue: Queue,
    /// The entry that was proposed and is not committed yet.
    in_flight: Option<InFlight>,
    sessions: Sessions,
    liveness: liveness::Liveness,
    /// Whether this manager leads and has applied all entries of earlier leaders. Only then does it make decisions.
    is_leading: bool,
    /// When the scheduler must run next, even if nothing changes.
    next_check: Option<Timestamp>,
    /// Set after the state refused all decisions: the scheduler does not run again before this time.
    decide_after: Option<Timestamp>,
    /// The time of the last [`Output::WakeAt`].
    wake_at: Option<Timestamp>,
    /// The time of the last change that was applied since the start.
    changed_at: Timestamp,
    /// See [`Input::Superseded`].
    is_superseded: bool,
    stopped: bool,
}

impl ManagerCore {
    /// Creates a manager from its stored data. `id` is its number in the group and must not be 0; `seed` should
    /// differ between managers. The manager does nothing before [`ManagerCore::start`].
    ///
    /// # Errors
    /// The stored data is invalid.
    pub fn new(id: u64, seed: u64, stored: &Stored) -> Result<Self, StartError> {
        Ok(Self {
            state: state_of(&stored.snapshot).map_err(StartError::State)?,
            group: Group::new(id, seed, stored).map_err(StartError::Log)?,
            waits: Waits::default(),
            queue: Queue::default(),
            in_flight: None,
            sessions: Sessions::default(),
            liveness: liveness::Liveness::new(cluster::NodeId::of_member(id)),
            is_leading: false,
            next_check: None,
            decide_after: None,
            wake_at: None,
            changed_at: Timestamp::default(),
            is_superseded: false,
            stopped: false,
        })
    }

    /// Starts the manager. It becomes leader immediately if it is the only voter.
    pub fn start(&mut self, now: Timestamp) -> Vec<Output> {
        let mut out = Vec::new();
        let committed = self.group.drain();
        self.handle_raft_outputs(committed, &mut out);
        match self.group.start() {
            Ok(()) => self.run_until_idle(now, &mut out),
            Err(e) => self.stop(format!("cannot become leader: {e}"), &mut out),
        }
        out
    }

    /// Handles an input. `now` must never go back.
    pub fn step(&mut self, input: Input, now: Timestamp) -> Vec<Output> {
        let mut out = Vec::new();
        if self.stopped {
            return out;
        }
        match input {
            Input::Tick | Input::Peer(_) if self.is_superseded => {}
            Input::Tick => self.group.tick(),
            Input::HandOver => self.group.hand_over(),
            Input::Superseded => {
                self.is_superseded = true;
                self.group.step_down();
            }
            Input::RestartAlone(state) => self.restart_alone(*state, now, &mut out),
            Input::Peer(message) => self.group.receive(message),
            Input::Unreachable(id) => self.group.report_unreachable(id),
            Input::SnapshotSent { to, arrived } => self.group.report_snapshot(to, arrived),
            Input::Request { id, kind } => self.queue_request(id, kind, &mut out),
            Input::SessionOpened { session, node } => self.open_session(session, node, &mut out),
            Input::Report { session, report } => self.queue_report(session, report, now, &mut out),
            Input::SessionClosed { session } => self.close_session(session, now),
            Input::Persisted(sequence) => {
                let outputs = self.group.persisted(sequence);
                self.handle_raft_outputs(outputs, &mut out);
            }
            Input::Wake => {}
        }
        self.run_until_idle(now, &mut out);
        out
    }

    /// Returns the state after all committed changes.
    #[must_use]
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Returns what is waiting, with the reasons.
    #[must_use]
    pub fn waits(&self) -> &Waits {
        &self.waits
    }

    /// Returns whether this manager accepts requests and serves agents.
    #[must_use]
    pub fn is_leading(&self) -> bool {
        self.is_leading
    }

    /// Simulates a change and returns its plan.
    ///
    /// # Errors
    /// The change would be refused.
    pub fn plan(&self, kind: ChangeKind, now: Timestamp) -> Result<scheduler::Plan, Refusal> {
        scheduler::dry_run(&self.state, Change { at: now, kind })
    }

    fn queue_request(&mut self, id: RequestId, kind: ChangeKind, out: &mut Vec<Output>) {
        let failure = match (self.group.is_leader(), self.queue.has_room()) {
            (false, _) => Some(Failure::NotLeader),
            (true, false) => Some(Failure::Overloaded),
            (true, true) => None,
        };
        match failure {
            Some(failure) => out.push(Output::Reply {
                id,
                result: Err(failure),
            }),
            None => self.queue.push(kind, Origin::Request(id)),
        }
    }

    fn open_session(&mut self, session: SessionId, node: cluster::NodeId, out: &mut Vec<Output>) {
        if !self.group.is_leader() || !self.state.is_member(node) {
            out.push(Output::EndSession(session));
            return;
        }
        out.extend(self.sessions.open(session, node).map(Output::EndSession));
    }

    fn queue_report(
        &mut self,
        session: SessionId,
        report: Report,
        now: Timestamp,
        out: &mut Vec<Output>,
    ) {
        let Some(node) = self.sessions.node_of(session) else {
            return;
        };
        self.liveness
            .hear(&self.state, (node, session), report.heartbeat, now);
        if !self.queue.has_room() {
            // The agent reports everything again in its next session.
            self.close_session(session, now);
            out.push(Output::EndSession(session));
            return;
        }
        if report.resync {
            self.sessions.resync(session);
        }
        let put = |description| ChangeKind::PutNode { node, description };
        let mut kinds = Vec::from_iter(report.description.map(put));
        let has_news = !report.statuses.is_empty() || report.ended != Default::default();
        if has_news || report.sequence > 1 && self.is_returning(node) {
            kinds.push(ChangeKind::Report {
                node,
                statuses: report.statuses,
                ended: report.ended,
            });
        }
        let Some(last) = kinds.pop() else {
            self.sessions.acknowledge(session, report.sequence);
            return;
        };
        for kind in kinds {
            self.queue.push(kind, Origin::Manager);
        }
        self.queue
            .push(last, Origin::Report(session, report.sequence));
    }

    /// Handles outputs of raft and proposes entries until only new inputs can cause further progress.
    fn run_until_idle(&mut self, now: Timestamp, out: &mut Vec<Output>) {
        loop {
            if self.is_leading {
                self.maintain_members();
            }
            let outputs = self.group.drain();
            let is_idle = outputs.is_empty();
            self.handle_raft_outputs(outputs, out);
            self.update_leadership(now, out);
            if self.stopped || is_idle && !self.propose_next(now, out) {
                break;
            }
        }
        if !self.group.is_leader() {
            self.explain_waits(now, out);
        }
        if self.is_leading {
            self.sessions.send_assignments(&mut self.state, now, out);
            self.liveness.send_notices(&self.state, now, out);
        }
        self.maintain_log(out);
        self.schedule_wake(out);
    }

    fn handle_raft_outputs(&mut self, outputs: Vec<RaftOutput>, out: &mut Vec<Output>) {
        for output in outputs {
            match output {
                RaftOutput::Persist(persist) => out.push(Output::Persist(persist)),
                RaftOutput::Send(message) => out.push(Output::Send(message)),
                RaftOutput::Committed(entries) => self.apply(&entries, out),
                RaftOutput::Restored(snapshot) => match state_of(&snapshot) {
                    Ok(state) => self.replace_state(state, out),
                    Err(e) => self.stop(format!("cannot read another manager's state: {e}"), out),
                },
            }
        }
    }

    fn apply(&mut self, entries: &[LogEntry], out: &mut Vec<Output>) {
        let mut changes = StateChanges::default();
        for entry in entries {
            let origins = self.match_proposal(entry, out);
            match changes_of(entry) {
                Ok(entry_changes) => self.apply_changes(entry_changes, &origins, &mut changes, out),
                Err(e) => {
                    return self.stop(
                        format!("cannot read entry {} of the log: {e}", entry.index),
                        out,
                    );
                }
            }
        }
        self.sessions.follow(&self.state, &changes.events, out);
        if !changes.events.is_empty() {
            out.push(Output::Publish(changes));
        }
    }

    /// Applies the changes of an entry and informs their origins. All managers refuse the same changes.
    fn apply_changes(
        &mut self,
        changes: Vec<Change>,
        origins: &[Origin],
        effects: &mut StateChanges,
        out: &mut Vec<Output>,
    ) {
        let mut origins = origins.iter();
        let (mut decisions, mut refused) = (0, 0);
        for change in changes {
            let origin = origins.next().unwrap_or(&Origin::Manager);
            self.changed_at = change.at;
            let request = match change.kind {
                ChangeKind::Once(id, _) => Some(id),
                _ => None,
            };
            let result = self.state.apply(change);
            let changed = result.as_ref().is_ok_and(|events| !events.is_empty());
            match origin {
                Origin::Request(id) => {
                    let version = self.state.index;
                    let changed = changed || request.is_some_and(|id| self.state.has_applied(id));
                    let result = result.as_ref().map(|_| Applied { version, changed });
                    let result = result.map_err(|refusal| Failure::Refused(refusal.clone()));
                    out.push(Output::Reply { id: *id, result });
                }
                Origin::Report(session, sequence) => self.sessions.acknowledge(*session, *sequence),
                Origin::Decision => {
                    decisions += 1;
                    refused += u32::from(!changed);
                }
                Origin::Manager => {}
            }
            effects.events.extend(result.into_iter().flatten());
        }
        if decisions > 0 {
            self.queue.all_refused = decisions == refused && effects.events.is_empty();
        }
        if !effects.events.is_empty() {
            self.decide_after = None;
        }
    }

    /// Returns the origins of an entry that this manager proposed. If another leader's entry took its place, the
    /// requests fail.
    fn match_proposal(&mut self, entry: &LogEntry, out: &mut Vec<Output>) -> Vec<Origin> {
        let Some(proposal) = self
            .in_flight
            .take_if(|proposal| proposal.index <= entry.index)
        else {
            return Vec::new();
        };
        if (proposal.index, proposal.term) == (entry.index, entry.term) {
            return proposal.origins;
        }
        fail_requests(proposal.origins, &Failure::Unconfirmed, out);
        Vec::new()
    }

    /// Replaces a long log with a snapshot, and provides a snapshot to followers that need one.
    fn maintain_log(&mut self, out: &mut Vec<Output>) {
        let (entries, bytes) = self.group.log_size();
        let is_long = entries > SNAPSHOT_AFTER_ENTRIES || bytes > SNAPSHOT_AFTER_BYTES;
        if is_long && self.group.may_compact() {
            let persist = self.group.compact(encode(&self.state));
            out.push(Output::Persist(persist));
        }
        if self.group.take_snapshot_wanted() {
            self.group.offer(encode(&self.state));
        }
    }

    fn stop(&mut self, reason: String, out: &mut Vec<Output>) {
        self.stopped = true;
        out.push(Output::Stop(reason));
    }
}

fn fail_requests(origins: Vec<Origin>, failure: &Failure, out: &mut Vec<Output>) {
    for origin in origins {
        if let Origin::Request(id) = origin {
            out.push(Output::Reply {
                id,
                result: Err(failure.clone()),
            });
        }
    }
}

#[cfg(test)]
mod tests;
