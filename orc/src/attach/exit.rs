//! Prints the exit of a container between the log lines of `orc up`.

use client::cluster::view::TaskView;
use client::cluster::{ContainerState, PreStopReport, TaskId};
use client::logs::Printer;

use crate::output::Output;
use crate::output::log::LogPrinter;

/// An exit of a container.
pub(super) struct ContainerExit {
    pub(super) task: TaskId,
    /// Identifies the exit: generation and number of restarts.
    pub(super) number: (u64, u32),
    code: i32,
    restarts: bool,
    pre_stop: PreStopReport,
}

impl ContainerExit {
    pub(super) fn of(view: &TaskView) -> Option<Self> {
        let container = view.task.container()?;
        let restarts = match container.state {
            ContainerState::Restarting { .. } => true,
            ContainerState::Exited => false,
            _ => return None,
        };
        // Ignore exits from before the requested start.
        let exit = container
            .exit
            .as_ref()
            .filter(|_| container.generation >= view.task.generation)?;
        let number = (container.generation, container.restarts);
        Some(Self {
            task: view.task.id,
            number,
            code: exit.code,
            restarts,
            pre_stop: view
                .task
                .status
                .warnings
                .pre_stop
                .clone()
                .unwrap_or_default(),
        })
    }

    /// Prints the output of the `pre_stop` hooks and the exit code, in the format of docker compose.
    pub(super) fn print(&self, name: &str, printer: &mut LogPrinter, output: &Output) {
        let now = format!("{:.9}", jiff::Timestamp::now());
        for line in self.pre_stop.output().lines() {
            printer.line(&format!("{name} ->"), &now, line.as_bytes());
        }
        if let Some(problem) = self.pre_stop.problem() {
            output.warning(&format!("{name}: {problem}"));
        }
        let again = if self.restarts { " (restarting)" } else { "" };
        printer.note(
            name,
            &format!("{name} exited with code {}{again}", self.code),
        );
    }
}
