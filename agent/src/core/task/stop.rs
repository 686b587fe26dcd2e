//! Stops a running container: it leaves the load balancer, finishes open connections and runs its
//! hooks. Then it gets the stop signal, and after the grace period SIGKILL.

use cluster::compose_spec::Hook;
use cluster::compose_spec::signal_number;
use cluster::{StopOptions, Timestamp};

use super::record::Origin;
use crate::limits::{KILL_RETRY_MS, KILL_WAIT_MS, STOP_GRACE_MS};

pub(crate) const SIGTERM: i32 = 15;
pub(crate) const SIGKILL: i32 = 9;

/// The progress of stopping a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Stop {
    /// The number of the first update of names and ports without the container.
    update: u64,
    /// The time for requests that are already on their way.
    drain_ms: u64,
    /// The longest time for the open requests of the proxies, until that wait has begun.
    routed_ms: u64,
    /// The number of finished `pre_stop` hooks.
    hooks_done: usize,
    /// When the container had left the load balancer.
    left_at: Option<Timestamp>,
    signalled: Option<Timestamp>,
    /// The first attempt to send SIGKILL.
    killed: Option<Timestamp>,
    next_kill: Option<Timestamp>,
    /// Whether the container still ran [`KILL_WAIT_MS`] after that attempt.
    pub(crate) has_survived_kill: bool,
}

/// The next step in stopping a container.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Next {
    /// Wait until it has left the load balancer.
    WaitForEndpoints,
    /// Wait until this time.
    Wait(Timestamp),
    /// Wait at most these milliseconds for the proxies to close their connections.
    Drain(u64),
    /// Run this hook with a time limit in milliseconds.
    Hook(Hook, u64),
    /// Send this signal.
    Signal(i32),
    /// Kill all its processes.
    Kill,
}

impl Stop {
    /// Starts to stop a container. `update` is the number of the first update of names and ports
    /// without it.
    #[must_use]
    pub(crate) fn new(update: u64, drain_ms: u64, routed_ms: u64) -> Stop {
        Stop {
            update,
            drain_ms,
            routed_ms,
            hooks_done: 0,
            left_at: None,
            signalled: None,
            killed: None,
            next_kill: None,
            has_survived_kill: false,
        }
    }

    /// Skips the waits for the load balancer, and the rest of a grace period that has begun.
    pub(crate) fn hurry(&mut self) {
        self.update = 0;
        self.drain_ms = 0;
        self.signalled.take_if(|_| self.killed.is_none());
    }

    /// Returns whether the container waits for this update of names and ports, or a later one.
    #[must_use]
    pub(crate) fn waits_for(&self, update: u64) -> bool {
        self.update >= update
    }

    /// Returns whether a signal was sent, so that the stop cannot be cancelled.
    #[must_use]
    pub(crate) fn is_final(&self) -> bool {
        self.signalled.is_some()
    }

    /// Returns the next step. `applied_update` is the number of the last applied update of names
    /// and ports. Containers without an origin, from an agent with another format, get Docker's
    /// defaults.
    pub(crate) fn next(
        &mut self,
        options: &StopOptions,
        origin: Option<&Origin>,
        applied_update: u64,
        now: Timestamp,
    ) -> Next {
        if applied_update < self.update {
            return Next::WaitForEndpoints;
        }
        let left_at = *self.left_at.get_or_insert(now);
        let drained = left_at.plus_ms(self.drain_ms);
        if now < drained {
            return Next::Wait(drained);
        }
        if let Some(retry_at) = self.next_kill {
            return if now < retry_at {
                Next::Wait(retry_at)
            } else {
                Next::Kill
            };
        }
        let (default_signal, default_grace) = origin.map_or((SIGTERM, STOP_GRACE_MS), |origin| {
            (origin.stop_signal, origin.grace_ms)
        });
        let signal = options
            .signal
            .as_deref()
            .and_then(signal_number)
            .unwrap_or(default_signal);
        let grace = options.grace_ms.unwrap_or(default_grace);
        let hook = origin.and_then(|origin| origin.pre_stop.get(self.hooks_done));
        let is_kill_request = signal == SIGKILL && options.signal.is_some();
        match self.signalled {
            None if is_kill_request => Next::Kill,
            None if self.routed_ms > 0 && options.grace_ms != Some(0) && signal != SIGKILL => {
                let limit = std::mem::take(&mut self.routed_ms);
                Next::Drain(limit.min(options.grace_ms.unwrap_or(limit)))
            }
            None => match hook {
                // As in Docker Compose, the grace period is for the container, so a hook also runs without one.
                Some(hook) if grace == 0 => {
                    Next::Hook(hook.clone(), default_grace.max(STOP_GRACE_MS))
                }
                Some(hook) => Next::Hook(hook.clone(), grace),
                None if signal == SIGKILL => Next::Kill,
                None => Next::Signal(signal),
            },
            Some(signalled) => {
                let deadline = signalled.plus_ms(grace);
                if now < deadline {
                    Next::Wait(deadline)
                } else {
                    Next::Kill
                }
            }
        }
    }

    /// Notes that a hook finished, and returns its number.
    pub(crate) fn hook_ended(&mut self) -> usize {
        self.hooks_done += 1;
        self.hooks_done
    }

    pub(crate) fn signal_sent(&mut self, now: Timestamp) {
        self.signalled = Some(now);
    }

    pub(crate) fn kill_sent(&mut self, now: Timestamp) {
        self.signalled.get_or_insert(now);
        self.has_survived_kill = now.ms_since(*self.killed.get_or_insert(now)) >= KILL_WAIT_MS;
        self.next_kill = Some(now.plus_ms(KILL_WAIT_MS));
    }

    /// Many kills at once can fail for lack of file descriptors.
    pub(crate) fn kill_failed(&mut self, now: Timestamp) {
        if !self.has_survived_kill {
            self.next_kill = Some(now.plus_ms(KILL_RETRY_MS));
        }
    }
}
