//! `orc stats`: shows the resource usage of a stack's containers, updated every second.

use std::collections::BTreeMap;
use std::time::Duration;

use client::api::node::Usage;
use client::cluster::view::TaskView;
use serde_json::{Value, json};
use units::SizeStyle;

use crate::global::Global;
use crate::output::Output;
use crate::output::form::Form;
use crate::output::table::Table;
use crate::project;
use client::failure::Outcome;
use client::pick::{self, Selection};
use client::status::nodes::Nodes;

/// Flags of `orc stats`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Include stopped containers
    #[arg(short, long)]
    all: bool,
    #[command(flatten)]
    format: Form,
    /// Print the statistics once and exit
    #[arg(long)]
    no_stream: bool,
    /// Do not truncate IDs
    #[arg(long)]
    no_trunc: bool,
    /// Service to show [default: all]
    service: Option<String>,
}

/// Time between two measurements. CPU usage is calculated from their difference.
const INTERVAL: Duration = Duration::from_secs(1);

/// Prints a line for each container.
pub(crate) async fn run(args: &Args, global: &Global, output: &Output) -> Outcome {
    let stack = match args.service {
        None => project::optional_stack(global, output).await?,
        Some(_) => Some(project::existing_stack(global, output).await?),
    };
    let mut client = global.connect().await?;
    let names: Vec<String> = args.service.iter().cloned().collect();
    let live = !args.no_stream && args.format.is_table() && output.redraws();
    let mut before = BTreeMap::new();
    let mut checked = None;
    loop {
        let views = project::views(stack.as_ref(), &mut client).await?;
        let mut tasks: Vec<&TaskView> = Vec::new();
        for (stack, view) in &views {
            let selection = Selection::new(view.as_ref(), &names);
            for (name, service) in pick::with_one_offs(stack, view.as_ref(), &selection.services)? {
                let shown = service
                    .tasks
                    .values()
                    .filter(|task| args.all || task.task.is_alive());
                tasks.extend(shown.filter(|task| selection.includes(name, task.task.slot)));
            }
        }
        let nodes = match checked.take() {
            Some(nodes) => nodes,
            None => Nodes::of(&client, tasks.iter().copied()).await,
        };
        let mut now = BTreeMap::new();
        for (tasks, mut client) in nodes.with_tasks(&tasks) {
            let ids = tasks.iter().map(|task| task.task.id.to_string());
            let reply = client.stats(ids.collect()).await?;
            now.extend(reply.tasks.into_iter().map(|mut usage| {
                let memory = reply.machine_memory_bytes;
                let limit = usage.memory_limit_bytes.unwrap_or(memory);
                usage.memory_limit_bytes = Some(limit.min(memory));
                (usage.task.clone(), usage)
            }));
        }
        if before.is_empty() && !now.is_empty() {
            before = now;
            checked = Some(nodes);
            tokio::time::sleep(INTERVAL).await;
            continue;
        }
        let rows: Vec<Value> = tasks
            .iter()
            .filter(|task| nodes.client(task).is_some())
            .map(|task| row(task, &before, &now, args.no_trunc))
            .collect();
        print(&rows, &args.format, live, output)?;
        let complete = output.missing(&nodes.failures_of("cannot measure", tasks));
        if args.no_stream {
            return complete;
        }
        before = now;
        tokio::time::sleep(INTERVAL).await;
    }
}

/// The headings of the table, each with its field of a [`row`].
const COLUMNS: [(&str, &str); 8] = [
    ("CONTAINER ID", "ID"),
    ("NAME", "Name"),
    ("CPU %", "CPUPerc"),
    ("MEM USAGE / LIMIT", "MemUsage"),
    ("MEM %", "MemPerc"),
    ("NET I/O", "NetIO"),
    ("BLOCK I/O", "BlockIO"),
    ("PIDS", "PIDs"),
];

/// Returns an object with the fields of docker compose.
fn row(
    task: &TaskView,
    before: &BTreeMap<String, Usage>,
    now: &BTreeMap<String, Usage>,
    whole: bool,
) -> Value {
    let id = task.task.id.to_string();
    let usage = now.get(&id).cloned().unwrap_or_default();
    let limit = usage.memory_limit_bytes.unwrap_or_default();
    let shown = if whole {
        id.clone()
    } else {
        id.chars().take(12).collect()
    };
    json!({
        "BlockIO": sizes(SizeStyle::Docker, usage.read_bytes, usage.written_bytes),
        "CPUPerc": percent(cpu_share(before.get(&id), &usage)),
        "Container": shown,
        "ID": shown,
        "MemPerc": percent(ratio(usage.memory_bytes, limit)),
        "MemUsage": sizes(SizeStyle::DockerMemory, usage.memory_bytes, limit),
        "Name": task.container_name,
        "NetIO": sizes(SizeStyle::Docker, usage.received_bytes, usage.sent_bytes),
        "PIDs": usage.pids.to_string(),
    })
}

fn sizes(style: SizeStyle, first: u64, second: u64) -> String {
    format!("{} / {}", style.format(first), style.format(second))
}

fn print(rows: &[Value], form: &Form, live: bool, output: &Output) -> Outcome {
    let table = || table(rows).fitting(output.width(), &["CONTAINER ID", "MEM %", "BLOCK I/O"]);
    match form {
        Form::Table if live => output.redraw(&table().render_within(output.width())),
        Form::Table => output.table(&table()),
        _ => form.objects(rows, output)?,
    }
    Ok(())
}

fn table(rows: &[Value]) -> Table {
    let mut table = Table::new(&COLUMNS.map(|(heading, _)| heading));
    for row in rows {
        table.row(COLUMNS.map(|(_, field)| row[field].as_str().unwrap_or_default().to_owned()));
    }
    table
}

/// Returns the CPU usage between two measurements, in hundredths of a percent of one CPU.
fn cpu_share(before: Option<&Usage>, now: &Usage) -> u64 {
    let Some(before) = before else { return 0 };
    let passed_ms = now.at_ms.saturating_sub(before.at_ms);
    ratio(
        now.cpu_nanos.saturating_sub(before.cpu_nanos),
        passed_ms.saturating_mul(1_000_000),
    )
}

/// Returns a ratio in hundredths of a percent.
fn ratio(part: u64, whole: u64) -> u64 {
    let share = u128::from(part) * 10_000 / u128::from(whole.max(1));
    if whole == 0 {
        0
    } else {
        u64::try_from(share).unwrap_or(u64::MAX)
    }
}

fn percent(hundredths: u64) -> String {
    format!("{}.{:02}%", hundredths / 100, hundredths % 100)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentages_are_formatted_as_in_docker() {
        let check = |got: String, expect: &str| assert_eq!(got, expect);
        check(percent(ratio(1, 3)), "33.33%");
        check(percent(ratio(1, 0)), "0.00%");
        let before = Usage {
            at_ms: 1_000,
            cpu_nanos: 5,
            ..Usage::default()
        };
        let now = Usage {
            at_ms: 2_000,
            cpu_nanos: 500_000_005,
            ..Usage::default()
        };
        check(percent(cpu_share(Some(&before), &now)), "50.00%");
        check(percent(cpu_share(None, &now)), "0.00%");
    }
}
