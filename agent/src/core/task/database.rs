//! Reports what is known about the data of a task, and keeps a refused database server from starting later.

use cluster::{DataFacts, Task, Timestamp, VolumeName};

use super::{Container, LocalTask, Pending, Todo};
use crate::core::action::{Action, Failure, Outcome};
use crate::core::shared::RetryState;
use crate::core::translate::database::refusal;

/// Whether the container has written to its anonymous volumes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Writes {
    #[default]
    Unknown,
    Awaited,
    /// There were none when the last wait ended.
    NoneSoFar,
    Seen,
}

impl LocalTask {
    /// Returns the facts for the task's status, once it has a container with mounts.
    pub(super) fn data_facts(&self, task: &Task) -> Option<DataFacts> {
        let sent = self.report.sent.data.as_ref();
        let Some(origin) = self.origin.as_ref().filter(|_| self.has_container()) else {
            return sent.cloned();
        };
        (!task.spec.compose.volumes.is_empty() || !origin.anonymous.is_empty()).then(|| DataFacts {
            database: origin.database.clone(),
            has_written: self.data.writes == Writes::Seen
                || sent.is_some_and(|sent| sent.has_written),
            is_refused: self.data.is_refused && self.lane.retry.is_some(),
        })
    }

    /// Returns the action that waits for the first write to an anonymous volume, if one is due.
    pub(crate) fn next_write_watch(&mut self) -> Option<Action> {
        let started = match (self.data.writes, &self.container) {
            (Writes::Unknown, Container::Ended(run)) => {
                Timestamp(run.exit.at.0.saturating_sub(run.ran_ms))
            }
            (Writes::Unknown | Writes::NoneSoFar, Container::Running { started, .. }) => *started,
            _ => return None,
        };
        let origin = self
            .origin
            .as_ref()
            .filter(|origin| !origin.anonymous.is_empty())?;
        let skipped = self.task.as_ref()?.spec.targets_without_data();
        let volumes = origin
            .anonymous
            .iter()
            .filter(|(target, _)| !skipped.contains(*target));
        let volumes = Vec::from_iter(volumes.map(|(_, name)| VolumeName(name.clone())));
        (!volumes.is_empty()).then(|| {
            self.data.writes = Writes::Awaited;
            Action::AwaitWrite(volumes, started)
        })
    }

    pub(crate) fn write_watch_ended(&mut self, result: &Result<Outcome, Failure>) {
        self.data.writes = match result {
            Ok(Outcome::Written(false)) => Writes::NoneSoFar,
            _ => Writes::Seen,
        };
    }

    /// Refuses a server whose files are in use on another node, where the lock does not reach.
    pub(super) fn check_other_servers(&mut self, task: &Task) -> Todo {
        let database = self.origin.as_ref().and_then(|it| it.database.as_ref());
        if let Some(database) = database
            && task.refused_generation == Some(task.generation)
        {
            self.refuse(refusal(database));
            return Err(Pending::NewSpec);
        }
        Ok(())
    }

    /// Gives up the start. Otherwise, the container would take the files over whenever their server stops.
    pub(super) fn refuse(&mut self, message: String) {
        self.data.is_refused = true;
        self.lane.retry = Some(RetryState::permanent(message));
    }

    /// Continues a refusal from before a restart of the agent.
    pub(super) fn remember_refusal(&mut self, task: &Task) {
        let is_refused = task
            .status
            .data
            .as_ref()
            .is_some_and(|facts| facts.is_refused);
        let should_start = task.desired == cluster::DesiredState::Run && !self.is_alive();
        if let Some(problem) = task.problem().filter(|_| is_refused && should_start) {
            self.refuse(problem.message.clone());
        }
    }
}
