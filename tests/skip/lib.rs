//! Skips tests that a machine cannot run, and says so.
//!
//! Rust's test harness cannot skip a test that has started. With `#[macro_use] extern crate skip;`, `#[test]` declares tests
//! that the functions here can end. The harness counts them as passed, so the program lists them when it exits.
//!
//! If `ORC_TESTS_MUST_RUN` is set, a test fails if it lacks something that can be installed or granted.
//!
//! Linking this crate also resets the signals, the umask and the variables that the test binary inherits.
#![allow(unsafe_code)] // The harness has no step before the first test or after the last.

mod durations;
mod inherited;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io::Write;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::process::{Command, Stdio};
use std::sync::{LazyLock, Mutex, PoisonError};
use std::time::Instant;

pub use durations::untimed;
pub use inherited::proxy_settings;
pub use skip_attribute::test;

/// How many names the list shows for each reason.
const NAMES_SHOWN: usize = 3;

/// The names of the skipped tests, by reason.
static SKIPPED: Mutex<BTreeMap<String, Vec<String>>> = Mutex::new(BTreeMap::new());

struct Skipped;

/// Runs the body of a test.
pub fn run(body: impl FnOnce()) {
    let start = Instant::now();
    match catch_unwind(AssertUnwindSafe(body)) {
        Ok(()) => durations::record(start),
        Err(panic) if panic.is::<Skipped>() => {}
        Err(panic) => resume_unwind(panic),
    }
}

fn test_name() -> String {
    std::thread::current().name().unwrap_or("?").to_owned()
}

/// Skips the test, because the kernel lacks something.
pub fn kernel_lacks(what: &str) -> ! {
    let name = test_name();
    let mut skipped = SKIPPED.lock().unwrap_or_else(PoisonError::into_inner);
    if skipped.is_empty() {
        // SAFETY: the function lives as long as the program, and does not unwind.
        unsafe { libc::atexit(list_skipped) };
    }
    skipped.entry(what.to_owned()).or_default().push(name);
    drop(skipped);
    resume_unwind(Box::new(Skipped))
}

/// Skips the test, because it needs something that can be installed or granted.
pub fn needs(what: &str) -> ! {
    let must_run = std::env::var_os("ORC_TESTS_MUST_RUN").is_some();
    assert!(!must_run, "this test needs {what}");
    kernel_lacks(what)
}

/// Skips the test if one of the programs is missing.
pub fn unless_installed(programs: &[&str]) {
    let directories =
        ["/usr/local", "/usr", ""].map(|top| ["sbin", "bin"].map(|bin| format!("{top}/{bin}")));
    for program in programs {
        let mut places = directories.as_flattened().iter();
        if !places.any(|place| std::path::Path::new(place).join(program).exists()) {
            needs(&format!("the program `{program}`"));
        }
    }
}

/// Skips the test unless it may give files to other users.
pub fn unless_root() {
    if !rustix::process::geteuid().is_root() {
        needs("root");
    }
}

/// Skips the test unless it may create namespaces, mounts and cgroups.
pub fn unless_privileged() {
    static IS_PRIVILEGED: LazyLock<bool> = LazyLock::new(|| {
        let unshare = Command::new("unshare")
            .args([
                "--net",
                "--mount",
                "--pid",
                "--fork",
                "--mount-proc",
                "true",
            ])
            .stderr(Stdio::null())
            .status();
        // With cgroup v1, the top directory can be read-only.
        let is_writable = |path| rustix::fs::access(path, rustix::fs::Access::WRITE_OK).is_ok();
        unshare.is_ok_and(|status| status.success())
            && (is_writable("/sys/fs/cgroup") || is_writable("/sys/fs/cgroup/pids"))
    });
    unless_root();
    if !*IS_PRIVILEGED {
        needs("root with all privileges, which an unprivileged container lacks");
    }
    unless_temp_holds_layers();
}

/// Skips the test if the temporary directory is on overlayfs, as in most containers. Image layers cannot be stored there.
pub fn unless_temp_holds_layers() {
    let file_system = rustix::fs::statfs(std::env::temp_dir());
    if file_system.is_ok_and(|found| found.f_type == libc::OVERLAYFS_SUPER_MAGIC) {
        needs("a `TMPDIR` that is not on overlayfs, such as a volume");
    }
}

extern "C" fn list_skipped() {
    let skipped = SKIPPED.lock().unwrap_or_else(PoisonError::into_inner);
    let count: usize = skipped.values().map(Vec::len).sum();
    let mut text = format!("SKIPPED: {count} of the tests that count as passed did not run\n");
    for (what, names) in skipped.iter() {
        let shown = names[..names.len().min(NAMES_SHOWN)].join(", ");
        let more = if names.len() > NAMES_SHOWN {
            ", ..."
        } else {
            ""
        };
        text += &format!("{:>6} need {what}: {shown}{more}\n", names.len());
    }
    let _ = writeln!(std::io::stdout(), "{text}");
}
