//! Reads what only some pages show, and only while such a page is open.

use std::collections::BTreeMap;

use client::Client;
use client::failure::{Failure, Outcome};
use client::logs::{Lines, Query};
use client::ops::{restore, trash};
use client::status::nodes::Nodes;
use cluster::access::{AuditEntry, AuditQuery, Role};
use cluster::jobs::{BACKUP, JobKey, RESTORE, Snapshot};
use cluster::view::Resources;
use cluster::{History, ServiceKey, StackName, TaskId};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::limits::{
    AUDIT_ENTRIES, DETAILS_PAUSE, DISK_PAUSE, LAST_LINES, OUTPUT_LINES, POLL_PAUSE,
};
use crate::place::{Place, Tab};
use crate::{Ui, line, pages};

/// After a failed request, the last answer stays.
#[derive(Default)]
pub(crate) struct Details {
    pub(crate) history: Option<History>,
    pub(crate) resources: Option<Resources>,
    /// The end of the log of each task with a problem.
    pub(crate) last_lines: BTreeMap<TaskId, Vec<String>>,
    /// The output of the run that the page names.
    pub(crate) output: Option<RunOutput>,
    pub(crate) trash: Trash,
    pub(crate) backups: Option<Backups>,
    /// The newest entries first.
    pub(crate) audit_log: Option<Result<Vec<AuditEntry>, String>>,
}

/// The end of what a run has printed.
pub(crate) struct RunOutput {
    pub(crate) text: String,
    pub(crate) earlier_lines: usize,
    has_ended: bool,
}

/// The trash of the page's stack, or of all.
#[derive(Default)]
pub(crate) struct Trash {
    pub(crate) entries: Vec<trash::Entry>,
    /// Why entries may be missing.
    pub(crate) failures: Vec<String>,
}

/// The backups of the service that the page names.
pub(crate) struct Backups {
    /// The numbers of the last backup and restore that had ended. Listing runs restic, so it waits until they change.
    last_runs: [Option<u64>; 2],
    pub(crate) snapshots: Result<Vec<Snapshot>, String>,
}

type Shared = watch::Sender<Details>;

/// Reads the details that a manager has at hand.
pub(crate) async fn read(ui: &Ui, place: &Place, details: &Shared) -> Option<()> {
    let mut client = client_for(ui, place, Role::Read)?;
    if let Some(stack) = &place.stack {
        let is_down = !ui.model.borrow().stacks.contains_key(stack);
        if is_down || matches!(place.tab, Tab::Overview | Tab::Logs | Tab::Revisions) {
            let history = client.history(&stack.0).await.ok()?;
            details.send_modify(|details| details.history = history);
        }
        // Its deleted volumes may be all that is left of it.
        if is_down && place.tab == Tab::Overview {
            read_trash(&mut client, place, details).await;
        }
    }
    match place.tab {
        Tab::Volumes => {
            let resources = client.resources().await.ok()?;
            details.send_modify(|own| own.resources = Some(resources));
            read_trash(&mut client, place, details).await;
        }
        Tab::Jobs if !(details.borrow().output.as_ref()).is_some_and(|output| output.has_ended) => {
            let (output, has_ended) = run_output(&mut client, place).await?;
            let has_ended = has_ended && output.is_ok();
            let output = output.unwrap_or_else(|failure| failure.in_one_line().into());
            let lines = Vec::from_iter(output.split_inclusive(|byte| *byte == b'\n'));
            let earlier_lines = lines.len().saturating_sub(OUTPUT_LINES);
            let shown = lines[earlier_lines..].iter().map(|line| line::plain(line));
            let output = RunOutput {
                text: Vec::from_iter(shown).join("\n"),
                earlier_lines,
                has_ended,
            };
            details.send_modify(|details| details.output = Some(output));
        }
        Tab::Audit => {
            let query = AuditQuery {
                stack: place.stack.clone(),
                tail: Some(AUDIT_ENTRIES),
                ..AuditQuery::default()
            };
            let entries = client.audit_log(&query).await.map_err(Failure::in_one_line);
            let newest_first = entries.map(|entries| entries.into_iter().rev().collect());
            details.send_modify(|details| details.audit_log = Some(newest_first));
        }
        // Listing the backups takes seconds, so their page first appears without them.
        _ => {}
    }
    Some(())
}

/// Returns a client if the visitor has a role on the page's stack.
fn client_for(ui: &Ui, place: &Place, role: Role) -> Option<Client> {
    match ui.may(role, place.stack.as_ref()) {
        true => ui.client().ok(),
        false => None,
    }
}

async fn read_trash(client: &mut Client, place: &Place, details: &Shared) {
    let (mut entries, failures) = match trash::list(client).await {
        Ok(found) => found,
        Err(failure) => (Vec::new(), vec![failure]),
    };
    entries.retain(|entry| place.shows_stack(&StackName(entry.details.stack.clone())));
    let failures = failures.into_iter().map(Failure::in_one_line).collect();
    details.send_modify(|details| details.trash = Trash { entries, failures });
}

/// Returns the output of the run that a page names, and whether that run has ended.
pub(crate) async fn run_output(
    client: &mut Client,
    place: &Place,
) -> Option<(Outcome<Vec<u8>>, bool)> {
    let (job, number) = (
        place.query.get("job"),
        place.query.get("run").parse::<u64>().ok()?,
    );
    let jobs = client.jobs().await.ok()?.jobs;
    let view = jobs.iter().find(|view| view.key.to_string() == job)?;
    let mut runs = view.job.history.iter().chain(&view.job.running);
    let run = runs.find(|run| run.number == number)?;
    Some((client.run_output(&view.key, run).await, run.end.is_some()))
}

async fn read_backups(ui: &Ui, place: &Place, details: &Shared) -> Option<()> {
    let mut client = client_for(ui, place, Role::Operate)?;
    let key = ServiceKey::new(place.stack.as_ref()?, place.service());
    let overview = client.jobs().await.ok()?;
    let last_run = |name| {
        Some(
            overview
                .job(&JobKey::new(&key, name))?
                .job
                .history
                .last()?
                .number,
        )
    };
    let last_runs = [BACKUP, RESTORE].map(last_run);
    let is_current = |known: &Backups| known.last_runs == last_runs && known.snapshots.is_ok();
    if !details.borrow().backups.as_ref().is_some_and(is_current) {
        let snapshots = restore::list(&mut client, &key)
            .await
            .map_err(Failure::in_one_line);
        details.send_modify(|details| {
            details.backups = Some(Backups {
                last_runs,
                snapshots,
            })
        });
    }
    Some(())
}

/// Never returns.
pub(crate) async fn follow(ui: &Ui, place: &Place, details: &Shared) {
    let with_state = async {
        let (mut model, mut known) = (ui.model.subscribe(), 0);
        while let Ok(changes) = model
            .wait_for(|own| own.changes != known)
            .await
            .map(|own| own.changes)
        {
            known = changes;
            read(ui, place, details).await;
            match place.tab {
                Tab::Overview => read_last_lines(ui, place, details).await,
                Tab::Backups => read_backups(ui, place, details).await,
                _ => None,
            };
            // Many changes in a row need only one further request.
            sleep(DETAILS_PAUSE).await;
        }
    };
    let with_time = async {
        // No watch announces that files have grown, or that the audit log or the output of a job has.
        loop {
            match place.tab {
                Tab::Volumes | Tab::Nodes => {
                    ui.wants_disks.notify_one();
                    sleep(DISK_PAUSE).await;
                    read(ui, place, details).await;
                }
                Tab::Audit | Tab::Jobs => {
                    sleep(POLL_PAUSE).await;
                    read(ui, place, details).await;
                }
                _ => return,
            }
        }
    };
    tokio::join!(with_state, with_time);
}

async fn read_last_lines(ui: &Ui, place: &Place, details: &Shared) -> Option<()> {
    let query = Query {
        tail: Some(LAST_LINES),
        ..Query::default()
    };
    let (mut lines, mut found) = (
        Lines::new(ui.client().ok()?, query),
        BTreeMap::<_, Vec<_>>::new(),
    );
    for (stack, id) in
        pages::View::new(ui, &ui.model.borrow(), place, &details.borrow()).troubled_tasks()
    {
        lines.add_tasks(stack, |_, task| task.id == id);
    }
    while lines.is_open() {
        if let Some(own) = lines.next().await.ok()? {
            let list = found.entry(own.task.parse().ok()?).or_default();
            list.extend(
                (list.len() < LAST_LINES as usize).then(|| line::plain(&own.line).into_owned()),
            );
        }
    }
    details.send_modify(|own| own.last_lines = found);
    Some(())
}

/// Measures the disks for all pages. Never returns.
pub(crate) async fn follow_disks(ui: &Ui) {
    loop {
        ui.wants_disks.notified().await;
        let began = std::time::Instant::now();
        measure(ui).await;
        // Nodes look at each file, which must not keep them busy.
        sleep(began.elapsed() * 20).await;
    }
}

async fn measure(ui: &Ui) -> Option<()> {
    let nodes = Nodes::all(&mut ui.client().ok()?).await.ok()?;
    let mut asked = Vec::new();
    for (name, mut client) in nodes.clients() {
        asked.push(async move {
            let disk = client
                .node
                .disk_usage(client.request(api::node::Done {}))
                .await
                .ok()?;
            let found = (
                disk.into_inner(),
                client.images(None).await.unwrap_or_default(),
            );
            ui.model
                .send_modify(|own| _ = own.disks.insert(name.to_owned(), found));
            Some(())
        });
    }
    futures_util::future::join_all(asked).await;
    Some(())
}
