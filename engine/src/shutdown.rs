//! Ends the engine: with all containers (`orc engine shutdown`), or for a new one (`orc engine restart`).

use client::engine::dirs::Dirs;
use client::engine::lock::Lock;
use client::engine::{identity, privileges, start};
use client::failure::Outcome;

use crate::limits::{LAST_ANSWERS, RESTART_RETRY};
use crate::services::Services;

/// Stops all containers, dependents first. A running engine does this itself, because it renews leases and informs the
/// cluster meanwhile. Otherwise this process adopts the containers.
pub fn run(dirs: &Dirs) -> Outcome {
    privileges::check()?;
    crate::migrate::refuse_newer(&dirs.data)?;
    let _lock = loop {
        start::shut_down(dirs)?;
        if !agent::has_shims(&dirs.run) {
            return Ok(());
        }
        match Lock::try_take(&dirs.engine_lock())? {
            Some(lock) => break lock,
            // An engine is starting or exiting, and has no socket.
            None => std::thread::sleep(RESTART_RETRY),
        }
    };
    crate::log::init();
    privileges::raise_open_files();
    privileges::set_umask();
    let id = identity::engine_id(&dirs.data)?;
    crate::migrate::run(dirs, &id)?;
    let runtime = crate::serve::runtime()?;
    let result = runtime.block_on(Services::stop_containers(dirs, &id));
    runtime.shutdown_timeout(LAST_ANSWERS);
    result
}

/// Replaces the engine with one of this program. Containers keep running, and their name lookups wait.
pub fn restart(dirs: &Dirs) -> Outcome {
    privileges::check()?;
    crate::migrate::refuse_newer(&dirs.data)?;
    privileges::raise_open_files();
    agent::hold_dns_queries(&dirs.run, || start::restart(dirs))
}
