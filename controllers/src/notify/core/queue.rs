//! The messages that wait for one receiver.

use std::collections::VecDeque;

use cluster::problems::Kind;
use serde_json::Value;

use super::DeliveryError;
use super::message::time_of;
use crate::Input;
use crate::limits::{REDELIVERY_DELAYS_MS, REDELIVERY_MS, WAITING_MESSAGES};

#[derive(Default)]
pub(super) struct Queue {
    pub(super) messages: VecDeque<Waiting>,
    /// The failed attempts to deliver the first message.
    failures: usize,
    /// The uptime of its next attempt, once a decision has set that.
    due: Option<u64>,
    /// The messages that the receiver has refused since the last decision.
    refused: usize,
}

pub(super) struct Waiting {
    pub(super) body: Value,
    /// Its number in the state. A message about the quorum has none, because nothing can be stored without a quorum.
    pub(super) number: Option<u64>,
    /// The uptime at which it expires.
    expiry: u64,
}

impl Queue {
    pub(super) fn push(&mut self, body: Value, number: Option<u64>, input: &Input<'_>) {
        let age_ms = time_of(&body).map_or(0, |time| input.now.ms_since(time));
        self.messages.push_back(Waiting {
            body,
            number,
            expiry: input.uptime_ms + REDELIVERY_MS.saturating_sub(age_ms),
        });
    }

    /// Returns the first message, and the uptime of its next attempt.
    pub(super) fn next_attempt(&mut self, uptime_ms: u64) -> Option<(&Waiting, u64)> {
        if self.messages.is_empty() {
            *self = Self::default();
        }
        let first = self.messages.front()?;
        let delay_ms = match self.failures {
            0 => 0,
            failures => REDELIVERY_DELAYS_MS[failures - 1],
        };
        Some((first, *self.due.get_or_insert(uptime_ms + delay_ms)))
    }

    /// Takes the result of an attempt to deliver the first message.
    pub(super) fn finish_attempt(&mut self, result: &Result<(), DeliveryError>) {
        self.due = None;
        if result.as_ref().is_err_and(|error| error.can_retry) {
            self.failures = (self.failures + 1).min(REDELIVERY_DELAYS_MS.len());
        } else {
            self.failures = 0;
            self.refused += usize::from(result.is_err());
            self.messages.pop_front();
        }
    }

    /// Drops the messages that have expired or do not fit. Returns how many were lost since the last call.
    pub(super) fn drop_hopeless(&mut self, uptime_ms: u64, is_sending: bool) -> usize {
        if !is_sending {
            self.drop_outdated_quorum_messages();
        }
        let count = self.messages.len();
        if count > WAITING_MESSAGES {
            // The first message may be on its way.
            self.messages.drain(1..=count - WAITING_MESSAGES);
        }
        if !is_sending {
            self.messages.retain(|message| uptime_ms < message.expiry);
        }
        count - self.messages.len() + std::mem::take(&mut self.refused)
    }

    /// Drops a delayed `quorum_lost` together with its `quorum_restored`. A manager that reached neither the other managers
    /// nor the receiver was most likely cut off alone, and its late message would advise a recovery of a healthy cluster.
    fn drop_outdated_quorum_messages(&mut self) {
        let Some(alert) = Kind::QuorumLost.alert().filter(|_| self.failures > 0) else {
            return;
        };
        let position = |event: &str| {
            self.messages
                .iter()
                .position(|message| message.body["event"] == event)
        };
        if let (Some(begin), Some(end)) = (position(alert.begin), position(alert.end))
            && begin < end
        {
            self.messages.remove(end);
            self.messages.remove(begin);
            // The network has just returned, so the remaining messages get new attempts at once.
            self.failures = 0;
            self.due = None;
        }
    }
}
