//! Keeps new containers from using up the engine's file descriptors, without which it could not even stop them.

use rustix::process::{Resource, getrlimit};

use crate::core::{Action, Failure, FailureKind};
use crate::limits::{PLENTY_OF_DESCRIPTORS, RESERVED_DESCRIPTORS};

/// Returns how many descriptors must be free for an action after which a task holds some, if they are scarce.
pub(super) fn scarce_reserve(action: &Action) -> Option<u64> {
    let reserve = match action {
        // Tasks that have their DNS sockets need room to start. A running one gets them back after a restart.
        Action::ServeDns {
            is_running: false, ..
        } => 2 * RESERVED_DESCRIPTORS,
        Action::CreateContainer(_) | Action::Start(_) => RESERVED_DESCRIPTORS,
        _ => return None,
    };
    // The size of the kernel's table is an upper bound, which saves counting thousands of descriptors.
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let size = status.lines().find_map(|line| line.strip_prefix("FDSize:"));
    let size = size.and_then(|size| size.trim().parse::<u64>().ok());
    size.is_none_or(|size| size + PLENTY_OF_DESCRIPTORS > limit())
        .then_some(reserve)
}

/// Fails unless this many descriptors are free.
pub(super) fn require_free(reserve: u64) -> Result<(), Failure> {
    let limit = limit();
    // The listing itself fails if no descriptor is left.
    let open = std::fs::read_dir("/proc/self/fd").map_or(limit, |all| all.count() as u64);
    if limit.saturating_sub(open) >= reserve {
        return Ok(());
    }
    Err(Failure {
        message: format!(
            "the engine is close to its limit of {limit} open files; stop other containers, or restart it with a higher hard limit (`ulimit -n`, or `LimitNOFILE` with systemd)"
        ),
        kind: FailureKind::Transient,
    })
}

fn limit() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}
