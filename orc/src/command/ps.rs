//! `orc ps`: lists containers and their state.

use std::collections::{BTreeMap, BTreeSet};

use client::cluster::view::{StackView, Wait};
use client::cluster::{TaskId, Timestamp};
use serde_json::Value;

use crate::global::Global;
use crate::output::Output;
use crate::output::form::{Form, FormatFlag};
use crate::output::table::Table;
use crate::project::{self, Stack};
use client::docker::container::{About, Row, images_of, row_ports};
use client::failure::Outcome;
use client::now_ms;
use client::pick::{self, Selection};
use client::status::pulls::Pulls;
use client::status::task_text::{self, describe};

pub(crate) use client::docker::{ago, time};

/// Flags of `orc ps`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  orc ps                    List the stack's containers, or outside a project all
  orc ps -a web             List the containers of `web`, even stopped ones
  orc ps --status exited    List only the containers that have exited")]
pub(crate) struct Args {
    /// Include stopped containers
    #[arg(short, long)]
    all: bool,
    /// Only print container IDs
    #[arg(short, long)]
    quiet: bool,
    /// Only print service names
    #[arg(long, conflicts_with = "quiet")]
    services: bool,
    #[command(flatten)]
    format: Option<FormatFlag>,
    /// Only show containers in this state
    #[arg(long, value_name = "STATE", value_parser = STATES)]
    status: Vec<String>,
    /// Filter containers, such as `status=running`
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_filter)]
    filter: Vec<String>,
    /// Include services that are no longer in the Compose file
    #[arg(long, value_name = "BOOL", default_value_t = true, num_args = 0..=1, require_equals = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    orphans: bool,
    /// Do not truncate output
    #[arg(long)]
    no_trunc: bool,
    /// Services to list [default: all]
    names: Vec<String>,
}

const STATES: [&str; 9] = [
    client::status::task_text::UNKNOWN,
    "pending",
    "created",
    "running",
    "paused",
    "restarting",
    "removing",
    "exited",
    "dead",
];

fn parse_filter(text: &str) -> Result<String, String> {
    match text.split_once('=') {
        Some(("status", state)) if STATES.contains(&state) => Ok(state.to_owned()),
        Some(("status", state)) => Err(format!(
            "`{state}` is not a state; use {}",
            STATES.join(", ")
        )),
        Some((key, _)) => Err(format!("unknown filter `{key}`; use `status`")),
        None => Err("expected KEY=VALUE".to_owned()),
    }
}

/// A replica that waits for a container: stack, service, number and reason.
type Pending<'a> = (&'a String, &'a String, u32, &'a Wait);

/// What another front end lists differently.
pub(crate) struct Variant {
    /// The second argument says whether the command asks for more than the running containers.
    pub(crate) is_listed: fn(&Row<'_>, bool) -> bool,
    /// The second argument asks for the full id.
    pub(crate) id: fn(TaskId, bool) -> String,
    pub(crate) table: fn(&[Value]) -> Table,
}

/// Prints the tasks of a stack.
pub(crate) async fn list(
    args: &Args,
    variant: Option<&Variant>,
    global: &Global,
    output: &Output,
) -> Outcome {
    let stack = match variant.is_none() && args.names.is_empty() {
        true => project::optional_stack(global, output).await?,
        false => Some(project::existing_stack(global, output).await?),
    };
    let mut client = global.connect().await?;
    let views = project::views(stack.as_ref(), &mut client).await?;
    client.warn_if_stale(output);
    let pulls = client.pulls().await;
    let now = Timestamp(now_ms());
    let format = chosen_format(args, output);
    // Scripts expect one container per replica; only the table also shows successors that wait.
    let for_users = !args.quiet && !args.services && variant.is_none() && format.is_table();
    let (mut rows, mut pending) = (Vec::new(), Vec::new());
    for (stack, view) in &views {
        let found = select(args, for_users, stack, view.as_ref(), &pulls, now)?;
        rows.extend(found.0);
        pending.extend(found.1);
    }
    let asks_for_more = args.all || !args.status.is_empty() || !args.filter.is_empty();
    rows.retain(|row| variant.is_none_or(|variant| (variant.is_listed)(row, asks_for_more)));
    let id = |row: &Row<'_>| match variant {
        Some(variant) => (variant.id)(row.task.task.id, args.quiet || args.no_trunc),
        None => row.task.task.id.to_string(),
    };
    if args.services {
        let names: BTreeSet<&str> = rows.iter().map(|row| row.service).collect();
        names.into_iter().for_each(|name| output.line(name));
        return Ok(());
    }
    if args.quiet {
        rows.iter().for_each(|row| output.line(&id(row)));
        return Ok(());
    }
    let images = match &format {
        Form::Table if variant.is_none() => BTreeMap::new(),
        _ => images_of(&mut client, &rows).await?,
    };
    let about = |row: &Row<'_>| About {
        stack: (views.iter().flat_map(|(_, view)| view))
            .find(|view| view.name == row.task.task.service.stack),
        now,
        images: &images,
        whole: args.no_trunc,
    };
    let object = |row| {
        let mut object = about(row).object(row);
        object["ID"] = id(row).into();
        object
    };
    let objects = || Vec::from_iter(rows.iter().map(object));
    let as_table = || match variant {
        Some(variant) => (variant.table)(&objects()).render(),
        None => {
            let width = output.width().filter(|_| !args.no_trunc);
            let table = table(&rows, &pending, stack.is_none(), now).without_empty_columns();
            table.render_within(width)
        }
    };
    match &format {
        Form::Table => output.data(&as_table()),
        Form::Template(template) => {
            let labels = Vec::from_iter(rows.iter().map(|row| about(row).labels(row)));
            let text = template.render(&objects(), &labels);
            output.data(&or_table(args, text, as_table, output)?);
        }
        format => format.objects(&objects(), output)?,
    }
    Ok(())
}

/// Falls back to the table if a template has failed that comes from Docker's configuration.
fn or_table<E>(
    args: &Args,
    text: Result<String, E>,
    table: impl FnOnce() -> String,
    output: &Output,
) -> Result<String, E> {
    if text.is_err() && args.format.is_none() {
        output.warning(
            "ignoring `psFormat` in Docker's `config.json`: it uses a field that orc lacks",
        );
        return Ok(table());
    }
    text
}

/// Returns the value of `--format`, or else `psFormat` from Docker's configuration file, or else the table.
fn chosen_format(args: &Args, output: &Output) -> Form {
    if let Some(flag) = &args.format {
        return flag.format.clone();
    }
    let config = client::project::docker_settings();
    Form::parse(config["psFormat"].as_str().unwrap_or_default()).unwrap_or_else(|reason| {
        output.warning(&format!(
            "ignoring `psFormat` in Docker's `config.json`: {reason}"
        ));
        Form::Table
    })
}

/// Selects the containers to list, and the replicas that wait for one.
fn select<'a>(
    args: &Args,
    for_users: bool,
    stack: &'a Stack,
    view: Option<&'a StackView>,
    pulls: &Pulls,
    now: Timestamp,
) -> Outcome<(Vec<Row<'a>>, Vec<Pending<'a>>)> {
    let mut rows = Vec::new();
    let mut pending = Vec::new();
    let selection = Selection::new(view, &args.names);
    let services = match args.all {
        true => pick::with_one_offs(stack, view, &selection.services)?,
        false => pick::services(stack, view, &selection.services)?,
    };
    for (name, view) in services {
        if view.orphan && !args.orphans {
            continue;
        }
        let service = view
            .spec
            .one_off
            .as_ref()
            .map_or(name, |one_off| &one_off.service);
        for task in view
            .tasks
            .values()
            .filter(|task| for_users || !task.task.is_successor())
            .filter(|task| selection.includes(name, task.task.slot))
        {
            let mut words = describe(task, now);
            if let Some(pull) = pulls.of(&task.task) {
                words.detail = pull.to_string();
            }
            if is_listed(args, words.state) {
                rows.push(Row {
                    service,
                    name,
                    view,
                    task,
                    words,
                });
            }
        }
        if is_listed(args, "pending") {
            pending.extend(
                view.pending
                    .iter()
                    .filter(|(slot, _)| selection.includes(name, **slot))
                    .map(|(slot, wait)| (&stack.name, service, *slot, wait)),
            );
        }
    }
    rows.sort_by_cached_key(|row| {
        let task = (row.task.task.slot, !row.task.current);
        (by_numbers(row.service), row.service, row.name, task)
    });
    pending.sort_by_cached_key(|(_, service, ..)| by_numbers(service));
    Ok((rows, pending))
}

/// Returns a key that sorts the numbers in a name by their value: `s2` before `s10`.
fn by_numbers(name: &str) -> String {
    let parts = name
        .as_bytes()
        .chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit());
    let padded = parts.map(String::from_utf8_lossy).map(|part| {
        match part.starts_with(|c: char| c.is_ascii_digit()) {
            true => format!("{part:0>20}"),
            false => part.into_owned(),
        }
    });
    padded.collect()
}

/// Returns the table: containers, and replicas that wait for one.
fn table(rows: &[Row<'_>], pending: &[Pending<'_>], has_stacks: bool, now: Timestamp) -> Table {
    let first = usize::from(!has_stacks);
    let mut table = Table::new(
        &[
            "STACK", "SERVICE", "REPLICA", "NODE", "STATE", "PORTS", "DETAIL",
        ][first..],
    );
    let mut add = |cells: [String; 7]| table.row(cells.into_iter().skip(first));
    for row in rows {
        let task = pick::replica_name(row.name, row.task.task.slot);
        let (state, detail) = (row.words.status.clone(), row.words.detail.clone());
        let (service, node) = (row.service.to_owned(), row.task.node.clone());
        let stack = row.task.task.service.stack.0.clone();
        add([stack, service, task, node, state, ports(row), detail]);
    }
    for &(stack, service, slot, wait) in pending {
        let state = format!("pending for {}", task_text::span(now, wait.since));
        let (task, none) = (pick::replica_name(service, slot), String::new);
        add([
            stack.clone(),
            service.clone(),
            task,
            none(),
            state,
            none(),
            wait.reason.clone(),
        ]);
    }
    table
}

/// Returns whether to list containers in this state. As in docker compose, exited containers are listed on request only.
/// Containers that wait are always listed, because users look for the reason.
fn is_listed(args: &Args, state: &str) -> bool {
    if args.status.is_empty() && args.filter.is_empty() {
        args.all || state != "exited"
    } else {
        args.status.iter().chain(&args.filter).any(|s| s == state)
    }
}

fn ports(row: &Row<'_>) -> String {
    row_ports(row)
        .map(task_text::port)
        .collect::<Vec<_>>()
        .join(", ")
}

#[cfg(test)]
mod tests {
    #[test]
    fn numbers_in_names_are_sorted_by_their_value() {
        let names = ["a", "s", "s2", "s2a9", "s2a10", "s10", "sa"];
        assert!(names.map(super::by_numbers).is_sorted());
    }
}
