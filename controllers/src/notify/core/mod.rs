//! Decides which messages to send, and queues them for each receiver, so that a slow one delays no other.

mod commits;
mod incidents;
mod message;
#[cfg(test)]
mod tests;
mod updates;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use cluster::problems::{Kind, LostMessages, Survey};
use cluster::view::GroupView;
use cluster::{FileKind, NodeId, State};
use serde_json::Value;

use self::commits::Commits;
use self::incidents::Incidents;
pub(super) use self::message::Message;
use self::updates::Updates;
use crate::limits::{REDELIVERY_DELAYS_MS, REDELIVERY_MS, WAITING_MESSAGES};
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

#[derive(Default)]
struct Queue {
    /// Each message with the uptime at which it expires.
    bodies: VecDeque<(Value, u64)>,
    /// The failed attempts to deliver the first message.
    failures: usize,
    /// The uptime of its next attempt, once a decision has set that.
    due: Option<u64>,
    /// The messages that the receiver has refused since the last decision.
    refused: usize,
}

impl Queue {
    /// Drops the messages that have expired or do not fit. Returns how many were lost since the last call.
    fn drop_hopeless(&mut self, uptime_ms: u64, is_sending: bool) -> usize {
        if !is_sending {
            self.drop_outdated_quorum_messages();
        }
        let count = self.bodies.len();
        if count > WAITING_MESSAGES {
            // The first message may be on its way.
            self.bodies.drain(1..=count - WAITING_MESSAGES);
        }
        if !is_sending {
            self.bodies.retain(|(_, expiry)| uptime_ms < *expiry);
        }
        count - self.bodies.len() + std::mem::take(&mut self.refused)
    }

    /// Drops a delayed `quorum_lost` together with its `quorum_restored`. A manager that reached neither the other managers
    /// nor the receiver was most likely cut off alone, and its late message would advise a recovery of a healthy cluster.
    fn drop_outdated_quorum_messages(&mut self) {
        let Some(alert) = Kind::QuorumLost.alert().filter(|_| self.failures > 0) else {
            return;
        };
        let position = |event: &str| {
            self.bodies
                .iter()
                .position(|(body, _)| body["event"] == event)
        };
        if let (Some(begin), Some(end)) = (position(alert.begin), position(alert.end))
            && begin < end
        {
            self.bodies.remove(end);
            self.bodies.remove(begin);
            // The network has just returned, so the remaining messages get new attempts at once.
            self.failures = 0;
            self.due = None;
        }
    }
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
    /// The problems that the receivers have heard of from the leader; `None` on a follower.
    incidents: Option<Incidents>,
    /// `None` until the first decision with a receiver.
    results: Option<(Commits, Updates)>,
    quorum: Incidents,
    queues: BTreeMap<Receiver, Queue>,
}

impl Controller for NotifyController {
    type Key = Receiver;
    type Work = Delivery;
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
        if receivers.is_empty() {
            (self.incidents, self.results) = (None, None);
            return;
        }
        let mut messages = self.quorum_messages(input, agenda);
        messages.extend(self.problem_messages(input, agenda));
        messages.extend(self.result_messages(input));
        let numbered = messages.iter().enumerate();
        let bodies = Vec::from_iter(
            numbered.map(|(index, message)| message.to_json(input.state, input.now, index)),
        );
        for receiver in receivers {
            let queue = self.queues.entry(receiver.clone()).or_default();
            let expiry = input.uptime_ms + REDELIVERY_MS;
            queue
                .bodies
                .extend(bodies.iter().map(|body| (body.clone(), expiry)));
            let count = queue.drop_hopeless(input.uptime_ms, agenda.running().contains(&receiver));
            if count > 0 {
                let loss = self.losses.entry(receiver.name.clone()).or_default();
                loss.count += count;
                loss.last_at = input.now;
            }
            let Some((body, _)) = queue.bodies.front() else {
                *queue = Queue::default();
                continue;
            };
            let delay_ms = match queue.failures {
                0 => 0,
                failures => REDELIVERY_DELAYS_MS[failures - 1],
            };
            let due = *queue.due.get_or_insert(input.uptime_ms + delay_ms);
            match due <= input.uptime_ms {
                true => agenda.run(
                    receiver.clone(),
                    Delivery {
                        receiver,
                        body: body.clone(),
                    },
                ),
                false => agenda.wake_by_uptime(Some(due)),
            }
        }
    }

    fn record(&mut self, receiver: Receiver, result: Self::Answer) {
        let Some(queue) = self.queues.get_mut(&receiver) else {
            return;
        };
        queue.due = None;
        if result.as_ref().is_err_and(|error| error.can_retry) {
            queue.failures = (queue.failures + 1).min(REDELIVERY_DELAYS_MS.len());
        } else {
            queue.failures = 0;
            queue.refused += usize::from(result.is_err());
            queue.bodies.pop_front();
        }
    }
}

impl NotifyController {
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
        let messages = self.quorum.update(&Vec::from_iter(&problems), input);
        agenda.wake_by_uptime(self.quorum.next_due(input.uptime_ms));
        messages
    }

    /// Followers keep track of the results too, so a new leader neither repeats one nor misses one that follows at once.
    fn result_messages(&mut self, input: &Input<'_>) -> Vec<Message> {
        let is_first = self.results.is_none();
        let (commits, updates) = self
            .results
            .get_or_insert_with(|| (Commits::inherit(input), Updates::default()));
        let mut messages = commits.update(input);
        messages.extend(updates.advance(input.state));
        let leads = (self.group.as_ref()).is_none_or(|(node, group)| group.leader == Some(*node));
        match leads && !is_first {
            true => messages,
            false => Vec::new(),
        }
    }

    fn problem_messages(&mut self, input: &Input<'_>, agenda: &mut Agenda<Self>) -> Vec<Message> {
        let Some(list) = &self.list else {
            self.incidents = None;
            return Vec::new();
        };
        let problems = Vec::from_iter(
            list.problems
                .iter()
                .filter(|problem| problem.kind != Kind::QuorumLost),
        );
        let incidents = self
            .incidents
            .get_or_insert_with(|| Incidents::inherit(&problems, input));
        let messages = incidents.update(&problems, input);
        agenda.wake_by_uptime(incidents.next_due(input.uptime_ms));
        messages
    }
}
