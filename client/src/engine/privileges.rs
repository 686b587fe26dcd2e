//! Checks and sets the privileges and limits of the engine process.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::failure::{Failure, Outcome};

/// Capabilities that containers need, with their numbers (capabilities(7)).
const NEEDED: &[(&str, u32)] = &[
    ("CAP_CHOWN", 0),
    ("CAP_KILL", 5),
    ("CAP_SETGID", 6),
    ("CAP_SETUID", 7),
    ("CAP_SETPCAP", 8),
    ("CAP_NET_ADMIN", 12),
    ("CAP_SYS_CHROOT", 18),
    ("CAP_SYS_ADMIN", 21),
    ("CAP_MKNOD", 27),
];

/// Fails with a list of the capabilities that root lacks. Other users get them in a user namespace.
pub fn check() -> Outcome {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    match missing(&status) {
        missing if missing.is_empty() || !rustix::process::geteuid().is_root() => Ok(()),
        missing => Err(refusal(&missing)),
    }
}

/// Raises the soft limit for open files to the hard limit. The engine needs a descriptor for each container, watcher and
/// connection. Containers have their own limit (`confine` in `runtime`).
pub fn raise_open_files() {
    let limit = getrlimit(Resource::Nofile);
    // If this fails, the old limit applies.
    let _ = setrlimit(
        Resource::Nofile,
        Rlimit {
            current: limit.maximum,
            ..limit
        },
    );
}

/// Containers inherit this umask, and must be able to read the volumes, directories and cgroups that the engine
/// creates, whatever umask the caller has. Files with secrets have their own private modes, in directories with mode
/// 0700.
pub fn set_umask() {
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));
}

/// Makes the kernel kill other processes first if memory runs out. Containers have their own score (`confine` in
/// `runtime`).
pub fn lower_oom_score() {
    // If this fails, the default score applies.
    let _ = std::fs::write("/proc/self/oom_score_adj", "-900");
}

fn refusal(missing: &[&str]) -> Failure {
    Failure::new(format!(
        "cannot run containers: root lacks {}",
        missing.join(", ")
    ))
    .hint("if `orc` runs in a container, start that container with `--privileged`")
}

/// Returns the needed capabilities that are missing in the effective set of a `/proc/*/status`.
fn missing(status: &str) -> Vec<&'static str> {
    let effective = status
        .lines()
        .find_map(|line| line.strip_prefix("CapEff:"))
        .and_then(|digits| u64::from_str_radix(digits.trim(), 16).ok())
        .unwrap_or(0);
    NEEDED
        .iter()
        .filter(|(_, bit)| effective & (1 << bit) == 0)
        .map(|(name, _)| *name)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_capabilities_are_named() {
        assert!(missing("CapInh:\t0\nCapEff:\t000001ffffffffff\n").is_empty());
        assert_eq!(
            missing("CapEff:\t000001ffffdfefff\n"),
            ["CAP_NET_ADMIN", "CAP_SYS_ADMIN"]
        );
        assert_eq!(missing("").len(), NEEDED.len());
        let text = refusal(&["CAP_SYS_ADMIN"]).in_one_line();
        assert!(
            text.contains("lacks CAP_SYS_ADMIN (if `orc` runs in a container"),
            "{text}"
        );
    }
}
