//! Decides which conditions of a replica each judge tolerates, and for how long.
//!
//! The policies differ, because Compose's `depends_on` and Swarm's `monitor` do. The facts are the same for all.

use crate::Timestamp;
use crate::health::{Cause, Condition, Replica};
use crate::limits::{NODE_LOSS_MS, WATCH_DOWN_MS};

/// Something that depends on the condition of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Judge {
    /// `up --wait`, and a rollout without a deadline.
    Wait,
    /// A rollout with a deadline, which restarts interrupted containers.
    Rollout,
    /// A rolling update.
    Update,
    /// The watch period after a rollout.
    Watch,
    /// `condition: service_healthy`.
    Healthy,
    /// `condition: service_completed_successfully`.
    Completed,
}

/// What a judge makes of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Pass,
    /// Undecided. The verdict may change at this time, even without a report.
    Wait(Option<Timestamp>),
    Fail,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Rule {
    Pass,
    /// Passes once the container is ready and has run steadily.
    Steady,
    Wait,
    Fail,
    /// Fails once the loss of another node, which would excuse the fault, can be ruled out.
    Soon,
    /// Fails after [`WATCH_DOWN_MS`].
    Later,
}

impl Judge {
    #[rustfmt::skip]
    fn rule(self, condition: Condition) -> Rule {
        use Rule::*;
        // There is no wildcard arm, so that a new condition does not compile until it has a row.
        let row = match condition {
            //                          Wait    Rollout Update  Watch  Healthy Completed
            Condition::Ready        => [Steady, Steady, Steady, Pass,  Pass,   Wait],
            Condition::Faltering    => [Pass,   Pass,   Wait,   Wait,  Pass,   Wait],
            Condition::Running      => [Wait,   Wait,   Wait,   Pass,  Wait,   Wait],
            Condition::Resting      => [Pass,   Pass,   Pass,   Pass,  Wait,   Fail],
            Condition::Completed    => [Pass,   Pass,   Pass,   Pass,  Fail,   Pass],
            Condition::Pending      => [Wait,   Wait,   Wait,   Wait,  Wait,   Wait],
            Condition::Starting     => [Wait,   Wait,   Wait,   Wait,  Wait,   Wait],
            Condition::NotListening => [Wait,   Wait,   Wait,   Wait,  Wait,   Wait],
            Condition::Recovering   => [Wait,   Wait,   Wait,   Wait,  Wait,   Wait],
            Condition::Interrupted  => [Fail,   Wait,   Wait,   Wait,  Fail,   Fail],
            Condition::Restarting   => [Wait,   Wait,   Soon,   Wait,  Wait,   Wait],
            Condition::Delayed      => [Wait,   Wait,   Soon,   Later, Wait,   Wait],
            Condition::CrashLoop    => [Fail,   Fail,   Fail,   Fail,  Fail,   Fail],
            Condition::Unstable     => [Steady, Fail,   Steady, Fail,  Wait,   Wait],
            Condition::Exited       => [Fail,   Soon,   Soon,   Soon,  Fail,   Fail],
            Condition::Unhealthy    => [Fail,   Soon,   Soon,   Later, Fail,   Wait],
            Condition::Flapping     => [Pass,   Pass,   Pass,   Wait,  Pass,   Wait],
            Condition::Blocked      => [Fail,   Fail,   Wait,   Later, Wait,   Wait],
            Condition::CannotStart  => [Fail,   Fail,   Fail,   Later, Fail,   Fail],
            Condition::Paused       => [Pass,   Pass,   Wait,   Pass,  Wait,   Wait],
            Condition::Stopped      => [Wait,   Wait,   Wait,   Pass,  Wait,   Wait],
            Condition::Unknown      => [Wait,   Wait,   Wait,   Wait,  Wait,   Wait],
        };
        row[self as usize]
    }

    /// Returns the verdict on a condition without regard to time, which is all that `depends_on` needs.
    #[must_use]
    pub fn of(self, condition: Condition) -> Verdict {
        match self.rule(condition) {
            Rule::Pass | Rule::Steady => Verdict::Pass,
            Rule::Wait => Verdict::Wait(None),
            Rule::Fail | Rule::Soon | Rule::Later => Verdict::Fail,
        }
    }
}

impl Verdict {
    fn fail_at(time: Timestamp, now: Timestamp) -> Self {
        if now < time {
            Self::Wait(Some(time))
        } else {
            Self::Fail
        }
    }

    /// Returns when the verdict may change without a report.
    #[must_use]
    pub fn look_again(self) -> Option<Timestamp> {
        match self {
            Self::Wait(time) => time,
            Self::Pass | Self::Fail => None,
        }
    }
}

impl Replica<'_> {
    /// Returns the verdict of a judge.
    #[must_use]
    pub fn verdict(&self, judge: Judge, now: Timestamp) -> Verdict {
        // Unhealthy periods add up, also if a restart has ended them.
        let unhealthy = self
            .faults()
            .filter(|fault| fault.cause == Cause::Unhealthy);
        let earlier_ms: u64 = unhealthy
            .filter_map(|fault| Some(fault.until?.ms_since(fault.since)))
            .sum();
        if judge == Judge::Watch && earlier_ms >= WATCH_DOWN_MS {
            return Verdict::Fail;
        }
        let since = self
            .faults()
            .next_back()
            .map_or(self.task.status.at, |fault| fault.since);
        match judge.rule(self.condition(now)) {
            Rule::Pass => Verdict::Pass,
            Rule::Steady if judge.of(self.present()) == Verdict::Pass => self
                .steady_at(now)
                .map_or(Verdict::Pass, |at| Verdict::Wait(Some(at))),
            Rule::Steady | Rule::Wait => Verdict::Wait(self.changes_at(now)),
            Rule::Fail => Verdict::Fail,
            Rule::Soon => self.fail_soon(since, now),
            Rule::Later => Verdict::fail_at(
                since.end_after(WATCH_DOWN_MS.saturating_sub(earlier_ms), now),
                now,
            ),
        }
    }

    /// Returns the verdict of an update that monitors the replica until `end`, which is `None` before it is ready. As in
    /// Swarm, a single fault in that time counts even if the container has recovered, and a later one does not.
    #[must_use]
    pub fn verdict_of_update(&self, end: Option<Timestamp>, now: Timestamp) -> Verdict {
        let is_monitored = |time: Timestamp| end.is_none_or(|end| time < end);
        let first = self
            .faults()
            .find(|fault| fault.cause != Cause::FailedCheck);
        match (first, self.verdict(Judge::Update, now)) {
            (Some(fault), _) if is_monitored(fault.since) => self.fail_soon(fault.since, now),
            (_, Verdict::Fail) if !is_monitored(now) => Verdict::Wait(None),
            (_, verdict) => verdict,
        }
    }

    fn fail_soon(&self, since: Timestamp, now: Timestamp) -> Verdict {
        match self.has_other_nodes {
            true => Verdict::fail_at(since.end_after(NODE_LOSS_MS, now), now),
            false => Verdict::Fail,
        }
    }
}
