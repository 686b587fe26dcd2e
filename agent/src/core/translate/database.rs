//! Translates the rule that only one server runs on a database's directory.

use cluster::Task;
use runtime::DirectoryLock;

/// Returns the lock of a database server. Within a project, the state decides which containers may share the files.
pub(super) fn lock(task: &Task) -> Option<DirectoryLock> {
    let (owner, program) = task.spec.database_server(&task.service)?;
    let target = task.spec.database_mount()?.target.clone();
    let refusal = format!(
        "another stack runs a database server in the directory that is mounted on `{target}`, which a second container would corrupt; stop that stack, which may have the directory's former name, or belong to another user (see `orc ls` and `sudo orc ls`); this container then starts automatically, so if you do not want it, repeat your command with `down` instead of `up`"
    );
    Some(DirectoryLock {
        target,
        program,
        owner,
        refusal,
    })
}
