//! Reports the `pre_stop` hooks that fail while a command stops containers.

use std::collections::BTreeSet;

use cluster::TaskId;
use cluster::view::{StackView, TaskView};

use crate::failure::{Failure, Outcome};
use crate::limits::HOOK_OUTPUT_LINES;
use crate::report::Report;

/// The running containers that have `pre_stop` hooks. The results of earlier stops must not be reported again.
#[derive(Debug)]
pub struct PreStopHooks(BTreeSet<TaskId>);

impl PreStopHooks {
    /// Finds the hooks of containers that are about to stop.
    pub fn of<'a>(tasks: impl Iterator<Item = &'a TaskView>) -> Self {
        let running = tasks.map(|view| &view.task).filter(|task| task.is_alive());
        let with_hooks = running.filter(|task| !task.spec.compose.pre_stop.is_empty());
        Self(with_hooks.map(|task| task.id).collect())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Fails if a hook has failed, and warns about hooks that timed out. `view` must show the stopped containers.
    pub fn report(mut self, view: Option<&StackView>, output: &dyn Report) -> Outcome {
        let services = view.into_iter().flat_map(|view| view.services.values());
        let mut failures = Vec::new();
        for view in services.flat_map(|service| service.tasks.values()) {
            // A view can show a replica twice, so each task is taken out of the set.
            if self.0.remove(&view.task.id)
                && let Some(report) = &view.task.status.warnings.pre_stop
                && let Some(problem) = report.problem()
            {
                let summary = format!("{}: {problem}", view.container_name);
                if !report.has_failed() {
                    output.warning(&summary);
                    continue;
                }
                failures.push(summary);
                let lines = Vec::from_iter(report.output().lines());
                let last_lines = &lines[lines.len().saturating_sub(HOOK_OUTPUT_LINES)..];
                failures.extend(last_lines.iter().map(|line| format!("  {line}")));
            }
        }
        match failures.is_empty() {
            true => Ok(()),
            false => Err(Failure::new(
                "a `pre_stop` hook failed; the containers were stopped anyway",
            )
            .causes(failures)),
        }
    }
}
