//! Replaces `start.rs` in a client without an engine.

use std::path::Path;

use super::dirs::Dirs;
use super::lock::Lock;
use crate::failure::{Failure, Outcome};

/// Returns the error of everything that needs containers on this machine.
#[must_use]
pub fn needs_linux() -> Failure {
    Failure::new("this build of orc cannot run containers, because they need Linux").hint(
        "use a server or a Linux VM that you can reach with `ssh`:\n\
         `orc server setup NAME ssh://USER@HOST --binary FILE` installs orc there\n\
         `orc context add NAME ssh://USER@HOST` saves a host that already has orc\n\
         `orc context use NAME` then sends your commands to it",
    )
}

pub(crate) fn start(_: &Dirs) -> Outcome {
    Err(needs_linux())
}

pub(crate) fn replace_outdated(_: &Dirs) -> Outcome {
    Err(needs_linux())
}

pub(crate) fn exited_early(_: &Dirs) -> Failure {
    needs_linux()
}

pub(super) fn lock_start(_: &Dirs) -> Outcome<Lock> {
    Err(needs_linux())
}

pub(super) fn stop(_: &Dirs) -> Outcome<bool> {
    Err(needs_linux())
}

pub(super) fn listener(_: &Path) -> Outcome<Option<()>> {
    Err(needs_linux())
}
