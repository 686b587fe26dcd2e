//! `orc inspect`: shows the details of containers, in the form of `docker inspect`.

use std::collections::BTreeMap;

use client::cluster::view::{StackView, TaskView};
use client::failure::{Failure, Outcome};
use client::pick::{self, Selection};
use client::project::Stack;
use client::status::nodes::Nodes;

use crate::global::Global;
use crate::output::Output;
use crate::output::form::Form;
use crate::project;

/// Flags of `orc inspect`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Output format: `json`, `jsonl`, or a Go template such as `{{.State.Health.Status}}`
    #[arg(short, long, value_name = "FORMAT", default_value = "json", value_parser = Form::parse)]
    format: Form,
    /// Services or containers to inspect [default: all containers of the stack]
    ///
    /// Pass a service name, a replica such as `web-2`, or the name or ID of a container in any
    /// stack.
    #[arg(value_name = "NAME")]
    names: Vec<String>,
}

/// Prints the containers that exist, and fails for the others, as Docker does.
pub(crate) async fn run(args: &Args, global: &Global, output: &Output) -> Outcome {
    let mut client = global.connect().await?;
    let stacks = client.list(None).await?;
    // The name of a container needs no Compose file.
    let is_container = |name: &String| container(&stacks, name).is_some();
    let stack = match !args.names.is_empty() && args.names.iter().all(is_container) {
        true => Stack::default(),
        false => project::existing_stack(global, output).await?,
    };
    let view = stacks.iter().find(|view| view.name.0 == stack.name);
    let (mut tasks, mut failures) = (Vec::new(), Vec::new());
    if args.names.is_empty() {
        tasks = of_services(&stack, view, &[])?;
    }
    for name in &args.names {
        let found = match container(&stacks, name) {
            Some(task) => Ok(vec![task]),
            None => of_services(&stack, view, std::slice::from_ref(name)),
        };
        match found {
            Ok(found) if found.is_empty() => failures.push(
                Failure::new(format!("`{name}` has no container")).hint("`orc up` creates it"),
            ),
            Ok(found) => tasks.extend(found),
            Err(failure) => failures.push(failure),
        }
    }
    let nodes = Nodes::of(&client, tasks.iter().copied()).await;
    let mut described = BTreeMap::new();
    for (tasks, client) in nodes.with_tasks(&tasks) {
        let ids = Vec::from_iter(tasks.iter().map(|view| view.task.id));
        if let Some(first) = tasks.first() {
            let objects = docker_api::describe_containers(client, first.task.node, &ids).await?;
            described.extend(ids.into_iter().zip(objects));
        }
    }
    let objects = tasks.iter().filter_map(|view| described.get(&view.task.id));
    args.format
        .details(&Vec::from_iter(objects.cloned()), output)?;
    failures.extend(nodes.failures("cannot inspect all containers"));
    output.missing(&failures)
}

/// Finds a container by its name, or by an id of at least the length that listings show.
fn container<'a>(stacks: &'a [StackView], name: &str) -> Option<&'a TaskView> {
    let services = stacks.iter().flat_map(|stack| stack.services.values());
    let has_id = |view: &TaskView| {
        if name.len() < 12 || !name.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return false;
        }
        let id = view.task.id.to_string();
        id.starts_with(name) || name.starts_with(&id)
    };
    services
        .flat_map(|service| service.tasks.values())
        .filter(|view| view.container_name == name || has_id(view))
        .filter(|view| view.task.container().is_some())
        .max_by_key(|view| (view.current, view.task.created_at))
}

fn of_services<'a>(
    stack: &Stack,
    view: Option<&'a StackView>,
    names: &[String],
) -> Outcome<Vec<&'a TaskView>> {
    let (selection, mut found) = (Selection::new(view, names), Vec::new());
    for (name, service) in pick::services(stack, view, &selection.services)? {
        let mut tasks = Vec::from_iter(service.tasks.values().filter(|view| {
            view.task.container().is_some() && selection.includes(name, view.task.slot)
        }));
        tasks.sort_by_key(|view| view.task.slot);
        found.extend(tasks);
    }
    Ok(found)
}
