//! What the leader has reported to the receivers of notifications, and the messages that wait for them.
//!
//! The next leader continues from these records, so a message counts as sent only once the state no longer has it.
//!
//! Invariant: one change records a fact as reported, and adds its messages.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::apply::Step;
use crate::jobs::JobKey;
use crate::problems::{Kind, Severity, Subject};
use crate::{Event, PreviewView, StackName};

/// Identifies the [`Record`] with the same name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RecordKey {
    Start,
    Problem {
        event: String,
        /// `None` if one message covers all subjects.
        subject: Option<String>,
    },
    Source(String),
    Update(JobKey),
    Message {
        receiver: String,
        /// Orders the messages of the receiver.
        number: u64,
    },
}

/// A reported fact, or a message.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Record {
    /// The other records cover the results from before the first receiver, which nobody is told about.
    Start,
    /// A problem whose end has not been reported.
    Problem {
        kind: Kind,
        subject: Subject,
        severity: Severity,
        /// The names of all affected subjects, separated by commas.
        names: String,
    },
    Source(ReportedSource),
    /// The last run of `x-update`.
    Update {
        run: String,
        /// Why its check, pull or build fails.
        failure: Option<String>,
    },
    /// The JSON payload of a message that has not been delivered.
    Message(serde_json::Value),
}

/// The reported results of a Git source.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ReportedSource {
    /// The commit that was rejected as a whole, until a valid one follows.
    pub rejected_commit: Option<String>,
    /// The last outcome of each stack, with the digest of the files that led to it.
    pub stacks: BTreeMap<StackName, (CommitOutcome, String)>,
    /// The last view of a preview, for the message about its removal.
    pub preview: Option<PreviewView>,
}

/// What a commit has done to a stack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CommitOutcome {
    Applied,
    Rejected,
    RolledBack,
    Failed,
}

impl Step<'_> {
    pub(crate) fn record_notifications(&mut self, changes: Vec<(RecordKey, Option<Record>)>) {
        for (key, record) in changes {
            match record {
                Some(record) => self.state.notifications.insert(key, record),
                None => self.state.notifications.remove(&key),
            };
            self.events.insert(Event::Notifications);
        }
    }
}
