//! Changes the limits of an existing container.

use super::{Runtime, abilities, blocking, create};
use crate::config::Resources;
use crate::container_dirs;
use crate::error::{Error, Result};
use crate::status::FoundState;

impl Runtime {
    /// Sets the limits for memory, processors and processes at once, and all limits for the next starts.
    ///
    /// # Errors
    /// [`Error::NotFound`], or the kernel refuses a limit. The old limits stay then.
    pub async fn set_limits(&self, id: &str, limits: Resources) -> Result<()> {
        let entry = self.inner.find_entry(id)?;
        let guard = entry.lock.clone().lock_owned().await;
        let (inner, id) = (self.inner.clone(), id.to_owned());
        blocking(move || {
            let (_guard, directories, cgroup) = (guard, inner.directories(&id), inner.cgroup(&id)?);
            let mut stored = create::stored(&directories)?.ok_or(Error::NotFound { id })?;
            abilities::check_limits(&limits, &inner.config.abilities)?;
            if matches!(*entry.state.borrow(), FoundState::Running(_)) {
                let changed = cgroup.change_limits(&stored.config.resources, &limits);
                changed.map_err(Error::system("cannot change the limits"))?;
            }
            stored.config.resources = limits;
            container_dirs::write_json(&directories.config(), &stored, true)
        })
        .await
    }
}
