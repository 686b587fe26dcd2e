//! Selects the decisions that a plan shows.

use cluster::{ChangeKind, Forgotten};

use super::Planner;

impl Planner<'_> {
    /// Returns whether a decision belongs in the plan. The engine's own stacks are in no file, and other stacks may be in the
    /// middle of an update of their own.
    pub(super) fn is_shown(&self, kind: &ChangeKind) -> bool {
        let stack = match kind {
            ChangeKind::PutNetwork(network) => Some(&network.stack),
            ChangeKind::CreateTask { service, .. } => Some(&service.stack),
            ChangeKind::SetDesired { task, .. } => {
                self.state.tasks.get(task).map(|task| &task.service.stack)
            }
            ChangeKind::Forget(Forgotten::Network(name)) => {
                self.state.networks.get(name).map(|network| &network.stack)
            }
            ChangeKind::Forget(Forgotten::Volume(name)) => {
                return !self.doomed_volumes.contains(name);
            }
            _ => None,
        };
        stack.is_none_or(|stack| {
            let is_planned = self.stack.as_ref().is_none_or(|planned| planned == stack);
            !stack.is_system() && (is_planned || stack.is_standalone())
        })
    }
}
