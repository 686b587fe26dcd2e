//! Finds out when a container without a health check first opens one of its ports. A supervised rollout waits for that.

use std::collections::BTreeSet;

use cluster::Timestamp;
use cluster::limits::LISTEN_SCAN_MS;
use cluster::view::Assignments;

use super::{Container, LocalTask};
use crate::core::action::{Action, Failure, Outcome};
use crate::limits::{LISTEN_FIRST_MS, LISTEN_LONGEST_MS};

/// The progress of the search. It ends, so that an idle engine does not wake up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Listening {
    #[default]
    Unknown,
    Scanning,
    /// No port was open at this time.
    Closed(Timestamp),
    Open {
        is_reported: bool,
    },
}

impl LocalTask {
    /// Returns the scan that is due, if there is one.
    pub(crate) fn next_scan(
        &mut self,
        assigned: Option<&Assignments>,
        now: Timestamp,
    ) -> Option<Action> {
        let Container::Running { pid, started, .. } = self.container else {
            return None;
        };
        let started = self.clock.steady_time(started);
        let last_scan = match self.health.listening {
            Listening::Unknown => started,
            Listening::Closed(at) => at.max(started),
            Listening::Scanning | Listening::Open { .. } => return None,
        };
        let task = self
            .task
            .as_ref()
            .filter(|task| task.spec.one_off.is_none())?;
        let mut ports: BTreeSet<u16> = task.spec.published_targets();
        ports.extend(task.spec.routed_ports());
        ports.extend(
            assigned?
                .services
                .get(&task.service)
                .into_iter()
                .flat_map(|service| &service.routed),
        );
        let age_ms = last_scan.ms_since(started);
        if ports.is_empty()
            || self.health.monitor.is_some()
            || self.stop.is_some()
            || age_ms > LISTEN_SCAN_MS
        {
            return None;
        }
        let due = last_scan.plus_ms((age_ms / 4).clamp(LISTEN_FIRST_MS, LISTEN_LONGEST_MS));
        if now < due {
            self.wake_at(due);
            return None;
        }
        self.health.listening = Listening::Scanning;
        Some(Action::FindListener(pid, ports))
    }

    pub(crate) fn scanned(&mut self, result: &Result<Outcome, Failure>, now: Timestamp) {
        self.health.listening = match result {
            Ok(Outcome::Listening(true)) => Listening::Open { is_reported: false },
            _ => Listening::Closed(now),
        };
    }
}

impl Listening {
    /// Sets whether the manager knows of an open port. Returns whether that changes anything.
    pub(crate) fn set_reported(&mut self, value: bool) -> bool {
        match self {
            Self::Open { is_reported } => std::mem::replace(is_reported, value) != value,
            _ => false,
        }
    }
}
