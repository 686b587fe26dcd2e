//! `orc pause` and `orc unpause`: freeze and resume the processes of services.

use client::cluster::ContainerState;
use client::cluster::view::TaskView;

use super::lifecycle;
use crate::global::Global;
use crate::output::Output;
use client::failure::Outcome;
use client::ops::lifecycle::{OneOffs, Target};
use client::report::Report;
use client::report::event::{Action, Object};
use client::report::progress::Status;
use client::status::nodes::Nodes;

/// Flags of `orc pause` and `orc unpause`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Services, or replicas such as `web-2` [default: all]
    services: Vec<String>,
}

/// Pauses services (`paused`), or resumes them.
pub(crate) async fn run(args: &Args, paused: bool, global: &Global, output: &Output) -> Outcome {
    let mut target = lifecycle::find(&args.services, OneOffs::Excluded, global, output).await?;
    let (from, to) = match paused {
        true => (ContainerState::Running, ContainerState::Paused),
        false => (ContainerState::Paused, ContainerState::Running),
    };
    if global.dry_run {
        return target.plan(
            if paused { "pause" } else { "unpause" },
            |task| is_in_state(task, from),
            output,
        );
    }
    let all: Vec<TaskView> = tasks(&target, from).cloned().collect();
    if all.is_empty() {
        output.note(if paused {
            "no running containers"
        } else {
            "no paused containers"
        });
        return Ok(());
    }
    let nodes = Nodes::of(&target.client, &all).await;
    let mut tasks = Vec::new();
    for task in &all {
        if let Some(mut client) = nodes.client(task) {
            let id = task.task.id.to_string();
            client.pause(&id, paused).await?;
            tasks.push(id);
        }
    }
    // The next command must see the new state.
    while self::tasks(&target, from).any(|task| tasks.contains(&task.task.id.to_string())) {
        target.watch.changed_with_warnings(output).await?;
    }
    for task in self::tasks(&target, to).filter(|task| tasks.contains(&task.task.id.to_string())) {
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
    output.missing(&nodes.failures_of(doing, &all))
}

fn tasks(target: &Target, state: ContainerState) -> impl Iterator<Item = &TaskView> {
    target.tasks().filter(move |task| is_in_state(task, state))
}

fn is_in_state(task: &TaskView, state: ContainerState) -> bool {
    task.task
        .container()
        .is_some_and(|container| container.state == state)
}
