//! Parent cgroups that users choose with `cgroup_parent`. Existing ones keep the limits their owner set. Missing ones
//! are created and marked, so that the engine removes only its own.

use std::fs;
use std::io;
use std::path::Path;

use rustix::fs::{XattrFlags, getxattr, setxattr};

use super::Cgroup;

/// Extended attribute with the id of the engine that created the cgroup.
const MARK: &str = "trusted.orc.engine";

impl Cgroup {
    /// Returns whether this cgroup exists, and `engine` did not create it.
    pub(crate) fn exists_without(&self, engine: &str) -> bool {
        self.limit_directories()
            .any(|directory| directory.is_dir() && !is_marked(directory, engine))
    }

    /// Creates this cgroup and its missing parents, and marks them as created by `engine`.
    pub(crate) fn ensure_owned_by(&self, engine: &str) -> io::Result<()> {
        self.limit_directories()
            .try_for_each(|directory| create_marked(directory, engine))
    }

    /// Removes this cgroup and its parents, up to the first one that is not empty or not marked by `engine`.
    pub(crate) fn remove_if_created_by(&self, engine: &str) {
        for directory in self.limit_directories() {
            for group in directory.ancestors() {
                if !is_marked(group, engine) || fs::remove_dir(group).is_err() {
                    break;
                }
            }
        }
    }
}

fn create_marked(directory: &Path, engine: &str) -> io::Result<()> {
    match fs::create_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Ok(()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let parent = directory.parent().ok_or(error)?;
            create_marked(parent, engine)?;
            return create_marked(directory, engine);
        }
        result => result?,
    }
    Ok(setxattr(
        directory,
        MARK,
        engine.as_bytes(),
        XattrFlags::empty(),
    )?)
}

fn is_marked(directory: &Path, engine: &str) -> bool {
    // An engine's id has eight characters.
    let mut mark = [0; 16];
    getxattr(directory, MARK, &mut mark[..])
        .is_ok_and(|length| &mark[..length] == engine.as_bytes())
}
