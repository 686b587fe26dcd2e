//! Sends 200 requests per second in the background.

use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::{JoinHandle, spawn};
use std::time::{Duration, Instant};

use super::turns::Alone;
use super::{Machine, alone, http};

/// Requests that continue until [`Load::failures`]. No other scenario runs meanwhile.
pub(crate) struct Load {
    stop: Sender<()>,
    _alone: Alone,
    requests: JoinHandle<Vec<(Instant, bool)>>,
}

impl Load {
    /// Starts to send requests from a machine. Each has its own thread, so that a slow one delays no other.
    pub(crate) fn start(machine: &Machine, address: &str) -> Self {
        Self::of_path(machine, address, "/")
    }

    /// Does the same for another path.
    pub(crate) fn of_path(machine: &Machine, address: &str, path: &'static str) -> Self {
        Self::at_rate(machine, address, path, 200)
    }

    /// Does the same with this many requests per second.
    #[expect(
        clippy::print_stderr,
        reason = "the test runner shows it after a failure"
    )]
    pub(crate) fn at_rate(machine: &Machine, address: &str, path: &'static str, rate: u32) -> Self {
        let address = address.parse().expect("an address with a port");
        let _alone = alone();
        let (stop, stopped) = channel();
        let began = Instant::now();
        let get = move || {
            let answer = http::get(address, path);
            let is_ok = answer.as_ref().is_ok_and(|answer| answer.status == 200);
            if !is_ok {
                eprintln!("after {:?}: {answer:?}", began.elapsed());
            }
            is_ok
        };
        let send = move || {
            let ((ended, results), mut next) = (channel(), Instant::now());
            while stopped.recv_timeout(next.saturating_duration_since(Instant::now()))
                == Err(RecvTimeoutError::Timeout)
            {
                // A thread that nobody joins frees its stack at once. Thousands of stacks would slow each `fork` down.
                let (ended, at) = (ended.clone(), Instant::now());
                spawn(move || ended.send((at, get())));
                // A machine that has fallen behind gets no burst.
                next = (next + Duration::from_secs(1) / rate).max(at);
            }
            drop(ended);
            Vec::from_iter(results)
        };
        // Threads inherit the network namespace.
        let requests = machine.in_network(|| spawn(send));
        Self {
            stop,
            _alone,
            requests,
        }
    }

    /// Ends the requests. Returns when each failed one began.
    pub(crate) fn failures(self) -> Vec<Instant> {
        drop(self.stop);
        let mut requests = self.requests.join().expect("no panic");
        assert!(requests.len() > 100, "{} requests", requests.len());
        requests.sort();
        requests
            .into_iter()
            .filter_map(|(at, is_ok)| (!is_ok).then_some(at))
            .collect()
    }
}
