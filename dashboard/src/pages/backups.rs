//! The backups of one service, each with a button that restores it.

use client::ops::restore;
use client::status::task_text::span;
use cluster::ServiceKey;
use cluster::jobs::{JobKey, RESTORE, Snapshot};
use cluster::view::StackView;
use maud::{Html, html};

use super::View;
use super::offers::Action;
use super::parts::{loading, nothing, size};

impl View<'_> {
    pub(super) fn backups(&self, stack: &StackView) -> Html {
        let key = ServiceKey::new(&stack.name, self.place.service());
        if !self.has_role(cluster::access::Role::Operate, Some(&stack.name)) {
            return nothing(
                "Cannot list the backups",
                "You need the role `operate` on this stack.",
            );
        }
        let Some((listing, overview)) = self.details.backups.as_ref().zip(self.model.jobs.as_ref())
        else {
            return loading();
        };
        let mut all = match &listing.snapshots {
            Err(reason) => return nothing("Cannot list the backups", reason),
            Ok(all) if all.is_empty() => {
                return nothing("No backups yet", "Start one on the Jobs page.");
            }
            Ok(all) => Vec::from_iter(all),
        };
        all.sort_by_key(|snapshot| std::cmp::Reverse(snapshot.at));
        let (shown, pages) = self.page_of(&all);
        let restores = overview
            .job(&JobKey::new(&key, RESTORE))
            .filter(|view| view.job.count > 0);
        let is_restoring = restores.is_some_and(|view| view.job.running.is_some());
        html! {
            section #jobs { @if let Some(view) = restores { (self.job(view, true)) } }
            section #backups { div.card {
                header { h2 { "Backups of " (key.service) } }
                table.stacked {
                    thead { tr { th { "Backup" } th { "Created" } th { "Size" } th.wide { "Revision" } th { "Notes" } td {} } }
                    tbody { @for snapshot in shown { tr {
                        th { code { (snapshot.short_id()) } }
                        td.short { (restore::time_of(snapshot)) " " span.muted.wide { (span(self.now, snapshot.at)) " ago" } }
                        td.short { (size(snapshot.bytes as f64)) }
                        td.wide { "r" (snapshot.revision) }
                        td { (restore::notes(snapshot, overview)) }
                        td.actions { @if !is_restoring { (self.restore_button(&key, snapshot)) } }
                    } } }
                }
                (pages)
            } }
        }
    }

    fn restore_button(&self, key: &ServiceKey, snapshot: &Snapshot) -> Html {
        self.button(&Action {
            kind: "restore",
            label: "Restore",
            stack: &key.stack.0,
            name: &format!("{}/{}", key.service, snapshot.id),
            object: Some(&format!("backup {}", snapshot.short_id())),
            replicas: None,
        })
    }
}
