//! Shares the processors between scenarios. Many wait for timers, so several run at once. A scenario that limits a time
//! or sends a load runs that part alone.

use std::sync::{Condvar, Mutex, PoisonError};
use std::thread::{self, ThreadId};

/// No further scenario begins while so many machines exist.
const MACHINES: usize = 10;

static TURNS: Mutex<Turns> = Mutex::new(Turns {
    machines: Vec::new(),
    alone: Vec::new(),
});
static CHANGED: Condvar = Condvar::new();

/// Scenarios are known by their threads.
struct Turns {
    /// The scenario of each machine.
    machines: Vec<ThreadId>,
    /// The first scenario runs alone, or will when the others have ended. The rest wait for it.
    alone: Vec<ThreadId>,
}

/// The right to have a machine.
pub(super) struct Seat(ThreadId);

/// No other scenario runs until this is dropped.
#[must_use]
pub(crate) struct Alone(ThreadId);

/// Waits until `may` holds, and then changes the turns.
fn change(may: impl Fn(&Turns) -> bool, change: impl FnOnce(&mut Turns)) {
    let turns = TURNS.lock().unwrap_or_else(PoisonError::into_inner);
    let turns = skip::untimed(|| CHANGED.wait_while(turns, |turns| !may(turns)));
    change(&mut turns.unwrap_or_else(PoisonError::into_inner));
    CHANGED.notify_all();
}

fn remove_last(list: &mut Vec<ThreadId>, scenario: ThreadId) {
    if let Some(place) = list.iter().rposition(|other| *other == scenario) {
        list.remove(place);
    }
}

/// Returns seats for machines. Only a scenario that has not begun waits, so two never wait for each other.
pub(super) fn seats(count: usize) -> Vec<Seat> {
    let own = thread::current().id();
    change(
        |turns| {
            let has_begun = turns.machines.contains(&own) || turns.alone.contains(&own);
            has_begun || turns.alone.is_empty() && turns.machines.len() < MACHINES
        },
        |turns| turns.machines.extend(vec![own; count]),
    );
    (0..count).map(|_| Seat(own)).collect()
}

/// Waits until each other scenario has ended, or waits here, too.
pub(crate) fn alone() -> Alone {
    let own = thread::current().id();
    change(|_| true, |turns| turns.alone.push(own));
    let is_alone = |turns: &Turns| {
        turns.alone[0] == own && turns.machines.iter().all(|one| turns.alone.contains(one))
    };
    change(is_alone, |_| {});
    Alone(own)
}

impl Drop for Seat {
    fn drop(&mut self) {
        change(|_| true, |turns| remove_last(&mut turns.machines, self.0));
    }
}

impl Drop for Alone {
    fn drop(&mut self) {
        change(|_| true, |turns| remove_last(&mut turns.alone, self.0));
    }
}
