//! The runs of `x-jobs`: in a replica, or in a container of their own.

use cluster::health::Condition;
use cluster::jobs::{Step, Verdict};
use cluster::{DesiredState, Gate, Phase};

use super::RunError;
use super::Stage;
use super::run::{Flow, Halt, Runner, check_node, ready_replica};
use crate::jobs::limits::START_WAIT_MS;

impl Runner<'_> {
    pub(super) fn exec(&mut self, command: Vec<String>) -> Flow<String> {
        let (task, node) = self.choose(ready_replica(self.state, &self.job.service))?;
        match self.perform(Stage::Main, self.order(node, Step::Exec(task, command))) {
            Err(Halt::Ended(mut error)) if error.verdict == Verdict::Failed => {
                let cause = match self.state.tasks.get(&task) {
                    Some(task) if task.is_wanted() && task.desired == DesiredState::Run => "",
                    Some(task) if task.is_wanted() => ", because its container was stopped",
                    _ => ", because its container was replaced or removed",
                };
                error.reason += cause;
                Err(error.into())
            }
            result => Ok(result?.summary()),
        }
    }

    /// Follows the container that the state has created together with the run.
    pub(super) fn follow_container(&mut self) -> Flow<String> {
        let removed = || RunError {
            verdict: Verdict::Unknown,
            reason: "its container was removed".to_owned(),
        };
        let Some((id, node)) = self.run.place else {
            self.state
                .service(&self.job.container(self.run.number))
                .ok_or_else(removed)?;
            return self.await_start("no node fits it");
        };
        let task = self.state.tasks.get(&id);
        if let Some(task) = task
            && let Some(exit) = task.final_exit()
        {
            let replica = self.state.replica(task);
            return Err(Halt::from(match replica.exit_note() {
                _ if replica.present() == Condition::Completed => return Ok(String::new()),
                "" if exit.oom => "it ran out of memory".to_owned(),
                "" => format!("it {}", replica.describe_fault()),
                note => note.to_owned(),
            }));
        }
        check_node(self.state, node)?;
        let task = task.ok_or_else(removed)?;
        match task.problem() {
            _ if task.is_fully_stopped() => Err("it was stopped".to_owned().into()),
            Some(problem) if task.status.phase < Phase::Started => {
                Err(format!("it cannot start: {}", problem.message).into())
            }
            _ if task.gate == Gate::Held => {
                self.await_start("a service in `depends_on` is not ready")
            }
            _ => Err(Halt::Pending),
        }
    }

    fn await_start(&mut self, obstacle: &str) -> Flow<String> {
        self.wait_until(
            &Stage::AwaitStart,
            START_WAIT_MS,
            Err(format!("it did not start, because {obstacle}")),
        )
    }
}
