//! Finds and starts the engine's system service.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;
use std::{fs, io};

use super::dirs::Dirs;
use super::{identity, start};
use crate::failure::{Context, Failure, Outcome};
use crate::limits;

/// The service manager of this machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Init {
    /// systemd.
    Systemd,
    /// OpenRC.
    OpenRc,
}

/// The engine's system service, installed or not.
pub struct Service {
    /// The service manager.
    pub init: Init,
    /// `orc`, followed by the engine's id if its data directory is not the default.
    pub name: String,
    /// The unit file or script.
    pub file: PathBuf,
}

impl Service {
    /// Returns the engine's service. Returns `None` without a service manager, or if the name needs an id that does not
    /// exist yet.
    pub fn of(dirs: &Dirs) -> Option<Self> {
        let init = Init::of_host()?;
        let name = if *dirs == Dirs::new(None).ok()? && rustix::process::geteuid().is_root() {
            "orc".to_owned()
        } else if dirs.data.join("engine.id").exists() {
            format!("orc-{}", identity::engine_id(&dirs.data).ok()?)
        } else {
            return None;
        };
        let file = match init {
            Init::Systemd => PathBuf::from(format!("/etc/systemd/system/{name}.service")),
            Init::OpenRc => PathBuf::from(format!("/etc/init.d/{name}")),
        };
        Some(Self { init, name, file })
    }

    /// Returns the engine's service if it is installed.
    pub fn installed(dirs: &Dirs) -> Option<Self> {
        Self::of(dirs).filter(|service| service.file.exists())
    }

    /// Returns whether the service runs a program at another path than this process does.
    pub fn has_other_program(&self) -> bool {
        let program = std::env::current_exe().unwrap_or_default();
        let program = self.init.quote(&program.to_string_lossy());
        fs::read_to_string(&self.file).is_ok_and(|text| !text.contains(&format!("={program}")))
    }

    /// Starts the service, and waits until its engine listens.
    pub fn start(&self, dirs: &Dirs) -> Outcome {
        let (name, file) = (&self.name, self.file.display());
        let hint = format!(
            "see `orc engine logs`; if the paths in `{file}` are outdated, run `orc engine install`"
        );
        let started = match self.init {
            Init::Systemd => {
                // systemd refuses a sixth start within ten seconds.
                let _ = call("systemctl", &["reset-failed", name]);
                call("systemctl", &["start", name])
            }
            Init::OpenRc => call("rc-service", &[name, "start"]),
        };
        started.map_err(|failure| failure.hint(&hint))?;
        // OpenRC does not wait until a service is ready.
        let deadline = Instant::now() + limits::ENGINE_START;
        while start::pid(dirs)?.is_none() {
            if Instant::now() > deadline {
                return Err(
                    Failure::new(format!("the service `{name}` does not answer")).hint(hint),
                );
            }
            std::thread::sleep(limits::SERVICE_PAUSE);
        }
        Ok(())
    }
}

impl Init {
    /// Returns the service manager of this machine, if it has any.
    pub fn of_host() -> Option<Self> {
        detect(Path::new("/"))
    }

    /// Quotes a path for a service file. In a unit, `$` is special only in the arguments of a command.
    pub fn quote(self, word: &str) -> String {
        match self {
            Self::Systemd => {
                let word = word.replace('\\', "\\\\").replace('"', "\\\"");
                format!("\"{}\"", word.replace('%', "%%"))
            }
            Self::OpenRc => format!("'{}'", word.replace('\'', "'\\''")),
        }
    }
}

/// Returns whether systemd is shutting this machine down.
pub fn is_host_stopping() -> bool {
    let state = || Command::new("systemctl").arg("is-system-running").output();
    Init::of_host() == Some(Init::Systemd)
        && state().is_ok_and(|state| state.stdout == b"stopping\n")
}

/// Detects the service manager by the files that it creates, as sd_booted(3) does.
fn detect(root: &Path) -> Option<Init> {
    if root.join("run/systemd/system").is_dir() {
        Some(Init::Systemd)
    } else if root.join("run/openrc/softlevel").exists() {
        Some(Init::OpenRc)
    } else {
        None
    }
}

/// Runs a program of the service manager.
pub fn call(program: &str, args: &[&str]) -> Outcome {
    let action = || format!("cannot run `{program} {}`", args.join(" "));
    let output = Command::new(program).args(args).output().doing(action)?;
    if output.status.success() {
        return Ok(());
    }
    let message = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    Err(Failure::new(action()).because(&io::Error::other(format!("{}: {message}", output.status))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_service_manager_is_detected() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(detect(directory.path()), None);
        fs::create_dir_all(directory.path().join("run/openrc")).unwrap();
        fs::write(directory.path().join("run/openrc/softlevel"), "default").unwrap();
        assert_eq!(detect(directory.path()), Some(Init::OpenRc));
        fs::create_dir_all(directory.path().join("run/systemd/system")).unwrap();
        assert_eq!(detect(directory.path()), Some(Init::Systemd));
    }
}
