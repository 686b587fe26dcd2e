//! The `ulimits` of a process.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::{Process, failed};
use crate::bundle::Failure;
use crate::config::Ulimit;

/// The ulimit for the number of processes.
const NPROC: &str = "nproc";

/// Adds the default limit for open files: 1024, as in systemd and recent Docker versions. Programs that close all
/// possible descriptors are slow with a high limit, and those that need more can raise it themselves.
pub(super) fn with_default_nofile(ulimits: &[Ulimit]) -> Vec<Ulimit> {
    let mut all = ulimits.to_vec();
    if !all.iter().any(|ulimit| ulimit.name == "nofile") {
        let hard = getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX);
        all.push(Ulimit {
            name: "nofile".to_owned(),
            soft: hard.min(1024),
            hard,
        });
    }
    all
}

/// Limits the number of processes. The program's own process does this, because the process that prepares an `exec`
/// also counts. It needs no capability, because [`set_ulimit`] has raised the hard limit.
pub(crate) fn limit_processes(process: &Process) -> Result<(), Failure> {
    let Some(ulimit) = process.ulimits.iter().find(|ulimit| ulimit.name == NPROC) else {
        return Ok(());
    };
    let wanted = Rlimit {
        current: finite(ulimit.soft),
        maximum: finite(ulimit.hard),
    };
    setrlimit(Resource::Nproc, wanted).map_err(failed("cannot limit the number of processes"))
}

fn finite(value: u64) -> Option<u64> {
    (value != u64::MAX).then_some(value)
}

pub(super) fn set_ulimit(ulimit: &Ulimit) -> Result<(), Failure> {
    let Ulimit { name, soft, hard } = ulimit;
    let resource =
        resource(name).ok_or_else(|| Failure::new(format!("`{name}` is not a ulimit")))?;
    let mut wanted = Rlimit {
        current: finite(*soft),
        maximum: finite(*hard),
    };
    if name == NPROC {
        let hard_limit = getrlimit(resource).maximum;
        let highest = wanted
            .maximum
            .zip(hard_limit)
            .map(|(wanted, hard_limit)| wanted.max(hard_limit));
        wanted = Rlimit {
            current: highest,
            maximum: highest,
        };
    }
    setrlimit(resource, wanted).map_err(|error| {
        let text = |limit: Option<u64>| limit.map_or_else(|| "unlimited".to_owned(), |l| l.to_string());
        let hard_limit = text(getrlimit(resource).maximum);
        Failure::new(format!(
            "cannot set ulimit `{name}` to {} (soft) and {} (hard): {error}; the engine's hard limit is {hard_limit}, \
             which it may not raise",
            text(finite(*soft)),
            text(finite(*hard)),
        ))
    })
}

/// Returns the resource for a name from Compose, which is that of setrlimit(2) without `RLIMIT_`.
pub(crate) fn resource(name: &str) -> Option<Resource> {
    Some(match name {
        "as" => Resource::As,
        "core" => Resource::Core,
        "cpu" => Resource::Cpu,
        "data" => Resource::Data,
        "fsize" => Resource::Fsize,
        "locks" => Resource::Locks,
        "memlock" => Resource::Memlock,
        "msgqueue" => Resource::Msgqueue,
        "nice" => Resource::Nice,
        "nofile" => Resource::Nofile,
        "nproc" => Resource::Nproc,
        "rss" => Resource::Rss,
        "rtprio" => Resource::Rtprio,
        "rttime" => Resource::Rttime,
        "sigpending" => Resource::Sigpending,
        "stack" => Resource::Stack,
        _ => return None,
    })
}
