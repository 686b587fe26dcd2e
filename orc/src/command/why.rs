//! `orc why`: explains why a service is not running, with the last lines of its log.

use std::collections::{BTreeMap, BTreeSet};

use client::cluster::{ServiceKey, TaskId, Timestamp};
use serde_json::json;

use super::ps::Format;
use crate::global::Global;
use crate::output::Output;
use crate::{limits, project};
use client::Client;
use client::failure::Outcome;
use client::logs::{Lines, Query};
use client::now_ms;
use client::pick::{self, Selection, replica_name};
use client::why::{Explanation, explain};

/// Flags of `orc why`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    /// Services [default: those that are not running as configured]
    services: Vec<String>,
}

/// Explains each replica of the services, and the services that they wait for.
pub(crate) async fn run(args: &Args, global: &Global, output: &Output) -> Outcome {
    let stack = project::stack(global, output)?;
    let mut client = global.connect().await?;
    let Some(view) = client.stack(&stack.name).await? else {
        pick::services(&stack, None, &args.services)?;
        match args.format {
            Format::Json => output.line("[]"),
            Format::Table => output.line(&format!(
                "stack `{}` is not running; start it with `orc up -d`",
                stack.name
            )),
        }
        return Ok(());
    };
    client.warn_if_stale(output);
    let pulls = client.pulls().await;
    let load = client.load(view.follows_load()).await;
    let mut names = BTreeSet::new();
    let mut found = Vec::new();
    let selection = Selection::new(Some(&view), &args.services);
    for (name, service) in pick::services(&stack, Some(&view), &selection.services)? {
        let slots = 1..=service.replicas;
        let excluded: BTreeSet<String> = slots
            .filter(|slot| !selection.includes(name, *slot))
            .map(|slot| replica_name(name, slot))
            .collect();
        for mut replica in explain(&view, name, &pulls, Timestamp(now_ms())) {
            replica.add_load(&view, &load);
            let wanted = !args.services.is_empty() || !replica.is_ok();
            if wanted && !excluded.contains(&replica.name) && names.insert(replica.name.clone()) {
                found.push(replica);
            }
        }
    }
    let failed: BTreeSet<TaskId> = found
        .iter()
        .filter(|replica| !replica.is_ok())
        .filter_map(|replica| replica.log)
        .collect();
    let logs = last_lines(&client, &view, &failed).await?;
    let lines = |replica: &Explanation| {
        let lines = replica.log.and_then(|task| logs.get(&task));
        lines.cloned().unwrap_or_default()
    };
    if args.format == Format::Json {
        let object = |replica: &Explanation| {
            let last: Vec<_> = lines(replica)
                .iter()
                .map(|line| String::from_utf8_lossy(line).into_owned())
                .collect();
            json!({"Name": replica.name, "Ok": replica.is_ok(), "Stages": replica.stages, "LastLines": last})
        };
        let objects: serde_json::Value = found.iter().map(object).collect();
        output.line(&objects.to_string());
        return Ok(());
    }
    if found.is_empty() {
        output.line("everything is running as configured");
    }
    for replica in &found {
        output.explanation(replica, &lines(replica));
    }
    let is_shown = |key: &ServiceKey| args.services.is_empty() && key.stack == view.name;
    for (key, text) in load.scaling.iter().filter(|(key, _)| is_shown(key)) {
        output.line(&format!("{} has {text}", key.service));
    }
    Ok(())
}

/// Returns the last lines of the logs of some tasks.
async fn last_lines(
    client: &Client,
    view: &client::cluster::view::StackView,
    tasks: &BTreeSet<TaskId>,
) -> Outcome<BTreeMap<TaskId, Vec<Vec<u8>>>> {
    let query = Query {
        tail: Some(limits::WHY_LINES),
        ..Query::default()
    };
    let mut lines = Lines::new(client.clone(), query);
    lines.add_tasks(view, |_, task| tasks.contains(&task.id));
    let mut found: BTreeMap<TaskId, Vec<Vec<u8>>> = BTreeMap::new();
    while lines.is_open() {
        if let Some(line) = lines.next().await?
            && let Ok(task) = line.task.parse()
        {
            found.entry(task).or_default().push(line.line);
        }
    }
    Ok(found)
}
