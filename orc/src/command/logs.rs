//! `orc logs`: shows container logs.

mod context;
mod range;

use client::cluster::view::{ServiceView, StackView};
use host_ops::line_pattern::LinePattern;

use self::context::{ContextFilter, Counter, GroupPrinter};
pub(crate) use self::range::Range;
pub(super) use self::range::time;
use crate::global::Global;
use crate::output::Output;
use crate::output::log::{LogPrinter, LogStyle};
use crate::{limits, project};
use client::failure::{Failure, Outcome};
use client::logs::{Lines, Printer, Query, Search};
use client::pick::{self, Selection};
use client::project::Stack;
use client::status::activity;
use client::status::watch::StackWatch;
use client::{Client, Site};

/// Flags of `orc logs`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  orc logs -f web                     Follow the logs of `web`
  orc logs --since 1h --grep error    Search the last hour of all logs
  orc logs --grep Traceback -A 20     Also show the 20 lines after each match")]
pub(crate) struct Args {
    #[command(flatten)]
    range: Range,
    /// Include removed containers, and show each container's revision
    #[arg(short, long)]
    all: bool,
    /// Only show logs of this revision, such as `r7`, including removed containers
    #[arg(long, value_name = "REVISION")]
    revision: Option<String>,
    /// Only show logs of the replica with this number
    #[arg(long, value_name = "NUMBER")]
    index: Option<u32>,
    /// Do not print the container name before each line
    #[arg(long)]
    no_log_prefix: bool,
    /// Show the output of the last build instead of container logs
    #[arg(long, conflicts_with_all = ["follow", "since", "until", "all", "revision", "grep"])]
    build: bool,
    /// Do not use colors
    #[arg(long)]
    no_color: bool,
    /// Services to show logs for [default: all]
    services: Vec<String>,
}

/// Prints the logs.
pub(crate) async fn run(args: &Args, global: &Global, output: &Output) -> Outcome {
    if args.build {
        return super::build::print_log(&args.services, global, output).await;
    }
    let query = args.range.query()?;
    let stack = project::existing_stack(global, output).await?;
    print(&stack, args, query, global, output).await
}

/// Prints the logs of a stack that has no file.
pub(crate) async fn of_stack(
    name: &str,
    range: &Range,
    global: &Global,
    output: &Output,
) -> Outcome {
    let args = Args {
        range: range.clone(),
        all: false,
        revision: None,
        index: None,
        no_log_prefix: false,
        build: false,
        no_color: false,
        services: Vec::new(),
    };
    let stack = Stack {
        name: name.to_owned(),
        ..Stack::default()
    };
    print(&stack, &args, range.query()?, global, output).await
}

async fn print(
    stack: &Stack,
    args: &Args,
    query: Query,
    global: &Global,
    output: &Output,
) -> Outcome {
    let mut client = global.connect().await?;
    // A worker shows the logs of the containers that it has now.
    let watch = match args.range.follow && !client.is_worker().await {
        true => Some(StackWatch::open_project(&mut client, &stack.name).await?),
        false => None,
    };
    let view = match &watch {
        Some(watch) => watch.view().cloned(),
        None => client.project(&stack.name).await?,
    };
    let selection = Selection::new(view.as_ref(), &args.services);
    let wanted = |service: &str, slot: u32| {
        let is_named = |name: &String| {
            name == service
                || *name == pick::replica_name(service, slot)
                    && view.iter().all(|own| !own.services.contains_key(name))
        };
        (selection.services.is_empty() || selection.services.iter().any(is_named))
            && selection.includes(service, slot)
            && args.index.is_none_or(|index| index == slot)
    };
    let read = |query, pattern| {
        let source = (stack, view.as_ref());
        open(
            client.clone(),
            source,
            (args, query, pattern),
            &selection,
            &wanted,
        )
    };
    let style = LogStyle {
        prefix: !args.no_log_prefix,
        timestamps: args.range.timestamps,
        color: output.color() && !args.no_color,
    };
    let (mut lines, mut printer) = start(&args.range, query, style, read).await?;
    while lines.is_behind() || watch.is_none() && lines.is_open() {
        if let Some(line) = lines.next().await? {
            lines.print(&line, &mut *printer);
        }
    }
    let Some(mut watch) = watch else {
        return output.missing(&lines.take_missing());
    };
    let site = global.site()?;
    loop {
        let engine = engine_of(site).await.map(|(_, started)| started);
        let ended = follow(watch, &mut lines, &mut *printer, &wanted, output).await;
        if !matches!(ended, Err(Failure::Problem(_))) {
            return ended;
        }
        let Some(mut client) = next_engine(site, engine).await else {
            return ended;
        };
        watch = StackWatch::open_project(&mut client, &stack.name).await?;
        lines.resume(client);
        if let Some(view) = watch.view() {
            lines
                .update(view, |service, task| wanted(service, task.slot))
                .await;
        }
    }
}

/// Opens the logs with `read`, which takes a query and a pattern, and returns them with their printer.
async fn start<'a, Opened: Future<Output = Outcome<Lines>>>(
    range: &'a Range,
    query: Query,
    style: LogStyle,
    read: impl Fn(Query, &'a str) -> Opened,
) -> Outcome<(Lines, Box<dyn Printer>)> {
    let pattern = range.grep.as_deref().unwrap_or_default();
    let Some(context) = range.context() else {
        let lines = read(query, pattern).await?;
        let printer = LogPrinter::new(style, lines.names());
        return Ok((lines, Box::new(printer)));
    };
    let search = LinePattern::new(pattern)
        .map_err(|reason| Failure::new(format!("the pattern is not valid: {reason}")))?;
    // `--tail` counts matches, so the filter must know how many there are before it sees the first.
    let tail = query.tail.filter(|tail| *tail > 0);
    let query = Query {
        tail: query.tail.filter(|tail| *tail == 0),
        ..query
    };
    let mut matches = Counter::default();
    if tail.is_some() {
        let follow = false;
        let mut lines = read(Query { follow, ..query }, pattern).await?;
        while lines.is_open() {
            if let Some(line) = lines.next().await? {
                lines.print(&line, &mut matches);
            }
        }
    }
    let lines = read(query, "").await?;
    let mut filter = ContextFilter::new(LogPrinter::new(style, lines.names()), search, context);
    filter.keep_last(tail.unwrap_or(0), matches);
    Ok((lines, Box::new(filter)))
}

impl GroupPrinter for LogPrinter {
    fn separator(&mut self) {
        crate::output::raw::stdout(b"--\n");
    }
}

async fn open(
    client: Client,
    (stack, view): (&Stack, Option<&StackView>),
    (args, query, pattern): (&Args, Query, &str),
    selection: &Selection,
    wanted: impl Fn(&str, u32) -> bool,
) -> Outcome<Lines> {
    let search = Search {
        pattern: pattern.to_owned(),
        includes_removed: args.all,
        revision: args.revision.clone(),
    };
    // A service or a replica that no longer exists is known by its logs.
    let unknown = std::cell::RefCell::new(selection.services.clone());
    let lines = if args.all || args.revision.is_some() || args.range.grep.is_some() {
        let wanted = |service: &str, slot| {
            unknown
                .borrow_mut()
                .retain(|name| name != service && *name != pick::replica_name(service, slot));
            wanted(service, slot)
        };
        Lines::search(client, &stack.name, view, query, &search, wanted).await?
    } else {
        let mut lines = Lines::new(client, query);
        view.inspect(|view| lines.add_tasks(view, |service, task| wanted(service, task.slot)));
        lines
    };
    pick::services(stack, view, &unknown.take()).map(|_| lines)
}

/// Returns the engine with the time of its start, if it answers.
async fn engine_of(site: &Site) -> Option<(Client, u64)> {
    let mut client = site.running().await.ok()??;
    let started = client.version().await.ok()?.started_at_ms;
    Some((client, started))
}

/// Waits for the next engine. Starts none on this host, because the user may have stopped it on purpose.
async fn next_engine(site: &Site, former: Option<u64>) -> Option<Client> {
    let began = std::time::Instant::now();
    while began.elapsed() < limits::ENGINE_RETURN {
        if let Some((client, _)) = engine_of(site).await.filter(|own| Some(own.1) != former) {
            return Some(client);
        }
        // No connection is open that could announce the new engine.
        tokio::time::sleep(limits::ENGINE_LOOK).await;
    }
    None
}

/// Prints new lines until all containers have stopped.
async fn follow(
    mut watch: StackWatch,
    lines: &mut Lines,
    printer: &mut dyn Printer,
    wanted: impl Fn(&str, u32) -> bool,
    output: &Output,
) -> Outcome {
    // Once a container has run, its log is enough.
    let (mut ran, mut obstacle) = (false, None);
    let mut complete = Ok(());
    loop {
        complete = complete.and(output.missing(&lines.take_missing()));
        match state(watch.view(), &wanted) {
            Following::Stopped => {
                lines.print_rest(printer).await?;
                return complete.and(output.missing(&lines.take_missing()));
            }
            // The logs are removed with the containers; the open streams still hold the last lines.
            Following::Removing if !lines.is_open() => return complete,
            Following::Running => ran = true,
            Following::Blocked(reason) if !ran && obstacle.as_ref() != Some(&reason) => {
                output.note(&reason);
                obstacle = Some(reason);
            }
            _ => {}
        }
        tokio::select! {
            line = lines.next(), if lines.is_open() => {
                if let Some(line) = line? {
                    lines.print(&line, printer);
                }
            }
            changed = watch.changed() => {
                changed?;
                if let Some(view) = watch.view() {
                    lines.update(view, |service, task| wanted(service, task.slot)).await;
                }
            }
        }
    }
}

/// The state of the containers that a command follows.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Following {
    Running,
    /// No container runs yet, for this reason.
    Blocked(String),
    /// All containers are being removed, or were removed.
    Removing,
    /// All containers have stopped and will not restart.
    Stopped,
}

fn state(view: Option<&StackView>, wanted: impl Fn(&str, u32) -> bool) -> Following {
    let Some(view) = view else {
        return Following::Removing;
    };
    let selected = view.services.iter().filter(|(name, service)| {
        let mut slots =
            (1..=service.replicas.max(1)).chain(service.tasks.values().map(|task| task.task.slot));
        slots.any(|slot| wanted(name, slot))
    });
    state_of(&Vec::from_iter(selected))
}

/// Returns the state of these services' containers.
pub(super) fn state_of(selected: &[(&String, &ServiceView)]) -> Following {
    let active: Vec<_> = selected
        .iter()
        .filter(|(_, service)| activity::is_active(service))
        .collect();
    if active.is_empty() {
        let leaving = selected.iter().any(|(_, service)| service.removing);
        return if leaving {
            Following::Removing
        } else {
            Following::Stopped
        };
    }
    let obstacles: Option<Vec<String>> = active
        .iter()
        .map(|(name, service)| {
            Some(format!(
                "waiting for `{name}`: {}",
                activity::inactive_reason(service)?
            ))
        })
        .collect();
    obstacles.map_or(Following::Running, |reasons| {
        Following::Blocked(reasons.join("\n"))
    })
}
