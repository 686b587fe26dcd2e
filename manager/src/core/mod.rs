//! The manager without disk, sockets and clock. It receives events as [`Input`] and returns actions as [`Output`].
//!
//! Invariant: the core is pure. The same inputs at the same times give the same outputs. Delays are requested with
//! [`Output::WakeAt`], and a seed replaces raft's random numbers.
//!
//! Invariant: a request succeeds only after its change is durable and part of the state.
//!
//! Invariant: only the leader runs rules, and only on its draft. The state changes only by the rows in committed entries.

mod batch;
mod clock;
mod draft;
mod group;
mod images;
mod io;
mod liveness;
mod log;
mod members;
mod migration;
mod peer_message;
mod propose;
mod raft;
mod reports;
mod rows;
mod sessions;
mod stored;

use cluster::rows::RowsError;
use cluster::view::Waits;
use cluster::{ChangeKind, ClockOffset, State, Timestamp};

use self::batch::{Origin, Queue};
use self::draft::InFlight;
pub use self::draft::Rules;
pub use self::io::{
    Applied, AssignmentsMessage, Failure, Input, Output, Report, RequestId, SessionId, StateChanges,
};
pub(crate) use self::liveness::period_ms;
pub use self::members::Members;
pub use self::peer_message::PeerMessage;
use self::raft::{Group, RaftOutput};
use self::sessions::Sessions;
pub use self::stored::{Content, LogEntry, Persist, Snapshot, Stored, Vote};

/// The reason why a manager cannot start with its stored data.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The stored state is invalid, or another version of orc wrote it.
    #[error("cannot read the stored state")]
    State(#[source] RowsError),
    /// Vote, snapshot and log contradict each other.
    #[error("the stored log contradicts itself")]
    Log(#[source] ::raft::Error),
}

/// A manager in a group. The group may consist of this manager only.
pub struct ManagerCore {
    group: Group,
    state: State,
    rows: rows::StateRows,
    /// On the leader: the state with the changes that are not committed yet.
    draft: Option<Box<State>>,
    rules: Rules,
    /// The state in a snapshot, while raft decides whether to accept it.
    received: Option<Box<(rows::StateRows, State)>>,
    waits: Waits,
    queue: Queue,
    in_flight: Option<InFlight>,
    sessions: Sessions,
    reports: reports::Reports,
    liveness: liveness::Liveness,
    /// Whether this manager leads and has applied all entries of earlier leaders. Only then does it make decisions.
    is_leading: bool,
    /// The time of day at which the scheduler must run next, even if nothing changes.
    next_check: Option<Timestamp>,
    /// Set after the state refused all decisions: the scheduler does not run again before this time.
    decide_after: Option<Timestamp>,
    /// The time of the last [`Output::WakeAt`].
    wake_at: Option<Timestamp>,
    /// The offset of the system clock, until it applies.
    new_clock: Option<ClockOffset>,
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
        let committed = stored.entries.iter();
        let committed = committed.take_while(|entry| entry.index <= stored.vote.committed);
        let (rows, state) =
            rows::StateRows::open(&stored.snapshot.rows, committed).map_err(StartError::State)?;
        Ok(Self {
            state,
            rows,
            draft: None,
            rules: Box::new(State::apply),
            received: None,
            reports: reports::Reports::default(),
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
            new_clock: None,
            is_superseded: false,
            stopped: false,
        })
    }

    /// Replaces [`State::apply`] for the changes that this manager runs as the leader. The simulator watches and varies it.
    #[must_use]
    pub fn with_rules(self, rules: Rules) -> Self {
        Self { rules, ..self }
    }

    /// Starts the manager. The only voter becomes the leader as soon as it has compared its log with the standbys.
    pub fn start(&mut self, now: Timestamp) -> Vec<Output> {
        let mut out = Vec::new();
        let committed = self.group.drain();
        self.handle_raft_outputs(committed, &mut out);
        let started = match self.is_alone() {
            true => self.group.start(),
            false => {
                self.group.compare_logs();
                Ok(())
            }
        };
        match started {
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
            Input::Peer(message) => self.receive(message, &mut out),
            Input::Unreachable(id) => self.group.report_unreachable(id),
            Input::OtherRelease(node) => self.group.report_other_release(node),
            Input::SnapshotSent { to, arrived } => self.group.report_snapshot(to, arrived),
            Input::Request { id, kind } => self.queue_request(id, kind, &mut out),
            Input::SessionOpened {
                session,
                node,
                known_nodes,
                seen,
            } => self.open_session(session, node, known_nodes, seen, &mut out),
            Input::Report { session, report } => self.queue_report(session, report, now, &mut out),
            Input::SessionClosed { session } => self.close_session(session, now),
            Input::Persisted(sequence) => {
                let outputs = self.group.persisted(sequence);
                self.handle_raft_outputs(outputs, &mut out);
            }
            Input::ClockSet(offset) => self.new_clock = Some(offset),
            Input::Wake => {}
        }
        self.follow_clock();
        if let Err(e) = self.group.finish_start(now) {
            self.stop(format!("cannot become leader: {e}"), &mut out);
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

    fn queue_request(&mut self, id: RequestId, kind: ChangeKind, out: &mut Vec<Output>) {
        match (self.group.is_leader(), self.queue.has_room()) {
            (false, _) => fail_requests([id], &Failure::NotLeader, out),
            (true, false) => fail_requests([id], &Failure::Overloaded, out),
            (true, true) => self.queue.push(kind, Origin::Request(id)),
        }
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
        self.save_rows(out);
        self.schedule_wake(out);
    }

    fn handle_raft_outputs(&mut self, outputs: Vec<RaftOutput>, out: &mut Vec<Output>) {
        for output in outputs {
            match output {
                RaftOutput::Persist(persist) => out.push(Output::Persist(persist)),
                RaftOutput::Send(message) => out.push(Output::Send(message)),
                RaftOutput::Confirmed(number) => self.finish_confirmation(number, out),
                RaftOutput::Committed(entries) => self.apply(&entries, out),
                RaftOutput::Restored => self.restore(out),
            }
        }
    }

    fn stop(&mut self, reason: String, out: &mut Vec<Output>) {
        self.stopped = true;
        out.push(Output::Stop(reason));
    }
}

fn fail_requests(
    requests: impl IntoIterator<Item = RequestId>,
    failure: &Failure,
    out: &mut Vec<Output>,
) {
    out.extend(requests.into_iter().map(|id| Output::Reply {
        id,
        result: Err(failure.clone()),
    }));
}

#[cfg(test)]
mod tests;
