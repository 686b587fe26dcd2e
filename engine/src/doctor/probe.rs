//! Tries namespaces, mounts and networking in a throwaway process, `orc kernel-probe`.
//!
//! That process creates the namespaces, and runs itself again to get into the new PID namespace. The second process
//! tries the features and prints the checks as JSON. When it exits, the kernel removes everything it created.

use std::error::Error;
use std::io;

use agent::kernel_probe;
use client::failure::{Context, Failure, Outcome};
use host_ops::user_namespace;
use rustix::process::{Signal, geteuid, getpid, set_parent_process_death_signal};

use super::{Check, USE_PRIVILEGED, programs, system};

const PROGRAM: &str = "/proc/self/exe";
const ARGUMENT: &str = "kernel-probe";
const INSIDE: &str = "inside";
const NAMESPACES: &str = "namespaces";
const LOAD_MODULES: &str = "reboot if the kernel was upgraded since the last boot; otherwise install your \
    distribution's extra kernel modules, or a kernel with this feature";

pub(super) async fn run() -> Vec<Check> {
    let mut command = tokio::process::Command::new(PROGRAM);
    command.arg(ARGUMENT);
    let output = programs::output_of(command).await;
    // The dynamic loader may have printed warnings first.
    let checks = output.and_then(|text| {
        Ok(serde_json::from_str(
            text.lines().last().unwrap_or_default(),
        )?)
    });
    checks.unwrap_or_else(|error| {
        let message = format!("cannot test the kernel's features: {error}");
        vec![Check::warning(
            NAMESPACES,
            &message,
            "run the check again when the machine is less busy",
        )]
    })
}

/// Runs `orc kernel-probe`, and returns its exit code.
pub fn probe_main(args: Vec<std::ffi::OsString>) -> i32 {
    let _ = set_parent_process_death_signal(Some(Signal::KILL));
    let result = match args == [INSIDE] && getpid().is_init() {
        true => try_features().and_then(|checks| print(&checks)),
        false => run_in_namespaces(),
    };
    let report = |failure| print(&[Check::from_failure(NAMESPACES, failure, USE_PRIVILEGED)]);
    result.or_else(report).is_err().into()
}

fn print(checks: &[Check]) -> Outcome {
    serde_json::to_writer(io::stdout(), checks).doing(|| "cannot print the result".to_owned())
}

fn run_in_namespaces() -> Outcome {
    if !geteuid().is_root() {
        crate::namespaces::create()?;
    }
    user_namespace::unshare_network_and_pids()
        .doing(|| "cannot create network and PID namespaces".to_owned())?;
    let status = std::process::Command::new(PROGRAM)
        .args([ARGUMENT, INSIDE])
        .status();
    match status.doing(|| "cannot start a process in new namespaces".to_owned())? {
        status if status.success() => Ok(()),
        status => Err(Failure::new(format!(
            "a process in new namespaces ended with {status}"
        ))),
    }
}

fn try_features() -> Outcome<Vec<Check>> {
    let mounted = kernel_probe::mount_scratch();
    if mounted.is_err() && system::is_proc_masked() {
        let fix = format!(
            "run `sudo mount -t proc proc /proc` and `orc engine shutdown`; {USE_PRIVILEGED}"
        );
        return Err(Failure::new(
            "cannot mount `/proc` in a container, because parts of the host's `/proc` are masked",
        )
        .hint(fix));
    }
    mounted.doing(|| "cannot mount file systems in a new namespace".to_owned())?;
    // Docker's default seccomp profile blocks this call even with CAP_SYS_ADMIN. If it is allowed, the empty paths fail it.
    if rustix::process::pivot_root("", "") == Err(rustix::io::Errno::PERM) {
        return Err(Failure::new(
            "a security policy forbids the `pivot_root` system call",
        ));
    }
    let overlay = kernel_probe::mount_overlay();
    let network = crate::serve::runtime()?.block_on(kernel_probe::create_network());
    let vxlan = match agent::has_vxlan() {
        true => Check::ok("vxlan", "available"),
        false => Check::warning(
            "vxlan",
            "this kernel lacks CONFIG_VXLAN, which clusters need",
            LOAD_MODULES,
        ),
    };
    Ok(vec![
        Check::ok(NAMESPACES, "available"),
        judge("overlayfs", overlay, "available"),
        judge("seccomp", find_seccomp(), "available"),
        judge(
            "networking",
            network,
            "bridges, veth pairs and nftables work",
        ),
        vxlan,
    ])
}

fn judge(name: &str, result: Result<(), impl Error + 'static>, success: &str) -> Check {
    let Err(error) = result else {
        return Check::ok(name, success);
    };
    let causes = std::iter::successors(Some(&error as &dyn Error), |&cause| cause.source());
    let is_forbidden = causes
        .filter_map(|cause| cause.downcast_ref::<io::Error>())
        .any(|cause| cause.kind() == io::ErrorKind::PermissionDenied);
    let fix = if is_forbidden {
        USE_PRIVILEGED
    } else {
        LOAD_MODULES
    };
    Check::error(
        name,
        &format!("{name} does not work: {}", agent::chain(&error)),
        fix,
    )
}

fn find_seccomp() -> io::Result<()> {
    match std::fs::read_to_string("/proc/self/status") {
        Ok(status) if status.contains("\nSeccomp_filters:") => Ok(()),
        _ => Err(io::Error::other("this kernel lacks CONFIG_SECCOMP_FILTER")),
    }
}
