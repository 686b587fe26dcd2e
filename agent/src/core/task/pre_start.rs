//! Runs the steps of `pre_start`, each in its own container, before a start that a user requested.
//! Starts by the restart policy or after a reboot do not run them.

use cluster::{DesiredState, Task};
use runtime::Exit;

use super::progress::PreStart;
use super::{Container, LocalTask, Pending, Step, Todo};
use crate::core::AgentCore;
use crate::core::action::Action;
use crate::core::context::TaskContext;
use crate::core::shared::RetryState;
use crate::core::translate;

/// The replica that runs the steps that run once per service.
const FIRST_SLOT: u32 = 1;

impl LocalTask {
    /// Runs the steps. Those that are not `per_replica` run for the first replica only, and the
    /// others wait for it.
    pub(crate) fn run_pre_start(&mut self, context: &TaskContext<'_>) -> Todo {
        let Some(task) = self.task.clone() else {
            return Ok(());
        };
        while let Some(step) = task.spec.compose.pre_start.get(self.hooks.pre_start.done) {
            if task.slot != FIRST_SLOT && step.per_replica != Some(true) {
                if !context.first_replica_done {
                    return Err(Pending::OtherTask);
                }
                self.hooks.pre_start.done += 1;
                continue;
            }
            let Some((image, config)) = &self.hooks.pre_start.image else {
                let mut pull = self.pull(&task, step.image.as_deref(), context)?;
                // The container's image has passed the check of its signature, so that a restart needs no manager.
                if let (None, Some(origin)) = (&step.image, &self.origin)
                    && let Action::PullImage {
                        reference,
                        signed_as,
                        ..
                    } = &mut pull
                    && signed_as.take().is_some()
                {
                    reference.clone_from(&origin.image);
                }
                return Step::PreStartImage.with(pull);
            };
            let command =
                translate::pre_start(&task, (self.hooks.pre_start.done, step), image, config);
            let command = self.or_permanent_failure(command)?;
            return Step::PreStart.with(Action::RunPreStart(self.id, Box::new(command)));
        }
        Ok(())
    }

    pub(crate) fn pre_start_ended(&mut self, exit: &Exit) {
        if exit.code == 0 {
            self.hooks.pre_start = PreStart {
                done: self.hooks.pre_start.done + 1,
                image: None,
            };
        } else {
            self.pre_start_failed(&format!("it exited with code {}", exit.code));
        }
    }

    /// Skips the remaining steps and the start, because they may depend on this step.
    pub(crate) fn pre_start_failed(&mut self, reason: &str) {
        let step = self
            .task
            .as_ref()
            .and_then(|task| task.spec.compose.pre_start.get(self.hooks.pre_start.done));
        let command = step
            .and_then(|step| step.command.clone())
            .unwrap_or_default();
        let number = self.hooks.pre_start.done + 1;
        self.hooks.pre_start = PreStart::default();
        let message = format!(
            "`pre_start` step {number} `{}`: {reason}",
            command.join(" ")
        );
        self.lane.retry = Some(RetryState::permanent(message));
    }

    /// Returns whether all steps before the requested start are complete.
    fn pre_start_done(&self, task: &Task) -> bool {
        let started = matches!(
            self.container,
            Container::Running { .. } | Container::Ended(_)
        );
        let done = self.hooks.pre_start.done >= task.spec.compose.pre_start.len();
        done || started && self.starts.generation >= task.generation
    }
}

impl AgentCore {
    /// Returns whether a replica need not wait for the steps of the first one.
    pub(crate) fn first_replica_done(&self, local: &LocalTask) -> bool {
        let Some(task) = local
            .task
            .as_ref()
            .filter(|task| !task.spec.compose.pre_start.is_empty())
        else {
            return true;
        };
        let first = |other: &&Task| {
            other.slot == FIRST_SLOT
                && other.service == task.service
                && other.id != task.id
                && !matches!(other.desired, DesiredState::Remove(_))
        };
        let mut others = self
            .tasks
            .values()
            .filter_map(|other| Some((other, other.task.as_ref()?)));
        others
            .find(|(_, task)| first(task))
            .is_none_or(|(other, task)| other.pre_start_done(task))
    }

    /// Wakes the replicas that may wait for the first one.
    pub(crate) fn note_pre_start(&mut self, local: &LocalTask) {
        let Some(task) = local
            .task
            .as_ref()
            .filter(|task| !task.spec.compose.pre_start.is_empty())
        else {
            return;
        };
        if task.slot != FIRST_SLOT {
            return;
        }
        let others = self.tasks.values().filter_map(|other| other.task.as_ref());
        let others =
            others.filter(|other| other.service == task.service && other.slot != FIRST_SLOT);
        self.touched.tasks.extend(others.map(|other| other.id));
    }
}
