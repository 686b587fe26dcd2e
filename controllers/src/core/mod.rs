//! The interface between a controller and whatever runs it: the driver in an engine, or the simulator.

use std::collections::{BTreeMap, BTreeSet};

use cluster::view::Waits;
use cluster::{State, Timestamp};

/// A pure state machine. Each decision lists all work that should be running, so a missed wakeup or a lost answer
/// only delays that work.
pub trait Controller: Sized + Send + 'static {
    /// Identifies work. Work with the same key never runs twice at once.
    type Key: Clone + Ord + Send + 'static;
    type Work: Send + 'static;
    type Answer: Send + 'static;

    /// The shortest time between two decisions about a changing state. It joins a burst of changes into one decision.
    const PAUSE_MS: u64;

    /// Fills in the agenda. Running work that it leaves out is cancelled.
    fn decide(&mut self, input: &Input<'_>, agenda: &mut Agenda<Self>);

    /// Takes the answer of finished work. Work that failed has none, and is retried if it is listed again.
    fn record(&mut self, key: Self::Key, answer: Self::Answer);
}

/// What a decision is based on.
pub struct Input<'a> {
    pub state: &'a State,
    pub waits: &'a Waits,
    /// The time of day, which may jump.
    pub now: Timestamp,
    /// A monotonic clock for timeouts.
    pub uptime_ms: u64,
}

/// The result of a decision.
pub struct Agenda<C: Controller> {
    running: BTreeSet<C::Key>,
    /// The work to start.
    pub start: BTreeMap<C::Key, C::Work>,
    /// The running work to cancel.
    pub cancel: BTreeSet<C::Key>,
    /// The time of day of the next decision, unless something changes earlier.
    pub wake_at: Option<Timestamp>,
    /// The same on the monotonic clock.
    pub wake_at_uptime: Option<u64>,
}

impl<C: Controller> Agenda<C> {
    /// Creates an agenda that cancels all running work.
    #[must_use]
    pub fn new(running: BTreeSet<C::Key>) -> Self {
        Self {
            cancel: running.clone(),
            running,
            start: BTreeMap::new(),
            wake_at: None,
            wake_at_uptime: None,
        }
    }

    /// Returns the work that was running before this decision.
    pub(crate) fn running(&self) -> &BTreeSet<C::Key> {
        &self.running
    }

    /// Starts work, or lets it continue.
    pub(crate) fn run(&mut self, key: C::Key, work: C::Work) {
        if self.running.contains(&key) {
            self.cancel.remove(&key);
        } else {
            self.start.insert(key, work);
        }
    }

    /// Lets running work finish although it is no longer due, typically because it has changed the state itself.
    pub(crate) fn keep(&mut self, should_finish: impl Fn(&C::Key) -> bool) {
        self.cancel.retain(|key| !should_finish(key));
    }

    pub(crate) fn wake_by(&mut self, time: Option<Timestamp>) {
        self.wake_at = self.wake_at.into_iter().chain(time).min();
    }

    pub(crate) fn wake_by_uptime(&mut self, uptime_ms: Option<u64>) {
        self.wake_at_uptime = self.wake_at_uptime.into_iter().chain(uptime_ms).min();
    }
}
