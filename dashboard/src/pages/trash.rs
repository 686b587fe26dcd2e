//! The files of deleted and overwritten volumes, each with a button that restores it.

use client::ops::trash::Entry;
use client::status::task_text::span;
use cluster::Timestamp;
use maud::{Html, html};

use super::View;
use super::offers::Action;
use super::parts::{prose, size};
use crate::limits::ROWS;

impl View<'_> {
    pub(super) fn has_trash(&self) -> bool {
        !self.details.trash.entries.is_empty()
    }

    /// This is empty if the trash is.
    pub(super) fn trash(&self) -> Html {
        let trash = &self.details.trash;
        html! {
            @if self.has_trash() || !trash.failures.is_empty() {
                h2 { "Trash" span.count { (trash.entries.len()) } }
                div.card {
                    @for failure in &trash.failures { p.problem.bad { (prose(failure)) } }
                    table.stacked {
                        thead { tr { th { "Volume" } th { "ID" } th { "Size" } th { "Deleted" } td {} } }
                        tbody { @for entry in trash.entries.iter().take(ROWS) { (self.trash_entry(entry)) } }
                    }
                    @if trash.entries.len() > ROWS { p.pages { (prose("`orc trash ls` lists the older entries.")) } }
                }
            }
        }
    }

    fn trash_entry(&self, Entry { node, details, .. }: &Entry) -> Html {
        let restore = Action {
            kind: "undelete",
            label: "Restore",
            stack: &details.stack,
            name: &details.id,
            object: Some(&format!("{} from the trash", details.volume)),
            replicas: None,
        };
        html! {
            tr data-name=(details.id) {
                th.long { (details.volume) @if !node.is_empty() { small { "on " (node) } } }
                td { code { (details.id) } }
                td.short data-label="Size" { (size(details.bytes() as f64)) }
                td.short data-label="Deleted" { (span(self.now, Timestamp(details.deleted_at_ms))) " ago" }
                td.actions { (self.button(&restore)) }
            }
        }
    }
}
