//! The log of the engine.

use std::io::ErrorKind;
use std::process::Command;
use std::sync::OnceLock;

use client::engine::dirs::Dirs;
use client::engine::log::older;
use client::engine::service::{Init, Service};
use client::failure::{Context, Failure, Outcome};
use client::project;
use tracing_subscriber::filter::LevelFilter;

use crate::limits::{JOURNAL_LINES, LOG_BYTES};

/// The service is looked up early, because a rootless engine later takes itself for root.
static SERVICE: OnceLock<Option<Service>> = OnceLock::new();

pub(crate) fn find_service(dirs: &Dirs) -> Option<&'static Service> {
    SERVICE.get_or_init(|| Service::installed(dirs)).as_ref()
}

/// Sends log messages to standard error. `ORC_LOG` sets the level: `error`, `warn`, `info` (default), `debug`,
/// `trace` or `off`.
pub(crate) fn init() {
    let level = project::variable("ORC_LOG")
        .and_then(|text| text.parse().ok())
        .unwrap_or(LevelFilter::INFO);
    // Fails only if logging is already set up.
    let _ = tracing_subscriber::fmt()
        .with_max_level(level)
        .with_ansi(false)
        // The report of a failed write would go to the same full disk, and panic.
        .log_internal_errors(false)
        .with_writer(std::io::stderr)
        .try_init();
}

/// Returns the content of the log files.
pub fn files(dirs: &Dirs) -> Outcome<Vec<u8>> {
    let mut text = Vec::new();
    for path in [older(&dirs.log()), dirs.log()] {
        match std::fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            part => text.extend(part.doing(|| format!("cannot read `{}`", path.display()))?),
        }
    }
    Ok(text)
}

/// Returns the command that prints the engine's journal, if it is a service of systemd.
pub fn journal(dirs: &Dirs) -> Option<Command> {
    let service = find_service(dirs).filter(|service| service.init == Init::Systemd)?;
    let unit = if service.is_users() {
        "--user-unit"
    } else {
        "--unit"
    };
    let mut command = Command::new("journalctl");
    command.args(["--no-pager", "--output=cat", unit, &service.name]);
    Some(command)
}

/// Returns the last lines of the log files and the journal, for a client on another host. Blocks.
pub(crate) fn tail(dirs: &Dirs) -> Outcome<Vec<u8>> {
    let mut text = files(dirs)?;
    if let Some(mut command) = journal(dirs) {
        let doing = || "cannot run `journalctl`".to_owned();
        let journal = command
            .arg(format!("--lines={JOURNAL_LINES}"))
            .output()
            .doing(doing)?;
        if !journal.status.success() {
            let messages = String::from_utf8_lossy(&journal.stderr);
            return Err(Failure::new(doing()).causes(messages.lines().map(str::to_owned)));
        }
        text.extend(journal.stdout);
    }
    let excess = text.len().saturating_sub(LOG_BYTES);
    let start = (excess..text.len()).find(|at| *at == 0 || text[at - 1] == b'\n');
    Ok(text.split_off(start.unwrap_or(excess)))
}
