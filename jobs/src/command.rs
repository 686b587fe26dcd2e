//! The runs of `x-jobs`: in a container of their own, or in a replica.

use cluster::jobs::{JobKey, Step, Verdict};
use cluster::{Gate, Phase, ServiceKey, State, Task};

use crate::limits::START_WAIT;
use crate::run::{Done, Ending, Runner, lost};

impl Runner {
    pub(crate) async fn exec(&mut self, command: &[String]) -> Done {
        let (task, node) = self.choose(ready_replica).await?;
        self.order(node, Step::Exec(task, command.to_vec())).await
    }

    /// Follows the container that the state has created with the run.
    pub(crate) async fn container(&self) -> Done {
        let (key, name) = (self.key.clone(), self.key.container(self.run.number));
        let (other_key, other_name) = (key.clone(), name.clone());
        let has_begun = move |state: &State| match state.tasks_of(&name).next() {
            _ if result(state, &key, &name).is_some() => Ok(()),
            Some(task) if task.gate == Gate::Held => {
                Err("it did not start, because a service in `depends_on` is not ready".to_owned())
            }
            Some(_) => Ok(()),
            None => Err("it did not start, because no node fits it".to_owned()),
        };
        self.wait_for(START_WAIT, has_begun).await?;
        self.jobs
            .wait(move |state| result(state, &other_key, &other_name))
            .await?
    }
}

pub(crate) fn ready_replica<'a>(state: &'a State, key: &ServiceKey) -> Result<&'a Task, String> {
    let mut tasks = state.tasks_of(key);
    let found = tasks.find(|task| task.is_ready() && state.is_up(task.node));
    found.ok_or_else(|| format!("`{}` has no ready replica", key.service))
}

/// Returns the result of a run's container, once that is known.
fn result(state: &State, key: &JobKey, container: &ServiceKey) -> Option<Done> {
    let place = state.jobs.get(key)?.running.as_ref()?.place;
    let removed = || {
        Err(Ending(
            Verdict::Unknown,
            "its container was removed".to_owned(),
        ))
    };
    let Some((id, node)) = place else {
        return state.service(container).is_none().then(removed);
    };
    let Some(task) = state.tasks.get(&id) else {
        return Some(lost(state, node).map_or_else(removed, Err));
    };
    let failed = |text: String| Some(Err(text.into()));
    match (task.final_exit(), task.problem()) {
        (Some(_), _) if task.has_completed() => Some(Ok(String::new())),
        (Some(exit), _) => failed(match &exit.error {
            Some(reason) => reason.clone(),
            None if exit.oom => "it ran out of memory".to_owned(),
            None => format!("it exited with code {}", exit.code),
        }),
        _ if !state.is_up(node) => lost(state, node).map(Err),
        _ if task.is_fully_stopped() => failed("it was stopped".to_owned()),
        (_, Some(problem)) if task.status.phase < Phase::Started => {
            failed(format!("it cannot start: {}", problem.message))
        }
        _ => None,
    }
}
