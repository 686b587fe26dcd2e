//! `demo spy`: simulates an attacker in a container. It looks for processes with more privileges
//! than its own. `orc exec` must never bring one into the container, not even before the command
//! starts.

use std::collections::BTreeSet;
use std::fs;

use super::Outcome;
use crate::raw;

/// Prints each process that has more capabilities, fewer filters, or unexpected descriptors.
pub(super) fn spy(_: &[String]) -> Outcome {
    let own = Privileges::of("self").ok_or("/proc/self/status lists no capabilities")?;
    let mut known = BTreeSet::new();
    raw::stdout(b"spying\n");
    loop {
        let entries = fs::read_dir("/proc").map_err(|error| format!("/proc: {error}"))?;
        let names = entries
            .flatten()
            .filter_map(|entry| entry.file_name().into_string().ok());
        for pid in names.filter(|name| name.bytes().all(|byte| byte.is_ascii_digit())) {
            // A process is checked again and again, because it may have privileges only for a
            // moment.
            let found = Privileges::of(&pid)
                .filter(|other| !own.covers(other))
                .map(|other| format!("{other:?}"));
            let found = found.or_else(|| foreign_descriptor(&pid));
            if let Some(found) = found
                && known.insert(pid.clone())
            {
                raw::stdout(format!("process {pid}: {found}\n").as_bytes());
            }
        }
    }
}

#[derive(Debug)]
struct Privileges {
    /// The union of the permitted, effective and bounding sets.
    capabilities: u64,
    filters: u32,
}

impl Privileges {
    fn of(pid: &str) -> Option<Privileges> {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        let field = |name: &str| {
            status
                .lines()
                .find_map(|line| line.strip_prefix(name))
                .map(str::trim)
        };
        let set = |name: &str| u64::from_str_radix(field(name)?, 16).ok();
        Some(Privileges {
            capabilities: set("CapPrm:")? | set("CapEff:")? | set("CapBnd:")?,
            filters: field("Seccomp_filters:")
                .and_then(|count| count.parse().ok())
                .unwrap_or(0),
        })
    }

    fn covers(&self, other: &Privileges) -> bool {
        other.capabilities & !self.capabilities == 0 && other.filters >= self.filters
    }
}

/// Returns the target of a descriptor that is neither a pipe nor a device, for example a socket, a
/// namespace or a file of the host.
fn foreign_descriptor(pid: &str) -> Option<String> {
    let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).ok()?;
    let mut targets = descriptors
        .flatten()
        .filter_map(|entry| fs::read_link(entry.path()).ok());
    let is_foreign = |target: &std::path::PathBuf| {
        let target = target.to_string_lossy();
        // This process itself has /proc open.
        !["pipe:", "/dev/", "/proc"]
            .iter()
            .any(|expected| target.starts_with(expected))
    };
    targets
        .find(is_foreign)
        .map(|target| target.display().to_string())
}
