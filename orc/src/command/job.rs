//! `orc job`: shows and starts the jobs of a stack. Backups are jobs, too.

use client::cluster::access::Role;
use client::cluster::jobs::{Action, JobKey, JobView, Overview, Run, VERIFY, Verdict};
use client::cluster::{StackName, Timestamp, age};
use client::docker::rfc3339;
use client::failure::{Failure, Outcome};
use client::{Client, ago};

use client::status::watch::StackWatch;
use serde_json::json;

use super::join::show_done;
use crate::global::Global;
use crate::output::Output;
use crate::output::form::Form;
use crate::output::table::Table;
use crate::project;

/// The subcommands of `orc job`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// List the stack's scheduled jobs, with their next run and last result
    #[command(alias = "list")]
    Ls {
        #[command(flatten)]
        format: Form,
        /// List the scheduled jobs of all stacks
        #[arg(short, long)]
        all: bool,
    },
    /// Run a scheduled job now, and print its output when it finishes
    #[command(after_help = "\
Examples:
  orc job run web/report       Run the job `report` of the service `web`
  orc job run -d web/report    Start it without waiting for the result")]
    Run {
        /// Do not wait for the job to finish
        #[arg(short, long)]
        detach: bool,
        /// Job to run, as SERVICE/JOB, such as `web/report`
        job: String,
    },
    /// Stop a running job and wait until it exits
    Stop {
        /// Job to stop, as SERVICE/JOB, such as `web/report`
        job: String,
    },
    /// List the recent runs of a scheduled job
    History {
        #[command(flatten)]
        format: Form,
        /// Job name, as SERVICE/JOB, such as `web/report`
        job: String,
    },
    /// Print the output of a job run
    Logs {
        /// Job name, as SERVICE/JOB, such as `web/report`
        job: String,
        /// Run number from `orc job history` [default: the latest run]
        run: Option<u64>,
    },
}

/// Runs the subcommand.
pub(crate) async fn run(command: &Command, global: &Global, output: &Output) -> Outcome {
    if let Command::Ls { format, all: true } = command {
        let overview = global.connect().await?.jobs().await?;
        return list(overview.jobs.iter(), JobKey::to_string, format, output);
    }
    let (mut client, stack, overview) = open(Role::Read, global, output).await?;
    match command {
        Command::Ls { format, .. } => list(overview.of(&stack), JobKey::short, format, output),
        Command::History { format, job } => {
            history(find(&overview, &stack, job)?, &overview, format, output)
        }
        Command::Run { detach, job } => {
            let view = find(&overview, &stack, job)?;
            if global.dry_run {
                return Client::plan_run(view, output);
            }
            let key = &view.key;
            let number = client.start_job(key, Default::default()).await?;
            if *detach {
                output.note(&format!(
                    "run {number} has started; see `orc job history {}`",
                    key.short()
                ));
                return Ok(());
            }
            finish(&mut client, key, number, output).await
        }
        Command::Stop { job } => stop(&mut client, find(&overview, &stack, job)?, output).await,
        Command::Logs { job, run } => {
            let view = find(&overview, &stack, job)?;
            let is_meant = |own: &&Run| {
                run.map_or(own.verdict() != Some(Verdict::Skipped), |number| {
                    own.number == number
                })
            };
            let missing = || {
                Failure::new(format!("job `{job}` has no such run"))
                    .hint(format!("see `orc job history {job}`"))
            };
            let found = runs(view).rfind(is_meant).ok_or_else(missing)?;
            let container = view.key.container(found.number);
            if found.end.is_none()
                && client
                    .stack(&stack.0)
                    .await?
                    .is_some_and(|own| own.services.contains_key(&container.service))
            {
                output.note(&format!(
                    "run {} has not ended; follow it with `orc logs -f {}`",
                    found.number, container.service
                ));
            }
            output.bytes(&client.run_output(&view.key, found).await?);
            Ok(())
        }
    }
}

async fn stop(client: &mut Client, view: &JobView, output: &Output) -> Outcome {
    let (key, name) = (&view.key, view.key.short());
    let Some(number) = view.job.running.as_ref().map(|run| run.number) else {
        output.note(&format!("job `{name}` is not running"));
        return Ok(());
    };
    let job = key.clone();
    client.change_jobs(Action::Cancel { job, number }).await?;
    let quiet = client::report::Messages::default();
    let run = client.follow_run(key, number, "", &quiet).await?;
    // The container of the run gets its grace period.
    let container = key.container(number);
    if !container.stack.is_standalone() {
        let mut watch = StackWatch::open(client, &container.stack.0).await?;
        while watch
            .view()
            .is_some_and(|stack| stack.services.contains_key(&container.service))
        {
            watch.changed().await?;
        }
    }
    let word = match run.verdict() {
        Some(Verdict::Succeeded) => "had already succeeded",
        _ => "stopped",
    };
    let note = run
        .detail
        .split_once("; ")
        .map_or("", |(_, consequence)| consequence);
    show_done(&name, word, note, output);
    Ok(())
}

/// Returns a client, the stack of the command, and all jobs. `role` is the one that the command needs.
pub(super) async fn open(
    role: Role,
    global: &Global,
    output: &Output,
) -> Outcome<(Client, StackName, Overview)> {
    let stack = StackName(project::existing_stack(global, output).await?.name);
    let mut client = global.connect().await?;
    let overview = client.jobs().await?;
    if overview.of(&stack).next().is_none() {
        client.require(role, Some(&stack)).await?;
    }
    Ok((client, stack, overview))
}

/// Follows a run to its end, and prints its output. Fails if the run does.
pub(super) async fn finish(
    client: &mut Client,
    key: &JobKey,
    number: u64,
    output: &Output,
) -> Outcome {
    let label = if key.name == VERIFY {
        &key.service.stack.0
    } else {
        &key.service.service
    };
    let run = client.follow_run(key, number, label, output).await?;
    // A lost node has no output to give, and the result says so.
    if run.verdict() != Some(Verdict::Unknown) {
        output.bytes(&client.run_output(key, &run).await.unwrap_or_default());
    }
    match run.verdict() {
        Some(Verdict::Succeeded) => Ok(()),
        _ => Err(Failure::new(format!(
            "job `{}` did not succeed: {}",
            key.short(),
            run.detail
        ))),
    }
}

/// Finds a job by `SERVICE/NAME`, or by a name that only one service has.
fn find<'a>(overview: &'a Overview, stack: &'a StackName, name: &str) -> Outcome<&'a JobView> {
    let found = overview
        .of(stack)
        .filter(|view| view.key.short() == name || view.key.name == name);
    if let [one] = Vec::from_iter(found)[..] {
        return Ok(one);
    }
    let names = Vec::from_iter(
        overview
            .of(stack)
            .filter(|view| view.is_listed())
            .map(|view| view.key.short()),
    );
    let hint = match names.is_empty() {
        true => "declare it in `x-jobs` of a service, and run `orc up -d`".to_owned(),
        false => format!("its jobs are `{}`", names.join("`, `")),
    };
    Err(Failure::new(format!(
        "`{}` does not name a job of stack `{stack}`",
        name.escape_debug()
    ))
    .hint(hint))
}

fn runs(view: &JobView) -> impl DoubleEndedIterator<Item = &Run> {
    view.job.history.iter().chain(&view.job.running)
}

fn list<'a>(
    views: impl Iterator<Item = &'a JobView>,
    name: fn(&JobKey) -> String,
    format: &Form,
    output: &Output,
) -> Outcome {
    let (now, mut rows) = (Timestamp(client::now_ms()), Vec::new());
    let mut table = Table::new(&["JOB", "SCHEDULE", "NEXT", "LAST", "PROBLEM"]);
    for view in views.filter(|view| view.is_listed()) {
        let (job, key) = (&view.job, &view.key);
        let problem = job
            .failure()
            .map(|run| run.detail.clone())
            .or(view.moved_from.as_ref().map(|former| {
                format!("no backup since its repository changed; the last one went to {former}")
            }))
            .unwrap_or_default();
        rows.push(json!({
            "Job": key.short(), "Stack": key.service.stack, "Schedule": job.schedule.as_ref().map(|own| &own.pattern),
            "Timezone": job.schedule.as_ref().map(|own| &own.timezone), "NextAt": view.next.map(rfc3339),
            "Running": job.running.is_some(), "LastResult": job.history.last().and_then(Run::verdict),
            "LastSuccessAt": job.last_success.as_ref().map(|run| rfc3339(run.began_at)), "Problem": problem,
        }));
        table.row([
            name(key),
            view.schedule_text(),
            view.next_text(now),
            view.last_text(now),
            problem,
        ]);
    }
    format.listing(&rows, &table.without_empty_columns(), output)
}

fn history(view: &JobView, overview: &Overview, format: &Form, output: &Output) -> Outcome {
    let (now, mut rows) = (Timestamp(client::now_ms()), Vec::new());
    let mut table = Table::new(&["RUN", "BEGAN", "TOOK", "CAUSE", "NODE", "RESULT", "DETAIL"]);
    for run in runs(view).rev() {
        let node = run
            .place
            .and_then(|(_, node)| overview.nodes.get(&node))
            .cloned()
            .unwrap_or_default();
        let result = run
            .verdict()
            .map_or("running".to_owned(), |verdict| verdict.to_string());
        let (ended, cause) = (run.end.map(|(_, at)| at), run.cause.to_string());
        rows.push(json!({
            "Run": run.number, "BeganAt": rfc3339(run.began_at), "EndedAt": ended.map(rfc3339), "Cause": cause,
            "Node": node, "Result": result, "Detail": run.detail,
        }));
        let took = age(ended.unwrap_or(now).ms_since(run.began_at) / 1_000);
        table.row([
            run.number.to_string(),
            ago(run.began_at),
            took,
            cause,
            node,
            result,
            run.detail.clone(),
        ]);
    }
    format.listing(&rows, &table.without_empty_columns(), output)
}
