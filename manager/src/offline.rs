//! Reads the state of a manager that does not run.

use std::path::Path;

use cluster::State;

use crate::core::ManagerCore;
use crate::disk::Disk;
use crate::manager::ManagerError;

/// Returns the state after the whole log in a manager's directory. Unlike a started manager, it decides nothing.
///
/// This includes the entries that are not known to be committed. The only voter of a group commits them when it starts,
/// and so does any other manager that wins the next election.
///
/// # Errors
/// A manager uses the directory, or its content is damaged.
pub fn read_state(directory: &Path) -> Result<State, ManagerError> {
    let (_, stored) = Disk::open(directory, None)?;
    let core = ManagerCore::new(stored.member, stored.member, &stored)?;
    core.newest_state(api::now())
        .map_err(|error| ManagerError::Ended(format!("cannot read the log: {error}")))
}
