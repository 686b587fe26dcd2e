//! Records the volumes that return from the trash.

use crate::apply::{Step, conflict_with_hint};
use crate::{Refusal, StackName, Undeleted};

impl Step<'_> {
    pub(crate) fn undelete(&mut self, undeleted: Undeleted) -> Result<(), Refusal> {
        let Undeleted {
            volume: name,
            node,
            stack,
            labels,
            replaces,
        } = undeleted;
        if !self.state.nodes.contains_key(&node) {
            let object = format!("node {node}");
            return Err(Refusal::NotFound { object });
        }
        let known = self.state.volumes.get(&name);
        if known.is_some_and(|volume| volume.removing) {
            let message = format!("volume `{name}` is being removed");
            return Err(conflict_with_hint(message, "try again in a moment"));
        }
        let is_new = known.is_none();
        let is_replaced = |other: &_| *other != node && known.is_some_and(|it| it.is_on(*other));
        let replaced = replaces.filter(is_replaced);
        if !is_new {
            self.refuse_moving(&name)?;
        }
        let writes =
            |task: &crate::Task| !task.is_at_rest() && task.volumes().any(|used| *used == name);
        if replaced.is_some_and(|other| self.state.tasks_on(other).any(writes)) {
            let message = format!("volume `{name}` is in use on another node");
            return Err(conflict_with_hint(message, "stop its services first"));
        }

        if let Some(replaced) = replaced {
            self.switch_node(&name, replaced, node);
        }
        self.change_volume(&name, |volume| {
            volume.tracking.discarded.remove(&node);
            volume.tracking.discarded.extend(replaced);
        });
        self.add_imported(&name, node);
        if is_new {
            self.change_volume(&name, |volume| {
                volume.spec.compose.labels = labels;
                volume.tracking.is_undeclared = false;
                volume.stack = match volume.spec.is_working_directory() {
                    true => StackName::standalone(),
                    false => stack,
                };
            });
        }
        Ok(())
    }
}
