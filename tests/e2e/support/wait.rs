//! Waits for conditions.

use std::time::{Duration, Instant};

/// The longest time for a condition. It is long so that the tests also pass on an overloaded machine.
const PATIENCE: Duration = Duration::from_secs(120);

/// The longest pause between two looks.
const LONGEST_PAUSE: Duration = Duration::from_millis(250);

/// Calls `look` until it returns a value. The pauses grow with the time that has passed, and with the time that a look
/// takes, because most looks start `orc`.
///
/// # Panics
///
/// If that takes too long. The message contains `what`.
pub(crate) fn eventually_some<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        let began = Instant::now();
        if let Some(found) = look() {
            return found;
        }
        assert!(
            start.elapsed() < PATIENCE,
            "after {PATIENCE:?} still not true: {what}"
        );
        let pause = began.elapsed().max(start.elapsed() / 4);
        std::thread::sleep(pause.clamp(Duration::from_millis(2), LONGEST_PAUSE));
    }
}

/// Waits until the condition holds.
pub(crate) fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    eventually_some(what, || holds().then_some(()));
}
