//! Resets what a test binary inherits from its caller, so that no result depends on how the suite was started.
//!
//! This runs before `main`, while the process has only one thread.

use std::ffi::OsString;
use std::sync::OnceLock;

use rustix::process::{Signal, set_parent_process_death_signal, setsid, umask};

/// The prefixes of the variables that configure orc, or a program that the tests run.
const SETTINGS: &str = "BUILDKIT_ BUILDX_ CLICOLOR COLUMNS COMPOSE_ DOCKER_ GIT_ NO_COLOR RESTIC_ SOPS_ SSH_ SUDO_ \
    ORC_BACKUP_KEY ORC_CONTEXT ORC_DATA_DIR ORC_ENGINE_ ORC_HOST ORC_LOG ORC_NODE_ ORC_RUNTIME ORC_SSH_ ORC_TOKEN ORC_USER";

static PROXY_SETTINGS: OnceLock<Vec<(OsString, OsString)>> = OnceLock::new();

#[used]
// SAFETY: the C library calls each function in this section once, and it may ignore its arguments.
#[unsafe(link_section = ".init_array")]
static BEFORE_MAIN: extern "C" fn() = reset;

/// Returns the caller's proxy variables, for commands that download a tool.
pub fn proxy_settings() -> Vec<(OsString, OsString)> {
    PROXY_SETTINGS.get().cloned().unwrap_or_default()
}

extern "C" fn reset() {
    umask(rustix::fs::Mode::from_raw_mode(0o022));
    reset_variables();
    reset_signals();
}

fn reset_variables() {
    let mut proxy_settings = Vec::new();
    for (name, value) in std::env::vars_os() {
        let upper = name.to_string_lossy().to_uppercase();
        let is_proxy = upper.ends_with("_PROXY");
        if is_proxy || SETTINGS.split(' ').any(|prefix| upper.starts_with(prefix)) {
            // SAFETY: no other thread exists yet.
            unsafe { std::env::remove_var(&name) };
        }
        if is_proxy {
            proxy_settings.push((name, value));
        }
    }
    PROXY_SETTINGS.get_or_init(|| proxy_settings);
}

/// Child processes inherit ignored signals. `nohup` ignores SIGHUP, and `&` in a script ignores SIGINT and SIGQUIT.
fn reset_signals() {
    for signal in 1..=libc::SIGSYS {
        // SAFETY: the default action runs no code in this process.
        let before = unsafe { libc::signal(signal, libc::SIG_DFL) };
        if signal == libc::SIGHUP && before == libc::SIG_IGN {
            leave_terminal();
        }
    }
    // SAFETY: a zeroed signal set is empty, and the previous mask is not requested.
    unsafe { libc::sigprocmask(libc::SIG_SETMASK, &std::mem::zeroed(), std::ptr::null_mut()) };
}

/// Lets the tests survive a logout, as `nohup` promises. They still end when Cargo does.
fn leave_terminal() {
    if setsid().is_ok() && std::env::var_os("CARGO").is_some() {
        let _ = set_parent_process_death_signal(Some(Signal::TERM));
    }
}
