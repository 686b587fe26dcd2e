//! Detects two projects that have the same name, usually because their directories do.

use std::path::{Path, PathBuf};

use cluster::view::StackView;

use super::scope::Scope;
use crate::Client;
use crate::report::Report;

/// Warns if a command is about to stop the containers of another project with the same name.
pub(super) async fn warn(
    client: &mut Client,
    scope: &Scope,
    view: Option<&StackView>,
    output: &dyn Report,
) {
    let stack = &scope.stack.name;
    if let Some(file) = scope.selecting_file()
        && let Some(directory) = find(client, stack, view, file).await
    {
        output.warning(&format!(
            "stack `{stack}` was started from another project, in {}",
            directory.display()
        ));
    }
}

/// Returns the directory of another project on this machine that has deployed a stack, given the first Compose file of this
/// one. A project that was moved, and a checkout on someone else's machine, are not other projects.
pub(super) async fn find(
    client: &mut Client,
    stack: &str,
    view: Option<&StackView>,
    file: &Path,
) -> Option<PathBuf> {
    let stored = view.and_then(|view| view.config_files.first());
    if let Some(stored) = stored {
        other_directory(Path::new(stored), file)?;
    }
    // The history outlasts `down`.
    let history = client.history(stack).await.ok()??;
    let author = history.newest().map(|newest| newest.note.author.as_str());
    let own_host = rustix::system::uname();
    let own_host = own_host.nodename().to_string_lossy();
    if author.and_then(host).is_some_and(|host| host != own_host) {
        return None;
    }
    let recorded = stored.or(history.config_files.first())?;
    other_directory(Path::new(recorded), file)
}

/// Returns the host in the name of a user who has deployed over SSH; see [`crate::Site::user_name`].
fn host(author: &str) -> Option<&str> {
    Some(author.split(' ').next()?.split_once('@')?.1)
}

/// Returns the directory of the recorded file if that file exists, and is not part of the project of `file`.
fn other_directory(recorded: &Path, file: &Path) -> Option<PathBuf> {
    // The files of a Git-managed stack have relative paths.
    if !recorded.is_absolute() || !recorded.is_file() {
        return None;
    }
    let directory = recorded.parent()?;
    let old = origin(directory).canonicalize().ok()?;
    let new = origin(file.parent()?).canonicalize().ok()?;
    (!is_part_of(&old, &new) && !is_part_of(&new, &old)).then(|| directory.to_owned())
}

/// A project may have further files in subdirectories, but a checkout in one of them is another project.
fn is_part_of(directory: &Path, project: &Path) -> bool {
    let mut between = directory.ancestors().take_while(|path| *path != project);
    directory.starts_with(project) && !between.any(|path| path.join(".git").exists())
}

/// Returns the directory of its repository for a downloaded project, whose versions are one project.
fn origin(directory: &Path) -> &Path {
    let is_repository = |path: &&Path| path.parent().is_some_and(|all| all.ends_with("orc/remote"));
    directory
        .ancestors()
        .find(is_repository)
        .unwrap_or(directory)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_file_that_still_exists_elsewhere_is_another_project() {
        let root = tempfile::tempdir().unwrap();
        let file = |directory: &str| root.path().join(directory).join("compose.yaml");
        let versions = ["orc/remote/shop/1", "orc/remote/shop/2"];
        for directory in ["a/app", "a/app/tests", "a/app/trees/x", "b/app"]
            .into_iter()
            .chain(versions)
        {
            std::fs::create_dir_all(root.path().join(directory)).unwrap();
            std::fs::write(file(directory), "").unwrap();
        }
        std::fs::write(root.path().join("a/app/trees/x/.git"), "").unwrap();
        std::os::unix::fs::symlink("a", root.path().join("link")).unwrap();
        for (recorded, own, is_other) in [
            ("a/app", "b/app", true),
            ("a/app", "a/app", false),
            ("moved/app", "b/app", false),
            ("a", "b/app", false),
            ("link/app", "a/app", false),
            ("a/app", "a/app/tests", false),
            ("a/app/tests", "a/app", false),
            ("a/app", "a/app/trees/x", true),
            ("a/app/trees/x", "a/app", true),
            (versions[0], versions[1], false),
        ] {
            let found = other_directory(&file(recorded), &file(own));
            assert_eq!(found.is_some(), is_other, "{recorded} and {own}");
        }
    }

    #[test]
    fn only_remote_authors_have_a_host() {
        let hosts = ["ann", "ann@laptop", "ann@laptop as deploy"].map(host);
        assert_eq!(hosts, [None, Some("laptop"), Some("laptop")]);
    }
}
