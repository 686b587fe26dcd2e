//! Leaves running migrations, and the containers that they use, alone until they have finished.

use cluster::{Migration, RunState, Task};

use super::ServicePass;
use crate::decide::Round;
use crate::wait::WaitReason;

impl ServicePass<'_> {
    /// Returns whether a task must stay as it is, and reports the wait if it would otherwise be replaced.
    pub(super) fn is_held_by_migration(&self, round: &mut Round<'_>, task: &Task) -> bool {
        let stack = round.state.stacks.get(&self.key.stack);
        if stack.is_none_or(|stack| stack.removing) {
            return false;
        }
        let is_started = *self.service.run_of(task.slot) == RunState::Started;
        let is_current = self.service.is_current(task);
        let name = &self.key.service;
        let reason = match round.state.migration_of(task) {
            Some(migration) if round.is_lost(task.node) => {
                // A stop can only be requested here. Until the node confirms it, the slot must not get another task.
                if !may_overlap(&migration) || !is_started && is_current {
                    return false;
                }
                let node = round.name_of(task.node);
                WaitReason::transient(format!(
                    "its node `{node}` is down, and the migration may still be running there; \
                     if the node will not return, run `orc node rm {node}`"
                ))
                .until_a_node_fits()
            }
            Some(migration) if migration.is_working() && is_started => {
                if is_current {
                    return true;
                }
                WaitReason::transient(format!(
                    "running until its migration has finished; `orc stop {name}` ends it"
                ))
            }
            _ if is_current || !is_started || !task.is_ready() || round.is_lost(task.node) => {
                return false;
            }
            _ => {
                let mut migrations = round.state.earlier_migrations(&self.key.stack);
                let Some(user) = migrations.find(|migration| {
                    migration.is_working()
                        && migration.task.spec.compose.depends_on.contains_key(name)
                }) else {
                    return false;
                };
                WaitReason::transient(format!(
                    "will be replaced once the migration of `{}` has finished",
                    user.task.service.service
                ))
            }
        };
        self.add_task_wait(round, task, reason);
        true
    }
}

/// Returns whether a second run could overlap with a migration on a lost node. A lease rules that out.
/// A reported problem does not, because it may describe a start that is only slow.
fn may_overlap(migration: &Migration<'_>) -> bool {
    migration.is_shared() && !migration.task.exclusive
}
