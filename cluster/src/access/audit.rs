//! The audit log: who did what to which stack, and with which result.
//!
//! It is part of the replicated state. Requests that were carried out and those that were not have separate limits, and
//! each limit takes entries from the user who has the most. So no flood of refusals can push out anything else.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Caller, Rights};
use crate::{StackName, State, Timestamp, limits};

/// The result of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AuditResult {
    /// The engine has taken the request. A deployment gets a further entry with the result of its rollout.
    Accepted,
    /// A rollout has succeeded.
    Succeeded,
    /// The request was allowed, but could not be carried out.
    Failed,
    /// The user was not allowed to make the request.
    Refused,
}

impl fmt::Display for AuditResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Accepted => "accepted",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Refused => "refused",
        })
    }
}

/// One request, or several equal ones. It contains names, but never values from a spec or a command line.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditEntry {
    /// The time of the first request. The state sets it.
    pub at: Timestamp,
    /// The authenticated name.
    pub user: String,
    /// The operation, usually the name of a command.
    pub action: String,
    /// The stack, if the request is about exactly one.
    pub stack: Option<StackName>,
    /// The services or other objects.
    pub detail: String,
    /// The result.
    pub result: AuditResult,
    /// Why the request was refused.
    pub reason: String,
    /// The number of equal requests.
    pub count: u32,
}

impl AuditEntry {
    /// Creates an entry for one request.
    #[must_use]
    pub fn new(
        user: &str,
        action: &str,
        stack: Option<&StackName>,
        detail: &str,
        result: AuditResult,
    ) -> Self {
        Self {
            at: Timestamp::default(),
            user: printable(user),
            action: printable(action),
            stack: stack.map(|stack| StackName(printable(&stack.0))),
            detail: printable(detail),
            result,
            reason: String::new(),
            count: 1,
        }
    }

    /// Adds the reason for a refusal.
    #[must_use]
    pub fn because(self, reason: &str) -> Self {
        Self {
            reason: printable(reason),
            ..self
        }
    }

    /// Returns the result with the number of requests and the reason.
    #[must_use]
    pub fn result_text(&self) -> String {
        let mut text = self.result.to_string();
        if self.count > 1 {
            text += &format!(" {} times", self.count);
        }
        if !self.reason.is_empty() {
            text += &format!(": {}", self.reason);
        }
        text
    }

    fn is_carried_out(&self) -> bool {
        matches!(self.result, AuditResult::Accepted | AuditResult::Succeeded)
    }
}

/// Shortens a client's text, and keeps it from forging lines or controlling a terminal.
fn printable(text: &str) -> String {
    let shown = text.chars().map(|c| {
        if c == ' ' || c.is_ascii_graphic() {
            c
        } else {
            '?'
        }
    });
    shown.take(limits::AUDIT_TEXT_BYTES).collect()
}

/// Selects entries of the audit log.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct AuditQuery {
    /// The earliest time.
    pub since: Timestamp,
    /// The only user.
    pub user: Option<String>,
    /// The only stack.
    pub stack: Option<StackName>,
    /// The number of the newest entries to return.
    pub tail: Option<usize>,
}

impl State {
    /// Returns whether requests are recorded. The log begins with the first grant or shared dashboard, so that it costs
    /// nothing on a laptop.
    #[must_use]
    pub fn is_audited(&self) -> bool {
        !self.audit_log.is_empty() || !self.users.is_empty() || self.dashboard.is_some()
    }

    /// Returns the entries that a caller may see, the oldest first.
    #[must_use]
    pub fn audit_entries(&self, caller: &Caller, query: &AuditQuery) -> Vec<AuditEntry> {
        let is_admin = caller.rights == Rights::Full;
        let selected = self.audit_log.values().rev().filter(|entry| {
            let is_visible = entry
                .stack
                .as_ref()
                .map_or(entry.user == caller.name, |stack| caller.sees(stack));
            (is_admin || is_visible)
                && entry.at >= query.since
                && query.user.as_ref().is_none_or(|user| entry.user == *user)
                && (query.stack.is_none() || entry.stack == query.stack)
        });
        let mut entries = Vec::from_iter(selected.take(query.tail.unwrap_or(usize::MAX)).cloned());
        entries.reverse();
        // A reason can name objects of any stack that its user has a role on.
        for entry in entries
            .iter_mut()
            .filter(|entry| !is_admin && entry.user != caller.name)
        {
            entry.reason.clear();
        }
        entries
    }

    pub(crate) fn add_audit_entry(&mut self, entry: AuditEntry) {
        let newest = self.audit_log.last_key_value();
        let repeats = |(_, last): &(&u64, &AuditEntry)| {
            let alike = AuditEntry {
                at: last.at,
                count: last.count,
                ..entry.clone()
            };
            alike == **last && entry.at.ms_since(last.at) < limits::AUDIT_REPEAT_MS
        };
        if let Some((&number, _)) = newest.filter(repeats) {
            if let Some(last) = self.audit_log.get_mut(&number) {
                last.count = last.count.saturating_add(1);
            }
            return;
        }
        let number = newest.map_or(1, |(number, _)| number + 1);
        let is_carried_out = entry.is_carried_out();
        self.audit_log.insert(number, entry);
        if let Some(evicted) = self.excess_audit_entry(is_carried_out) {
            self.audit_log.remove(&evicted);
        }
    }

    /// Returns the oldest entry of the user who has the most of one kind, if that kind is over a limit.
    fn excess_audit_entry(&self, is_carried_out: bool) -> Option<u64> {
        let user_limit = match is_carried_out {
            true => limits::AUDIT_ENTRIES,
            false => limits::AUDIT_REFUSALS_PER_USER,
        };
        if self.audit_log.len() <= user_limit {
            return None;
        }
        // The number of entries of each user, and the oldest of them.
        let mut holders = BTreeMap::<&str, (usize, u64)>::new();
        for (number, entry) in self.audit_log.iter() {
            if entry.is_carried_out() == is_carried_out {
                holders.entry(&entry.user).or_insert((0, *number)).0 += 1;
            }
        }
        let total: usize = holders.values().map(|(count, _)| count).sum();
        let (count, oldest) = holders.into_values().max()?;
        (count > user_limit || total > limits::AUDIT_ENTRIES).then_some(oldest)
    }
}
