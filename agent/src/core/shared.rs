//! Networks and named volumes, which tasks share. Each is created when the first task needs it, and removed after
//! the last user is gone if a manager wants that.

use std::collections::BTreeSet;

use cluster::{Problem, TaskId, Timestamp};

use super::action::{Failure, FailureKind};
use crate::limits::RETRY;

/// The last failure, and when to retry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RetryState {
    message: String,
    /// `None` if a retry cannot help.
    retry_at: Option<Timestamp>,
    failures: u32,
    /// Whether the action has failed because its object does not exist.
    pub(crate) is_missing: bool,
}

impl RetryState {
    /// Returns the state after a failure now. `before` is the state after the previous one.
    pub(crate) fn after(
        before: Option<&RetryState>,
        failure: Failure,
        now: Timestamp,
    ) -> RetryState {
        let failures = before.map_or(0, |retry| retry.failures);
        let delay_ms = RETRY.delay_ms(failures);
        let can_retry = failure.kind != FailureKind::Permanent;
        RetryState {
            message: failure.message,
            retry_at: can_retry.then(|| now.plus_ms(delay_ms)),
            failures: failures.saturating_add(1),
            is_missing: failure.kind == FailureKind::Gone,
        }
    }

    /// Returns the state after a failure that no retry can fix.
    pub(crate) fn permanent(message: String) -> RetryState {
        RetryState {
            message,
            retry_at: None,
            failures: 1,
            is_missing: false,
        }
    }

    /// Returns how long to wait before the next attempt, or `None` if it is due.
    pub(crate) fn wait(&self, now: Timestamp) -> Option<RetryWait> {
        match self.retry_at {
            None => Some(RetryWait::Forever),
            Some(at) if now < at => Some(RetryWait::Until(at)),
            Some(_) => None,
        }
    }

    pub(crate) fn problem(&self) -> Problem {
        Problem {
            message: self.message.clone(),
            retry_at: self.retry_at,
        }
    }
}

/// How long to wait before the next attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RetryWait {
    /// Until the spec changes.
    Forever,
    Until(Timestamp),
}

/// A network or volume on this node. `T` is what tasks need to know about it.
#[derive(Clone, Debug)]
pub(crate) struct Shared<T> {
    state: State<T>,
    in_progress: Option<Operation>,
    retry: Option<RetryState>,
    /// Tasks that use it or wait for it.
    users: BTreeSet<TaskId>,
    /// Whether its removal was reported to the manager.
    is_reported: bool,
}

#[derive(Clone, Debug)]
enum State<T> {
    Absent,
    /// It may exist from an earlier run of the agent, or have an outdated spec.
    Unknown,
    Ready(T),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    /// Creates it, or checks that it matches its spec.
    Create,
    Remove,
}

/// The next step for a network or volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Nothing,
    /// Reconcile it again at this time.
    Wait(Timestamp),
    Do(Operation),
    /// Report to the manager that it was removed.
    Report,
}

impl<T> Shared<T> {
    /// Creates the state of a network or volume that is known to be absent, or of which nothing is known.
    pub(crate) fn new(absent: bool) -> Self {
        let state = if absent {
            State::Absent
        } else {
            State::Unknown
        };
        Shared {
            state,
            in_progress: None,
            retry: None,
            users: BTreeSet::new(),
            is_reported: false,
        }
    }

    pub(crate) fn add_user(&mut self, task: TaskId) {
        self.users.insert(task);
    }

    /// Removes a user. Returns whether the task was one.
    pub(crate) fn remove_user(&mut self, task: TaskId) -> bool {
        self.users.remove(&task)
    }

    pub(crate) fn users(&self) -> &BTreeSet<TaskId> {
        &self.users
    }

    /// Returns what tasks need to know, or `None` while it cannot be used.
    pub(crate) fn ready(&self) -> Option<&T> {
        match &self.state {
            _ if self.in_progress == Some(Operation::Remove) => None,
            State::Ready(value) => Some(value),
            State::Absent | State::Unknown => None,
        }
    }

    /// Returns why it cannot be used, after a failure.
    pub(crate) fn problem(&self) -> Option<Problem> {
        self.retry.as_ref().map(RetryState::problem)
    }

    pub(crate) fn is_absent_and_unused(&self) -> bool {
        self.is_unused() && matches!(self.state, State::Absent)
    }

    /// Returns whether it has no users, and no action is in progress.
    pub(crate) fn is_unused(&self) -> bool {
        self.users.is_empty() && self.in_progress.is_none()
    }

    /// Notes that the spec changed: it must be checked against the new one, and failures may not repeat.
    pub(crate) fn invalidate(&mut self) {
        if !matches!(self.state, State::Absent) {
            self.state = State::Unknown;
        }
        self.retry = None;
    }

    /// Notes that it may exist although it was removed, and that failures may not repeat.
    pub(crate) fn doubt_absence(&mut self) {
        if matches!(self.state, State::Absent) {
            (self.state, self.is_reported) = (State::Unknown, false);
        }
        self.retry = None;
    }

    /// Notes that the manager may have missed earlier reports.
    pub(crate) fn report_again(&mut self) {
        self.is_reported = false;
    }

    /// Returns the next step, which the caller must take. `removing`: it must be removed once it has no users.
    /// `has_spec`: it can be created.
    pub(crate) fn next(&mut self, removing: bool, has_spec: bool, now: Timestamp) -> Step {
        if self.in_progress.is_some() {
            return Step::Nothing;
        }
        let is_idle = self.users.is_empty();
        let operation = match &self.state {
            State::Absent if removing && is_idle => {
                return if self.is_reported {
                    Step::Nothing
                } else {
                    self.is_reported = true;
                    Step::Report
                };
            }
            State::Unknown | State::Ready(_) if removing && is_idle => Operation::Remove,
            State::Absent | State::Unknown if !is_idle && has_spec => Operation::Create,
            _ => return Step::Nothing,
        };
        match self.retry.as_ref().and_then(|retry| retry.wait(now)) {
            None => {
                self.in_progress = Some(operation);
                Step::Do(operation)
            }
            Some(RetryWait::Until(at)) => Step::Wait(at),
            Some(RetryWait::Forever) => Step::Nothing,
        }
    }

    /// Handles the end of an operation. `result` holds what tasks need to know about a created object.
    pub(crate) fn done(&mut self, result: Result<Option<T>, Failure>, now: Timestamp) {
        let Some(operation) = self.in_progress.take() else {
            return;
        };
        match (operation, result) {
            (Operation::Create, Ok(Some(value))) => {
                (self.state, self.retry, self.is_reported) = (State::Ready(value), None, false);
            }
            (Operation::Create, Ok(None)) => self.state = State::Unknown,
            (Operation::Remove, Ok(_)) => (self.state, self.retry) = (State::Absent, None),
            (_, Err(failure)) => {
                self.retry = Some(RetryState::after(self.retry.as_ref(), failure, now))
            }
        }
    }
}
