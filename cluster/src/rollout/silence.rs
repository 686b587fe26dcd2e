//! Keeps a revision from succeeding only because no bad news could reach the leader.
//!
//! A *silence* is a time in which the leader could not hear from a revision's containers: one of their nodes was suspect, the
//! failure of a machine had stopped the release, or no leader was running. It counts neither towards the watch nor towards
//! `update_config.monitor`.

use serde::{Deserialize, Serialize};

use crate::limits::{NODE_LOSS_MS, SILENCES, WATCH_MS};
use crate::{ChangeKind, History, NodeState, StackName, State, Supervision, Timestamp};

/// The silences of a revision.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Silences {
    /// The start and the end of the last ones, the oldest first.
    past: Vec<(Timestamp, Timestamp)>,
    /// The start of the present one.
    since: Option<Timestamp>,
}

impl Silences {
    pub(super) fn is_ongoing(&self) -> bool {
        self.since.is_some()
    }

    pub(super) fn begin(&mut self, since: Timestamp, now: Timestamp) {
        let previous_end = self.periods(now).last().map(|(_, until)| until);
        self.since
            .get_or_insert(previous_end.map_or(since, |end| end.max(since)));
    }

    /// Ends the present silence once the agents have had the time to report, or to become suspect.
    pub(super) fn end(&mut self, now: Timestamp) {
        let until = now.plus_ms(NODE_LOSS_MS);
        self.past
            .extend(self.since.take().map(|since| (since, until)));
        if self.past.len() > SILENCES {
            self.past.remove(0);
        }
    }

    fn periods(&self, now: Timestamp) -> impl Iterator<Item = (Timestamp, Timestamp)> {
        // The clock of an earlier leader may have been a year ahead.
        let past = self.past.iter().copied();
        past.filter(move |(_, until)| until.ms_since(now) <= WATCH_MS)
            .chain(self.since.map(|since| (since, now)))
    }

    /// Like [`Timestamp::end_after`], but silences postpone the end.
    pub(super) fn end_after(&self, start: Timestamp, mut ms: u64, now: Timestamp) -> Timestamp {
        for (since, until) in self.periods(now) {
            if since < start.plus_ms(ms) {
                ms = ms.saturating_add(until.ms_since(since.max(start)));
            }
        }
        start.end_after(ms, now)
    }

    /// Returns the milliseconds since a time, without the silences.
    pub(super) fn heard_ms(&self, start: Timestamp, now: Timestamp) -> u64 {
        let lengths = self
            .periods(now)
            .map(|(since, until)| until.min(now).ms_since(since.max(start)));
        now.ms_since(start).saturating_sub(lengths.sum())
    }
}

impl State {
    /// Returns the step that records the start or the end of a silence, if one is due.
    #[must_use]
    pub fn silence_step(&self, stack: &StackName, now: Timestamp) -> Option<Supervision> {
        let history = self.histories.get(stack)?;
        let is_watched = history.assessment.watch.is_some();
        let mut since = None;
        if self.is_observed(stack, history) {
            let is_interrupted = is_watched && self.is_release_interrupted(stack);
            since = self.suspect_since(stack).or(is_interrupted.then_some(now));
        }
        (since.is_some() != history.assessment.silences.is_ongoing())
            .then_some(Supervision::Silence(since))
    }

    /// Returns the first decisions of a leader that is new or was frozen. Nobody may have listened since the last change.
    #[must_use]
    pub fn begin_silences(&self) -> Vec<ChangeKind> {
        let begin = |stack: &StackName| {
            let history = self.histories.get(stack)?;
            let is_due =
                self.is_observed(stack, history) && !history.assessment.silences.is_ongoing();
            is_due.then_some(ChangeKind::Supervise {
                stack: stack.clone(),
                revision: history.newest()?.number,
                step: Supervision::Silence(Some(self.changed_at)),
            })
        };
        self.undecided_stacks().filter_map(begin).collect()
    }

    /// Returns the last contact with a suspect node that runs a container of the newest revision.
    #[must_use]
    pub fn suspect_since(&self, stack: &StackName) -> Option<Timestamp> {
        let contacts =
            self.judged_tasks(stack)
                .filter_map(|task| match self.nodes.get(&task.node)?.state {
                    NodeState::Suspect { since, .. } if !self.has_completed(task) => Some(since),
                    _ => None,
                });
        contacts.min()
    }

    /// Returns whether the passing of time counts in favor of the newest revision.
    fn is_observed(&self, stack: &StackName, history: &History) -> bool {
        let mut services = self.services_of_revision(stack);
        history.assessment.watch.is_some()
            || history.is_rolling_out()
                && services.any(|(_, service)| service.spec.monitor_ms().is_some())
    }
}
