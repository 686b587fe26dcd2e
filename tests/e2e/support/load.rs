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
    requests: JoinHandle<Vec<(Instant, JoinHandle<bool>)>>,
}

impl Load {
    /// Starts to send requests from a machine. Each has its own thread, so that a slow one delays no other.
    pub(crate) fn start(machine: &Machine, address: &str) -> Self {
        Self::of_path(machine, address, "/")
    }

    /// Does the same for another path.
    #[expect(
        clippy::print_stderr,
        reason = "the test runner shows it after a failure"
    )]
    pub(crate) fn of_path(machine: &Machine, address: &str, path: &'static str) -> Self {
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
            let (mut requests, mut next) = (Vec::new(), Instant::now());
            while stopped.recv_timeout(next.saturating_duration_since(Instant::now()))
                == Err(RecvTimeoutError::Timeout)
            {
                requests.push((Instant::now(), spawn(get)));
                next += Duration::from_millis(5);
            }
            requests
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
        let requests = self.requests.join().expect("no panic");
        assert!(requests.len() > 100, "{} requests", requests.len());
        let failed = |(at, request): (Instant, JoinHandle<bool>)| {
            (!request.join().expect("no panic")).then_some(at)
        };
        requests.into_iter().filter_map(failed).collect()
    }
}
