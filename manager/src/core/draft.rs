//! Runs changes on the leader's draft of the state, and releases their results once the group has agreed.
//!
//! Invariant: nothing outside this module reads the draft. Answers, events and assignments wait in [`InFlight`].

use std::collections::BTreeSet;

use cluster::{Change, ChangeKind, Event, NodeId, Refusal, State, Timestamp, Touched};

use super::batch::Origin;
use super::io::{Applied, Failure, Output, RequestId, SessionId};
use super::stored::{Content, LogEntry, encode};
use super::{ManagerCore, fail_requests};
use crate::limits::{MAX_BATCH_BYTES, MAX_BATCH_CHANGES};

/// The function with which a leader runs a change.
pub type Rules = Box<dyn FnMut(&mut State, Change) -> Result<Vec<Event>, Refusal> + Send>;

/// A batch of changes that has run, and waits for the group.
pub(super) struct InFlight {
    awaited: Awaited,
    results: Results,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Awaited {
    Entry {
        index: u64,
        term: u64,
    },
    /// The batch has changed no row. Its answers are still wrong if another manager leads by now.
    Confirmation(u64),
}

#[derive(Default)]
struct Results {
    replies: Vec<(RequestId, Result<Applied, Failure>)>,
    reports: Vec<(NodeId, SessionId, u64)>,
    events: BTreeSet<Event>,
    touched: Touched,
}

impl ManagerCore {
    /// Runs the next batch of queued changes, and proposes the rows that it has changed.
    pub(super) fn propose_batch(&mut self, at: Timestamp, out: &mut Vec<Output>) {
        let mut draft = self.draft.take().unwrap_or_else(|| {
            let mut draft = Box::new(self.state.clone());
            draft.take_touched();
            draft
        });
        let results = self.run_batch(&mut draft, at);
        let awaited = match self.rows.changes(&self.state, &mut draft) {
            Some(rows) => self.propose_entry(Content::Changes(&rows.0)),
            None => Some(Awaited::Confirmation(self.group.confirm_lead())),
        };
        match awaited {
            Some(awaited) => {
                self.draft = Some(draft);
                self.in_flight = Some(InFlight { awaited, results });
            }
            None => fail_requests(results.requests(), &Failure::NotLeader, out),
        }
    }

    /// Proposes the rows that replace the data of an earlier release.
    pub(super) fn propose_migration(&mut self, migrated: State) {
        let awaited = self.propose_entry(Content::Migration(&migrated.into_rows().0));
        self.in_flight = awaited.map(|awaited| InFlight {
            awaited,
            results: Results::default(),
        });
    }

    fn propose_entry(&mut self, content: Content<'_>) -> Option<Awaited> {
        let (index, term) = self.group.propose(content.encode())?;
        Some(Awaited::Entry { index, term })
    }

    fn run_batch(&mut self, draft: &mut State, at: Timestamp) -> Results {
        let mut results = Results::default();
        let (mut count, mut bytes, mut has_decisions) = (0, 0, false);
        while count.max(draft.changed_rows()) < MAX_BATCH_CHANGES
            && bytes < MAX_BATCH_BYTES
            && let Some((kind, origin)) = self.queue.pop()
        {
            count += 1;
            let request = match kind {
                ChangeKind::Once(id, _) => Some(id),
                _ => None,
            };
            if let Origin::Request(_) = origin {
                bytes += encode(&kind).len();
            }
            let result = (self.rules)(draft, Change { at, kind });
            match origin {
                Origin::Request(id) => {
                    let has_taken_effect = request.is_some_and(|id| draft.has_applied(id));
                    let reply = result.as_ref().map(|events| Applied {
                        version: draft.index,
                        changed: has_taken_effect || !events.is_empty(),
                    });
                    let reply = reply.map_err(|refusal| Failure::Refused(refusal.clone()));
                    results.replies.push((id, reply));
                }
                Origin::Report(node, session, sequence) => {
                    results.reports.push((node, session, sequence));
                }
                Origin::Decision => has_decisions = true,
                Origin::Manager => {}
            }
            results.events.extend(result.into_iter().flatten());
        }
        if has_decisions {
            self.queue.all_refused = results.events.is_empty();
        }
        results.touched = draft.take_touched();
        results
    }

    /// Ends the pending batch once an entry is committed at its index. Returns whether this manager has proposed it.
    pub(super) fn finish_entry(&mut self, entry: &LogEntry, out: &mut Vec<Output>) -> bool {
        let Some(Awaited::Entry { index, term }) = self.in_flight.as_ref().map(|it| it.awaited)
        else {
            return false;
        };
        if (index, term) == (entry.index, entry.term) {
            self.release_results(out);
            return true;
        }
        if index <= entry.index {
            self.discard_draft(out);
        }
        false
    }

    pub(super) fn finish_confirmation(&mut self, number: u64, out: &mut Vec<Output>) {
        let awaited = self.in_flight.as_ref().map(|it| it.awaited);
        if awaited == Some(Awaited::Confirmation(number)) {
            self.release_results(out);
        }
    }

    fn release_results(&mut self, out: &mut Vec<Output>) {
        let Some(InFlight { results, .. }) = self.in_flight.take() else {
            return;
        };
        let replies = results.replies.into_iter();
        out.extend(replies.map(|(id, result)| Output::Reply { id, result }));
        for (node, session, sequence) in results.reports {
            self.finish_report(node, session, sequence);
        }
        if !results.events.is_empty() {
            self.decide_after = None;
        }
        self.state.touched.merge(results.touched);
        self.reports.follow(&results.events);
        self.sessions.follow(&self.state, &results.events, out);
    }

    /// Forgets the changes that are not committed, and fails their requests. Another leader may still commit their entry.
    pub(super) fn discard_draft(&mut self, out: &mut Vec<Output>) {
        self.draft = None;
        if let Some(InFlight { awaited, results }) = self.in_flight.take() {
            let failure = match awaited {
                Awaited::Entry { .. } => Failure::Unconfirmed,
                Awaited::Confirmation(_) => Failure::NotLeader,
            };
            fail_requests(results.requests(), &failure, out);
        }
    }
}

impl Results {
    fn requests(&self) -> impl Iterator<Item = RequestId> {
        self.replies.iter().map(|(id, _)| *id)
    }
}
