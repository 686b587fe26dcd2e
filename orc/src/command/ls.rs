//! `orc ls`: lists stacks.

use std::collections::BTreeMap;
use std::time::Duration;

use client::cluster::Timestamp;
use client::cluster::view::StackView;
use serde_json::json;

use crate::global::Global;
use crate::output::Output;
use crate::output::form::Form;
use crate::output::table::Table;
use client::failure::{Failure, Outcome};
use client::limits::NODE_ANSWER;
use client::now_ms;
use client::status::task_text::describe;

/// Flags of `orc ls`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Include stopped stacks
    #[arg(short, long)]
    all: bool,
    /// Only print stack names
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    format: Form,
    /// Filter stacks by part of their name, such as `name=shop`
    #[arg(long, value_name = "KEY=VALUE")]
    filter: Vec<String>,
    /// Whether only `--all` counts the containers that do not run, as in Docker Compose.
    #[arg(skip)]
    pub(crate) omits_stopped: bool,
}

/// Prints the stacks.
pub(crate) async fn run(args: &Args, global: &Global, output: &Output) -> Outcome {
    let names = args.filter.iter().map(|filter| name_filter(filter));
    let names = names.collect::<Outcome<Vec<_>>>()?;
    let mut client = global.connect().await?;
    let now = Timestamp(now_ms());
    let is_running = |status: &str| {
        [
            "running",
            "restarting",
            "paused",
            client::status::task_text::UNKNOWN,
        ]
        .iter()
        .any(|state| status.contains(state))
    };
    let is_counted = |state: &str| args.all || !args.omits_stopped || is_running(state);
    let mut stacks: Vec<Stack> = client
        .projects()
        .await?
        .iter()
        .map(|view| Stack::of(view, &is_counted, now))
        .filter(|stack| args.all || is_running(&stack.status))
        .filter(|stack| names.iter().all(|name| stack.name.contains(name)))
        .collect();
    client.warn_if_stale(output);
    if args.quiet {
        stacks.iter().for_each(|stack| output.line(&stack.name));
        return Ok(());
    }
    // Only the leader answers for sources, and the list must also work without one.
    let patience = if global.site()?.is_node() {
        NODE_ANSWER
    } else {
        Duration::MAX
    };
    let sources = async { global.site()?.sources().await?.list().await };
    let sources = tokio::time::timeout(patience, sources).await;
    if sources.is_err() {
        output
            .warning("suspended stacks are not marked, because the leader did not answer in time");
    }
    for source in sources.ok().and_then(Result::ok).unwrap_or_default() {
        for (name, _) in source.stacks.iter().filter(|(_, stack)| stack.is_owned) {
            let stack = stacks.iter_mut().find(|stack| stack.name == name.0);
            let suspension = super::git::describe_suspension(&source, Some(name));
            if let Some((stack, suspension)) = stack.zip(suspension) {
                stack.status += &format!(", suspended {suspension}");
            }
        }
    }
    let object = |stack: &Stack| json!({"Name": stack.name, "Status": stack.status, "ConfigFiles": stack.config_files});
    match &args.format {
        Form::Table => {
            let mut table = Table::new(&["NAME", "STATUS", "CONFIG FILES"]);
            for Stack {
                name,
                status,
                config_files,
            } in stacks
            {
                table.row([name, status, config_files]);
            }
            output.table(&table);
        }
        format => format.array(&Vec::from_iter(stacks.iter().map(object)), output)?,
    }
    Ok(())
}

/// Reads `--filter name=TEXT`, the only filter for lists of stacks.
fn name_filter(filter: &str) -> Outcome<&str> {
    let unknown = || Failure::new(format!("cannot filter by `{filter}`")).hint("use `name=TEXT`");
    filter.strip_prefix("name=").ok_or_else(unknown)
}

/// A row of the table.
struct Stack {
    name: String,
    status: String,
    config_files: String,
}

impl Stack {
    fn of(view: &StackView, is_counted: &dyn Fn(&str) -> bool, now: Timestamp) -> Self {
        let config_files = view.config_files.join(",");
        let mut status = count_states(view, is_counted, now);
        if view
            .services
            .values()
            .any(|service| service.spec.brought_by().is_some())
        {
            status += ", only on its worker";
        }
        Self {
            name: view.name.0.clone(),
            status,
            config_files,
        }
    }
}

/// Counts containers by state: `exited(1), running(4)`.
fn count_states(view: &StackView, is_counted: &dyn Fn(&str) -> bool, now: Timestamp) -> String {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for task in view
        .services
        .values()
        .flat_map(|service| service.tasks.values())
    {
        *counts.entry(describe(task, now).state).or_default() += 1;
    }
    counts
        .iter()
        .filter(|(state, _)| is_counted(state))
        .map(|(state, count)| format!("{state}({count})"))
        .collect::<Vec<_>>()
        .join(", ")
}
