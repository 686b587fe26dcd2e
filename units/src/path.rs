//! Paths that must stay inside a tree.

use std::path::{Component, Path, PathBuf};

/// Returns a path relative to its root, without `.` and `..`. The latter never leaves the root.
#[must_use]
pub fn below_root(path: &Path) -> PathBuf {
    let mut clean = PathBuf::new();
    for part in path.components() {
        match part {
            Component::Normal(name) => clean.push(name),
            Component::ParentDir => _ = clean.pop(),
            _ => {}
        }
    }
    clean
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_never_leaves_its_root() {
        for (path, expected) in [("/a//./b/", "a/b"), ("a/../../b", "b"), ("/..", "")] {
            assert_eq!(below_root(Path::new(path)).as_os_str(), expected);
        }
    }
}
