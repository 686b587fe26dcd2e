//! Finds external OCI runtimes, which a container can name to replace the built-in one.

use std::path::{Path, PathBuf};

use crate::config::ContainerConfig;
use crate::device::gpus::NVIDIA;

/// The built-in runtime.
const BUILT_IN: &str = "orc";
/// Supported external runtimes. Their command line is the one that [`crate::shim`] uses.
const KNOWN: [&str; 3] = ["crun", "runc", "youki"];
/// Directories to search. The engine's `PATH` is not used, because it depends on who started the engine.
const DIRECTORIES: [&str; 6] = [
    "/usr/local/sbin",
    "/usr/local/bin",
    "/usr/sbin",
    "/usr/bin",
    "/sbin",
    "/bin",
];

/// Returns the executable of a container's OCI runtime, or `None` for the built-in one.
///
/// # Errors
/// Returns a message if the runtime is unknown or not installed.
pub(super) fn program(
    config: &ContainerConfig,
    default: Option<&Path>,
) -> Result<Option<PathBuf>, String> {
    let Some(name) = config.runtime.as_deref().filter(|name| *name != NVIDIA) else {
        return Ok(default.map(Path::to_owned));
    };
    if name == BUILT_IN {
        return Ok(None);
    }
    if !KNOWN.contains(&name) {
        let known = KNOWN.join("`, `");
        return Err(format!(
            "unknown runtime `{name}`; use `{BUILT_IN}`, `{known}`"
        ));
    }
    find(name)
        .map(Some)
        .ok_or_else(|| format!("runtime `{name}` is not installed; searched in {DIRECTORIES:?}"))
}

fn find(name: &str) -> Option<PathBuf> {
    DIRECTORIES
        .iter()
        .map(|directory| Path::new(directory).join(name))
        .find(|path| path.is_file())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runtimes_are_found_by_name() {
        let check = |name: Option<&str>, expect: Result<Option<&str>, &str>| {
            let config = ContainerConfig {
                runtime: name.map(str::to_owned),
                ..ContainerConfig::default()
            };
            match (program(&config, Some(Path::new("/opt/crun"))), expect) {
                (Ok(found), Ok(expect)) => assert_eq!(found.as_deref(), expect.map(Path::new)),
                (Err(error), Err(expect)) => assert!(error.contains(expect), "{error}"),
                (found, expect) => panic!("{found:?}, not {expect:?}"),
            }
        };
        check(None, Ok(Some("/opt/crun")));
        check(Some("orc"), Ok(None));
        check(Some("runsc"), Err("use `orc`, `crun`, `runc`, `youki`"));
        check(Some("../bin/sh"), Err("unknown runtime `../bin/sh`"));
    }
}
