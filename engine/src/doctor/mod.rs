//! The host check behind `orc doctor`, `orc config --check` and `orc up`: can this host run containers, and if not,
//! what fixes it?
//!
//! If an engine is running, it performs the checks. Otherwise the command runs the same code itself. A failed check
//! blocks commands that create containers, but does not keep root's engine from starting, so that stored data remains
//! accessible on a broken host.

mod daemon;
mod probe;
mod programs;
mod storage;
mod system;

pub(crate) use self::storage::data_disks;
pub(crate) use self::system::firewall;
use client::engine::backend;
use client::engine::dirs::Dirs;
use client::failure::Outcome;
pub(crate) use client::status::host_check::{Check, Scope, Status};
use host_ops::abilities::Abilities;
use host_ops::user_namespace::Ids;

pub use probe::probe_main;

/// The fix for most things that an ordinary container forbids.
const USE_PRIVILEGED: &str = "if orc runs in a container, start that container with `--privileged`";

/// Runs the checks in this process.
pub async fn check_here(dirs: &Dirs, scope: Scope) -> Vec<Check> {
    /// Read-only keys can request the check too, and must not be able to start any number of processes.
    static ONE_AT_A_TIME: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

    let mut checks = quick_checks(dirs);
    if scope == Scope::Quick && !needs_probe() {
        return checks;
    }
    let _turn = ONE_AT_A_TIME.lock().await;
    if scope >= Scope::Required {
        checks.extend(storage::stored_data(&dirs.data));
        checks.push(storage::disk_space(&dirs.data));
    }
    // Otherwise the probe would only fail for a cause that is already listed.
    if !system::privileges().is_error() && !system::sysctls().is_error() {
        checks.extend(probe::run().await);
    } else {
        checks.push(Check::warning(
            "skipped",
            "the remaining requirements could not be checked",
            "fix the errors above, and run `orc doctor` again",
        ));
    }
    if scope == Scope::All {
        checks.extend(system::rootless_limits(&Abilities::detect()));
        checks.extend(system::selinux().filter(|_| !uses_docker(dirs)));
        checks.extend(daemon::ignored_settings().filter(|_| !uses_docker(dirs)));
        checks.extend(programs::check_all().await);
    }
    checks
}

/// Returns whether the quick checks pass in this process, which makes a request to the engine unnecessary.
#[must_use]
pub fn looks_healthy(dirs: &Dirs) -> bool {
    !needs_probe() && !quick_checks(dirs).iter().any(Check::is_error)
}

/// Returns whether containers are so likely to fail that even the quick scope tries the kernel's features.
fn needs_probe() -> bool {
    is_rootless() && system::is_proc_masked()
}

fn quick_checks(dirs: &Dirs) -> Vec<Check> {
    let mut privileges = system::privileges();
    if privileges.is_error() {
        // The other fixes need these privileges. Naming the volume too saves the user a second attempt.
        privileges.fix = format!(
            "{USE_PRIVILEGED} and a volume (`{}`); or run orc as an ordinary user, who needs no capabilities",
            storage::volume_flag(&dirs.data)
        );
        return vec![privileges];
    }
    let mut checks = vec![privileges, system::sysctls()];
    checks.extend(storage::engine_files(dirs));
    // With the Docker back end, orc only provides the networks.
    if uses_docker(dirs) {
        return checks;
    }
    checks.push(system::kernel());
    if !is_rootless() {
        checks.push(system::root_cgroups());
    }
    checks.push(storage::data_directory(&dirs.data));
    checks
}

/// Fails if containers cannot run from the data directory.
pub(crate) fn require_data_directory(dirs: &Dirs) -> Outcome {
    match storage::data_directory(&dirs.data) {
        check if check.is_error() => Err(check.to_failure()),
        _ => Ok(()),
    }
}

fn uses_docker(dirs: &Dirs) -> bool {
    matches!(backend::docker_socket(dirs), Ok(Some(_)))
}

/// Unlike [`Abilities::detect`], this does not look up subordinate ids, which can involve a directory service.
fn is_rootless() -> bool {
    !rustix::process::geteuid().is_root() || Ids::of_process().is_some()
}

/// Returns whether a version such as `5.15.0-91-generic` is below a major and minor number.
fn is_older(version: &str, oldest: [u32; 2]) -> bool {
    let parts = version.split(|character: char| !character.is_ascii_digit());
    parts.map_while(|part| part.parse::<u32>().ok()).lt(oldest)
}
