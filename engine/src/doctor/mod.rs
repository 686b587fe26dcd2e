//! The host check behind `orc doctor`, `orc config --check` and `orc up`: can this host run containers, and if not,
//! what fixes it?
//!
//! A running engine checks itself, because its privileges, mounts and `PATH` can differ from the command's. Otherwise
//! the command runs the checks, and neither starts an engine nor creates a file.

mod daemon;
mod probe;
mod programs;
mod storage;
mod system;

pub(crate) use self::storage::data_disks;
pub(crate) use self::system::firewall;
use client::Site;
use client::engine::backend;
use client::engine::dirs::Dirs;
use client::failure::{Context, Failure, Outcome};
use host_ops::abilities::Abilities;
use host_ops::user_namespace::Ids;
use serde::{Deserialize, Serialize};

pub use probe::probe_main;

/// The fix for most things that an ordinary container forbids.
const USE_PRIVILEGED: &str = "if orc runs in a container, start that container with `--privileged`";

/// How much to check. Each scope includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Scope {
    /// The requirements that take only a few system calls to check.
    Quick,
    /// All requirements, including the kernel features that a separate process has to try.
    Required,
    /// Also what only some stacks need.
    All,
}

/// The verdict of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    Ok,
    /// An optional program is not installed.
    Missing,
    /// Containers can run, with a limitation.
    Warning,
    /// Containers cannot run.
    Error,
}

/// The result of one check. This is also the JSON output of `orc doctor`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Check {
    pub name: String,
    pub status: Status,
    pub message: String,
    /// Empty if the status is [`Status::Ok`].
    pub fix: String,
}

impl Check {
    fn new(name: &str, status: Status, message: &str, fix: &str) -> Self {
        Self {
            name: name.to_owned(),
            status,
            message: message.to_owned(),
            fix: fix.to_owned(),
        }
    }

    fn ok(name: &str, message: &str) -> Self {
        Self::new(name, Status::Ok, message, "")
    }

    fn warning(name: &str, message: &str, fix: &str) -> Self {
        Self::new(name, Status::Warning, message, fix)
    }

    fn error(name: &str, message: &str, fix: &str) -> Self {
        Self::new(name, Status::Error, message, fix)
    }

    /// Turns a failure into a failed check, and its hint into the fix.
    pub fn from_failure(name: &str, mut failure: Failure, default_fix: &str) -> Self {
        let hint = match &mut failure {
            Failure::Problem(problem) => problem.hint.take(),
            Failure::Exit(_) => None,
        };
        Self::error(
            name,
            &failure.in_one_line(),
            hint.as_deref().unwrap_or(default_fix),
        )
    }

    pub fn to_failure(&self) -> Failure {
        Failure::new(&self.message).hint(&self.fix)
    }

    pub fn is_error(&self) -> bool {
        self.status == Status::Error
    }
}

/// Runs all checks on the host of a site.
pub async fn check(site: &Site) -> Outcome<Vec<Check>> {
    if let Some(checks) = ask(site, Scope::All).await? {
        return Ok(checks);
    }
    let outdated = Check::warning(
        "engine",
        "the running engine is older than 0.4, and cannot check its own environment",
        "upgrade orc on that host, and run `orc engine restart` there; containers keep running",
    );
    let dirs = site.dirs().ok_or_else(|| outdated.to_failure())?;
    let mut checks = check_here(dirs, Scope::All).await;
    checks.push(outdated);
    Ok(checks)
}

/// Lets the engine run the checks, or else this process. Returns `None` if the engine is too old for that.
async fn ask(site: &Site, scope: Scope) -> Outcome<Option<Vec<Check>>> {
    let reply = match site.running().await {
        Ok(Some(mut client)) => client.diagnose(api::convert::to_json(&scope)).await,
        Ok(None) => Err(Failure::new("the engine is not running")),
        Err(failure) => Err(failure),
    };
    match (reply, site.dirs()) {
        (Ok(json), _) => {
            let checks = json.map(|json| serde_json::from_slice(&json));
            checks
                .transpose()
                .doing(|| "cannot read the engine's host check".to_owned())
        }
        // This also covers an idle engine that has just exited, and a data directory of another user.
        (Err(_), Some(dirs)) => Ok(Some(check_here(dirs, scope).await)),
        (Err(failure), None) => Err(failure),
    }
}

/// Returns the failed checks that keep a stack from running at a site.
pub async fn blockers(site: &Site, scope: Scope) -> Outcome<Vec<Check>> {
    // In a cluster, the stack can run on the other nodes.
    if site.is_node() || !site.is_known() {
        return Ok(Vec::new());
    }
    // This saves a healthy `up` the request to the engine.
    let looks_healthy = |dirs| !needs_probe() && !quick_checks(dirs).iter().any(Check::is_error);
    if scope == Scope::Quick && site.dirs().is_some_and(looks_healthy) {
        return Ok(Vec::new());
    }
    let mut checks = ask(site, scope).await?.unwrap_or_default();
    checks.retain(Check::is_error);
    Ok(checks)
}

/// Runs the checks in this process.
pub(crate) async fn check_here(dirs: &Dirs, scope: Scope) -> Vec<Check> {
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
