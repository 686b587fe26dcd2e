//! Decides which messages to send, and queues them for each receiver, so that a slow one delays no other.
//!
//! The leader works on its own copy of [`cluster::notifications`], and stores the differences after each decision.
//! Deliveries do not wait for that, because a log that cannot be written needs a message too.

mod commits;
mod incidents;
mod message;
mod queue;
#[cfg(test)]
mod tests;
mod updates;

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster::notifications::{Record, RecordKey};
use cluster::problems::{Kind, LostMessages, Survey};
use cluster::view::GroupView;
use cluster::{ChangeKind, FileKind, NodeId, State, Timestamp};
use serde_json::Value;

use self::commits::Commits;
use self::incidents::Incidents;
pub(super) use self::message::Message;
use self::queue::{Queue, Waiting};
use self::updates::Updates;
use crate::problems::ProblemList;
use crate::{Agenda, Controller, Input};

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Receiver {
    pub(super) name: String,
    pub(super) url_digest: String,
}

pub(crate) fn receivers(state: &State) -> Vec<Receiver> {
    let receivers = state.files.iter().filter_map(|(key, file)| {
        Some(Receiver {
            name: FileKind::Receiver.name_in(key)?.to_owned(),
            url_digest: file.digest.clone(),
        })
    });
    receivers.collect()
}

pub(super) struct Delivery {
    pub(super) receiver: Receiver,
    pub(super) body: Value,
}

pub(super) struct DeliveryError {
    pub(super) reason: String,
    pub(super) can_retry: bool,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    Deliver { receiver: Receiver, id: String },
    Record,
}

pub(super) enum Work {
    Deliver(Delivery),
    Record(Box<ChangeKind>),
}

type Records = BTreeMap<RecordKey, Record>;

/// What the leader has put into the queues so far.
#[derive(Default)]
struct Reported {
    leader_since: Timestamp,
    incidents: Incidents,
    commits: Commits,
    updates: Updates,
    /// The number of the last message.
    last_number: u64,
}

/// This controller runs on every manager, because a cluster without a quorum has no leader.
#[derive(Default)]
pub(super) struct NotifyController {
    /// `None` while another manager leads.
    pub(super) list: Option<Arc<ProblemList>>,
    /// This manager and its view of the others; `None` on a single machine.
    pub(super) group: Option<(NodeId, GroupView)>,
    /// The messages that each receiver has missed lately.
    pub(super) losses: BTreeMap<String, LostMessages>,
    /// The receivers that the last decision found removed.
    pub(super) removed: Vec<String>,
    /// `None` on a follower, and without receivers.
    reported: Option<Reported>,
    quorum: Incidents,
    queues: BTreeMap<Receiver, Queue>,
}

impl Controller for NotifyController {
    type Key = Key;
    type Work = Work;
    type Answer = Result<(), DeliveryError>;

    const PAUSE_MS: u64 = 100;

    fn decide(&mut self, input: &Input<'_>, agenda: &mut Agenda<Self>) {
        if input.state.is_drill() {
            return;
        }
        let receivers = receivers(input.state);
        let names = self.queues.keys().map(|receiver| receiver.name.clone());
        self.removed = names
            .filter(|name| receivers.iter().all(|receiver| receiver.name != *name))
            .collect();
        self.queues
            .retain(|receiver, _| receivers.contains(receiver));
        self.losses
            .retain(|name, loss| input.now < loss.expires_at() && !self.removed.contains(name));
        let leader_since = match &self.group {
            Some((node, group)) => (group.leader == Some(*node)).then_some(group.leader_since),
            None => Some(Timestamp::default()),
        };
        let known_since = self.reported.as_ref().map(|reported| reported.leader_since);
        if receivers.is_empty() || known_since != leader_since {
            self.reported = None;
            for queue in self.queues.values_mut() {
                queue.messages.retain(|message| message.number.is_none());
            }
        }
        if !receivers.is_empty() {
            for receiver in receivers {
                self.queues.entry(receiver).or_default();
            }
            if let (None, Some(since)) = (&self.reported, leader_since) {
                self.take_over(since, input);
            }
            self.add_messages(input, agenda);
            self.deliver(input, agenda);
        }
        if leader_since.is_some() {
            self.store_differences(input.state, agenda);
        }
    }

    fn record(&mut self, key: Key, result: Self::Answer) {
        if let Key::Deliver { receiver, .. } = key
            && let Some(queue) = self.queues.get_mut(&receiver)
        {
            queue.finish_attempt(&result);
        }
    }
}

impl NotifyController {
    /// Continues where the last leader has stopped.
    fn take_over(&mut self, leader_since: Timestamp, input: &Input<'_>) {
        let mut reported = Reported {
            leader_since,
            ..Reported::default()
        };
        for (key, record) in &input.state.notifications {
            reported.incidents.load(key, record, input.now);
            reported.commits.load(key, record);
            reported.updates.load(key, record);
            if let (RecordKey::Message { receiver, number }, Record::Message(body)) = (key, record)
                && let Some((_, queue)) = self
                    .queues
                    .iter_mut()
                    .find(|(known, _)| known.name == *receiver)
            {
                queue.push(body.clone(), Some(*number), input);
                reported.last_number = reported.last_number.max(*number);
            }
        }
        if !input.state.notifications.contains_key(&RecordKey::Start) {
            // The first receiver hears of the open problems, but not of past results.
            reported.commits.skip_results(input);
            reported.updates.advance(input.state);
        }
        self.reported = Some(reported);
    }

    fn add_messages(&mut self, input: &Input<'_>, agenda: &mut Agenda<Self>) {
        let about_quorum = self.quorum_messages(input, agenda).into_iter();
        let mut numbered = Vec::from_iter(about_quorum.map(|message| (message, None)));
        if let Some(reported) = &mut self.reported {
            let mut messages = Vec::new();
            if let Some(list) = &self.list {
                let mut problems = Vec::from_iter(&list.problems);
                problems.retain(|problem| problem.kind != Kind::QuorumLost);
                let incidents = &mut reported.incidents;
                messages = incidents.update(&problems, |problem| list.would_show(problem), input);
                agenda.wake_by_uptime(incidents.next_due(input.uptime_ms));
            }
            messages.extend(reported.commits.update(input));
            messages.extend(reported.updates.advance(input.state));
            for message in messages {
                reported.last_number += 1;
                numbered.push((message, Some(reported.last_number)));
            }
        }
        for (index, (message, number)) in numbered.into_iter().enumerate() {
            let body = message.to_json(input.state, input.now, index);
            for queue in self.queues.values_mut() {
                queue.push(body.clone(), number, input);
            }
        }
    }

    fn deliver(&mut self, input: &Input<'_>, agenda: &mut Agenda<Self>) {
        for (receiver, queue) in &mut self.queues {
            let key_of = |message: &Waiting| Key::Deliver {
                receiver: receiver.clone(),
                id: message.body["id"].to_string(),
            };
            let first = queue.messages.front();
            let is_sending = first.is_some_and(|first| agenda.running().contains(&key_of(first)));
            let count = queue.drop_hopeless(input.uptime_ms, is_sending);
            if count > 0 {
                let loss = self.losses.entry(receiver.name.clone()).or_default();
                loss.count += count;
                loss.last_at = input.now;
            }
            match queue.next_attempt(input.uptime_ms) {
                Some((message, due)) if due <= input.uptime_ms => {
                    let delivery = Delivery {
                        receiver: receiver.clone(),
                        body: message.body.clone(),
                    };
                    agenda.run(key_of(message), Work::Deliver(delivery));
                }
                later => agenda.wake_by_uptime(later.map(|(_, due)| due)),
            }
        }
    }

    fn store_differences(&self, state: &State, agenda: &mut Agenda<Self>) {
        let records = self.records();
        let stored = &state.notifications;
        let removed = stored.keys().filter(|key| !records.contains_key(key));
        let mut changes = Vec::from_iter(removed.map(|key| (key.clone(), None)));
        for (key, record) in records {
            if stored.get(&key) != Some(&record) {
                changes.push((key, Some(record)));
            }
        }
        agenda.keep(|key| *key == Key::Record);
        if !changes.is_empty() {
            let change = ChangeKind::RecordNotifications(changes);
            agenda.run(Key::Record, Work::Record(Box::new(change)));
        }
    }

    fn records(&self) -> Records {
        let Some(reported) = &self.reported else {
            return Records::new();
        };
        let mut records = Records::from([(RecordKey::Start, Record::Start)]);
        reported.incidents.save(&mut records);
        reported.commits.save(&mut records);
        reported.updates.save(&mut records);
        for (receiver, queue) in &self.queues {
            for message in &queue.messages {
                if let Some(number) = message.number {
                    let receiver = receiver.name.clone();
                    let key = RecordKey::Message { receiver, number };
                    records.insert(key, Record::Message(message.body.clone()));
                }
            }
        }
        records
    }

    fn quorum_messages(&mut self, input: &Input<'_>, agenda: &mut Agenda<Self>) -> Vec<Message> {
        let Some((this_node, group)) = &self.group else {
            return Vec::new();
        };
        let mut problems = Survey::run(input.now, |survey| survey.check_managers(group));
        problems.retain(|problem| problem.kind == Kind::QuorumLost);
        for problem in &mut problems {
            // The other managers may be fine, and only this one cut off.
            problem.message = format!(
                "manager {} reports: {}",
                group.names([*this_node]),
                problem.message
            );
        }
        // Survivors that reach each other agree on one sender.
        let sender = group
            .members
            .keys()
            .find(|node| !group.silent.contains_key(node));
        if sender != Some(this_node) && !problems.is_empty() {
            return Vec::new();
        }
        let messages = self
            .quorum
            .update(&Vec::from_iter(&problems), |_| true, input);
        agenda.wake_by_uptime(self.quorum.next_due(input.uptime_ms));
        messages
    }
}
