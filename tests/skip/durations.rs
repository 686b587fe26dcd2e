//! Appends the duration of each test to the file that `ORC_TESTS_DURATIONS` names.

use std::cell::Cell;
use std::fs::OpenOptions;
use std::io::Write;
use std::time::{Duration, Instant};

thread_local! {
    static UNTIMED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Runs work that does not count toward the test's duration, such as waiting for other tests.
pub fn untimed<T>(work: impl FnOnce() -> T) -> T {
    let start = Instant::now();
    let result = work();
    UNTIMED.set(UNTIMED.get() + start.elapsed());
    result
}

/// Records that the current test ends now.
pub(crate) fn record(start: Instant) {
    let Some(path) = std::env::var_os("ORC_TESTS_DURATIONS") else {
        return;
    };
    let duration = start.elapsed().saturating_sub(UNTIMED.take());
    let line = format!("{:.1} {}\n", duration.as_secs_f64(), crate::test_name());
    let file = OpenOptions::new().create(true).append(true).open(path);
    // A single write keeps the lines of parallel tests apart.
    file.and_then(|mut file| file.write_all(line.as_bytes()))
        .expect("ORC_TESTS_DURATIONS names a writable file");
}
