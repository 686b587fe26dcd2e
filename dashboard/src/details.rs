//! Reads what only some pages show, and only while such a page is open.

use std::collections::BTreeMap;

use client::failure::Failure;
use client::logs::{Lines, Query};
use client::ops::restore;
use client::status::nodes::Nodes;
use cluster::access::{AuditEntry, AuditQuery};
use cluster::jobs::{BACKUP, JobKey, RESTORE, Snapshot};
use cluster::view::Resources;
use cluster::{History, ServiceKey, TaskId};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::limits::{
    AUDIT_ENTRIES, AUDIT_PAUSE, DETAILS_PAUSE, DISK_PAUSE, LAST_LINES, OUTPUT_LINES,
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
    pub(crate) output: Option<String>,
    pub(crate) backups: Option<Backups>,
    /// The newest entries first.
    pub(crate) audit_log: Option<Result<Vec<AuditEntry>, String>>,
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
    let mut client = ui.client().ok()?;
    match place.tab {
        Tab::Overview | Tab::Logs | Tab::Revisions => {
            let history = client.history(&place.stack.as_ref()?.0).await.ok()?;
            details.send_modify(|own| own.history = history);
        }
        Tab::Volumes => {
            let resources = client.resources().await.ok()?;
            details.send_modify(|own| own.resources = Some(resources));
        }
        Tab::Jobs => {
            let (job, number) = (
                place.query.get("job"),
                place.query.get("run").parse::<u64>().ok()?,
            );
            details.borrow().output.is_none().then_some(())?;
            let view = client
                .jobs()
                .await
                .ok()?
                .jobs
                .into_iter()
                .find(|view| view.key.to_string() == job)?;
            let run = view.job.history.iter().find(|run| run.number == number)?;
            let output = client
                .run_output(&view.key, run)
                .await
                .unwrap_or_else(|failure| failure.in_one_line().into());
            let lines = output
                .split_inclusive(|byte| *byte == b'\n')
                .rev()
                .take(OUTPUT_LINES);
            let mut lines = Vec::from_iter(lines.map(line::plain));
            lines.reverse();
            details.send_modify(|own| own.output = Some(lines.join("\n")));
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
        // Listing takes seconds, so the page first appears without it.
        Tab::Backups | Tab::Container | Tab::Routes | Tab::Nodes | Tab::Shell => {}
    }
    Some(())
}

async fn read_backups(ui: &Ui, place: &Place, details: &Shared) -> Option<()> {
    let mut client = ui.client().ok()?;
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
        // No watch announces that files have grown, or that the audit log has.
        loop {
            match place.tab {
                Tab::Volumes | Tab::Nodes => {
                    ui.wants_disks.notify_one();
                    sleep(DISK_PAUSE).await;
                }
                Tab::Audit => {
                    sleep(AUDIT_PAUSE).await;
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
