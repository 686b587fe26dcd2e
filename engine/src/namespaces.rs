//! Gives the engine of an ordinary user the namespaces in which that user is root. The relay keeps them between engines.
//!
//! The engine stays in the host's network namespace.

use std::io;
use std::os::fd::{AsFd, OwnedFd};

use agent::relay::Connection;
use client::engine::dirs::Dirs;
use client::failure::{Context, Failure, Outcome};
use host_ops::abilities::Abilities;
use host_ops::user_namespace;
use rustix::process::{Pid, PidfdFlags, pidfd_open};
use rustix::thread::{ThreadNameSpaceType as Kind, move_into_thread_name_spaces};

/// The namespaces of this process.
#[derive(Default)]
pub(crate) struct Namespaces {
    _relay: Option<Connection>,
    /// Containers are running whose networks ended with the relay and the last engine.
    pub(crate) has_stranded_containers: bool,
}

impl Namespaces {
    /// Enters the engine's namespaces, unless this process is root. It must have one thread, and the engine's lock.
    pub(crate) fn enter(dirs: &Dirs) -> Outcome<Self> {
        if Abilities::detect().is_root() {
            return Ok(Self::default());
        }
        crate::doctor::require_data_directory(dirs)?;
        let doing = || "cannot enter the namespaces of the running containers".to_owned();
        let join =
            |process: OwnedFd, kinds| Ok(move_into_thread_name_spaces(process.as_fd(), kinds)?);
        if let Some(relay) = Connection::open(&dirs.run).doing(doing)? {
            let pid = Pid::from_raw(relay.pid.cast_signed()).ok_or(rustix::io::Errno::SRCH);
            let process = pid
                .and_then(|pid| pidfd_open(pid, PidfdFlags::empty()))
                .doing(doing)?;
            let joined: io::Result<()> = join(process, Kind::USER | Kind::MOUNT);
            joined.doing(doing)?;
            return Ok(Self {
                _relay: Some(relay),
                has_stranded_containers: false,
            });
        }
        let shim = agent::open_any_shim(&dirs.run);
        let has_stranded_containers = shim.is_some();
        match shim {
            Some(shim) => join(shim, Kind::USER)
                .and_then(|()| user_namespace::unshare_mounts())
                .doing(doing)?,
            // Root of a user namespace, such as that of `orc unshare`, has its ids already.
            None if rustix::process::geteuid().is_root() => {
                user_namespace::unshare_mounts().doing(doing)?
            }
            None => {
                if let Some(warning) = create()? {
                    tracing::warn!("{warning}");
                }
            }
        }
        Ok(Self {
            _relay: None,
            has_stranded_containers,
        })
    }
}

/// Moves this process, which must have one thread, into a new user namespace with the ids of the user's containers.
/// Returns a warning if it has fewer ids than the user was given.
pub fn create() -> Outcome<Option<String>> {
    let mapping_failure = user_namespace::create().map_err(|error| {
        let setting = |name: &str| std::fs::read_to_string(format!("/proc/sys/{name}")).unwrap_or_default();
        let hint = match error.to_string().contains("idmap:") {
            true => "`newuidmap` must be able to gain privileges, and to accept your lines in /etc/subuid and /etc/subgid".to_owned(),
            false => user_namespace::how_to_allow(setting, &std::env::current_exe().unwrap_or_default()),
        };
        Failure::new("cannot create a user namespace, which rootless containers need").because(&error).hint(hint)
    })?;
    Ok(mapping_failure
        .map(|message| format!("cannot use the subordinate ids, so only root exists: {message}")))
}
