//! Parent cgroups that users choose with `cgroup_parent`. Existing ones keep the limits their owner set. Missing ones
//! are created and marked, so that the engine removes only its own.

use std::fs;
use std::io;
use std::path::Path;

use rustix::fs::{XattrFlags, getxattr, setxattr};

use super::Cgroup;

/// Extended attributes with the id of the engine that created the cgroup. Only root can set the first.
const MARKS: [&str; 2] = ["trusted.orc.engine", "user.orc.engine"];

impl Cgroup {
    pub(crate) fn exists(&self) -> bool {
        self.limit_directories().any(Path::is_dir)
    }

    /// Returns whether this cgroup exists, and `engine` did not create it.
    pub(crate) fn exists_without(&self, engine: &str) -> bool {
        self.limit_directories()
            .any(|directory| directory.is_dir() && !is_marked(directory, engine))
    }

    /// Returns the names of the cgroups directly below this one. The engine uses them to find leftovers of earlier runs.
    pub(crate) fn children(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for directory in self.existing_directories() {
            let groups = super::directories_in(directory)?;
            names.extend(
                groups
                    .iter()
                    .filter_map(|group| group.file_name()?.to_str().map(str::to_owned)),
            );
        }
        Ok(names)
    }

    /// Creates what libcontainer would, while it acts as the root of a user namespace: the files would belong to that id. With
    /// `with_own`, this includes the cgroup itself.
    pub(crate) fn create_path(&self, with_own: bool) -> io::Result<()> {
        if let Some(own) = self.unified() {
            let parents = Vec::from_iter(own.ancestors().skip(1));
            for parent in parents.into_iter().rev() {
                let available = fs::read_to_string(parent.join("cgroup.controllers"));
                for name in available.unwrap_or_default().split_whitespace() {
                    // libcontainer reports a controller that it needs and cannot enable.
                    let _ = fs::write(parent.join("cgroup.subtree_control"), format!("+{name}"));
                }
            }
        }
        let mut own = self.limit_directories().filter(|_| with_own);
        own.try_for_each(fs::create_dir_all)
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
    let mark = |name| setxattr(directory, name, engine.as_bytes(), XattrFlags::empty());
    Ok(mark(MARKS[0]).or_else(|_| mark(MARKS[1]))?)
}

fn is_marked(directory: &Path, engine: &str) -> bool {
    // An engine's id has eight characters.
    let mut mark = [0; 16];
    let has = |name| {
        getxattr(directory, name, &mut mark[..])
            .is_ok_and(|length| &mark[..length] == engine.as_bytes())
    };
    MARKS.into_iter().any(has)
}
