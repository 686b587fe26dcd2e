//! Freezes containers for the last pass of a backup. Unlike a pause, this is brief, ends by itself, and changes no status.

use std::time::Duration;

use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard};

use super::Runtime;
use crate::cgroup::Cgroup;
use crate::error::{Error, Result};
use crate::limits::CGROUP_RETRY;
use crate::protocol::Request;
use crate::session::Control;

/// The right to freeze a container. Dropping it lets the container continue.
pub struct Frozen {
    runtime: Runtime,
    id: String,
    cgroup: Cgroup,
    control: Option<Control>,
    _motion: OwnedRwLockWriteGuard<()>,
}

/// Keeps a container from being frozen.
pub type Moving = Option<OwnedRwLockReadGuard<()>>;

impl Runtime {
    /// Waits until the container is not frozen. A health check would fail there, and a command would hang.
    pub async fn moving(&self, id: &str) -> Moving {
        Some(
            self.inner
                .find_entry(id)
                .ok()?
                .motion
                .clone()
                .read_owned()
                .await,
        )
    }

    /// Waits until the health checks of a container have ended, and holds back further ones.
    pub async fn prepare_freeze(&self, id: &str) -> Result<Frozen> {
        let motion = self
            .inner
            .find_entry(id)?
            .motion
            .clone()
            .write_owned()
            .await;
        let (runtime, cgroup) = (self.clone(), self.inner.cgroup(id)?);
        Ok(Frozen {
            runtime,
            id: id.to_owned(),
            cgroup,
            control: None,
            _motion: motion,
        })
    }
}

impl Frozen {
    /// Stops all processes, at most for this time.
    pub async fn begin(&mut self, limit: Duration) -> Result<()> {
        let ms = limit.as_millis().try_into().unwrap_or(u64::MAX);
        let control = self
            .runtime
            .request(&self.id, &Request::Freeze { ms }, &[])
            .await?;
        let done = self.control.insert(control).wait_done().await;
        done.map_err(
            |error| match error.to_string().contains("unknown variant") {
                true => Error::Host {
                    reason: "an earlier release has started the container; run `orc restart` once"
                        .to_owned(),
                },
                false => error,
            },
        )?;
        while !self.cgroup.is_still() {
            // Version 1 of cgroups has no event for this. The caller limits the time.
            tokio::time::sleep(CGROUP_RETRY).await;
        }
        Ok(())
    }

    /// Returns whether the container has stood still since [`Frozen::begin`]. A stop ends a freeze, too.
    #[must_use]
    pub fn has_held(&self) -> bool {
        let is_silent = |own: &Control| {
            let flags = rustix::net::RecvFlags::PEEK | rustix::net::RecvFlags::DONTWAIT;
            own.pending.is_empty() && rustix::net::recv(&own.stream, &mut [0], flags).is_err()
        };
        self.cgroup.is_still() && self.control.as_ref().is_some_and(is_silent)
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        // The shim does the same, but those who wait must not find the container paused.
        if self.control.take().is_some() {
            let _ = self.cgroup.hold_still(false);
        }
    }
}
