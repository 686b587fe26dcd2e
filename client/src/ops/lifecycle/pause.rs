//! Freezes and resumes the processes of services.

use cluster::ContainerState;
use cluster::view::TaskView;

use super::Target;
use crate::failure::{Failure, Outcome};
use crate::report::Report;
use crate::report::event::{Action, Object};
use crate::report::progress::Status;
use crate::status::nodes::Nodes;

impl Target {
    /// Pauses the services (`paused`), or resumes them. Returns a failure for each node that does not answer.
    pub async fn set_paused(&mut self, paused: bool, output: &dyn Report) -> Outcome<Vec<Failure>> {
        let (from, to) = match paused {
            true => (ContainerState::Running, ContainerState::Paused),
            false => (ContainerState::Paused, ContainerState::Running),
        };
        if self.dry_run {
            let verb = if paused { "pause" } else { "unpause" };
            self.plan(verb, |task| is_in_state(task, from), output)?;
            return Ok(Vec::new());
        }
        let all: Vec<TaskView> = self.tasks_in(from).cloned().collect();
        if all.is_empty() {
            output.note(if paused {
                "no running containers"
            } else {
                "no paused containers"
            });
            return Ok(Vec::new());
        }
        let nodes = Nodes::of(&self.client, &all).await;
        let mut tasks = Vec::new();
        for task in &all {
            if let Some(mut client) = nodes.client(task) {
                let id = task.task.id.to_string();
                client.pause(&id, paused).await?;
                tasks.push(id);
            }
        }
        // The next command must see the new state.
        while self
            .tasks_in(from)
            .any(|task| tasks.contains(&task.task.id.to_string()))
        {
            self.watch.changed_with_warnings(output).await?;
        }
        for task in self
            .tasks_in(to)
            .filter(|task| tasks.contains(&task.task.id.to_string()))
        {
            let name = &task.container_name;
            let (action, done) = match paused {
                true => (Action::Pause, "paused"),
                false => (Action::Unpause, "unpaused"),
            };
            let event = Object::Container.event(name, action, Status::Done);
            output.event_or_note(event, &format!("{name} {done}"));
        }
        let doing = if paused {
            "cannot pause"
        } else {
            "cannot unpause"
        };
        Ok(nodes.failures_of(doing, &all))
    }

    fn tasks_in(&self, state: ContainerState) -> impl Iterator<Item = &TaskView> {
        self.tasks().filter(move |task| is_in_state(task, state))
    }
}

fn is_in_state(task: &TaskView, state: ContainerState) -> bool {
    task.task
        .container()
        .is_some_and(|container| container.state == state)
}
