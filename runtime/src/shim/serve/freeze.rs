//! Freezes the container for a backup. The shim ends that itself, because the engine may be dead or stopped by then.

use std::time::{Duration, Instant};

use super::Running;
use crate::bundle::Failure;
use crate::protocol::Reply;

impl Running {
    pub(super) fn freeze(&mut self, connection: u64, ms: u64) -> Result<(), Failure> {
        if self.frozen.is_some() {
            return Err(Failure::new("another backup has frozen it"));
        }
        self.frozen = Some((connection, Instant::now() + Duration::from_millis(ms)));
        self.cgroup
            .hold_still(true)
            .map_err(|error| Failure::new(format!("cannot freeze it: {error}")))
    }

    pub(super) fn thaw_if(&mut self, is_over: impl FnOnce((u64, Instant)) -> bool) {
        if let Some((connection, _)) = self.frozen.take_if(|frozen| is_over(*frozen)) {
            // The engine must know this before anything can write.
            let reason = "the freeze has ended".to_owned();
            self.reply(connection, &Reply::Failed { reason, code: None });
            if let Err(error) = self.cgroup.hold_still(false) {
                tracing::error!("cannot thaw the container: {error}");
            }
        }
    }
}
