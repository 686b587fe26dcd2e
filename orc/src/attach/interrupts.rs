//! The signals that end `orc up`.

use client::failure::{Context, Outcome};
use tokio::signal::unix::{Signal, SignalKind, signal};

/// SIGINT from Ctrl-C, and SIGTERM.
pub(super) struct Interrupts {
    interrupt: Signal,
    terminate: Signal,
}

impl Interrupts {
    pub(super) fn listen() -> Outcome<Self> {
        let listen = |kind| signal(kind).doing(|| "cannot listen for signals".to_owned());
        Ok(Self {
            interrupt: listen(SignalKind::interrupt())?,
            terminate: listen(SignalKind::terminate())?,
        })
    }

    /// Waits for the next interrupt. Only Ctrl-C cuts a graceful stop short, because `docker` and `timeout` can turn one
    /// request to stop into a second SIGTERM.
    pub(super) async fn next(&mut self, is_stopping: bool) {
        tokio::select! {
            biased;
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv(), if !is_stopping => {}
        }
    }
}
