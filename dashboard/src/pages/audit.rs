//! The audit log, newest entry first.

use cluster::access::AuditResult;
use maud::{Html, html};

use super::View;
use super::parts::{badge, loading, nothing, prose};
use crate::limits::AUDIT_ENTRIES;
use client::status::summary::Tone;

impl View<'_> {
    pub(super) fn audit_log(&self) -> Html {
        let entries = match &self.details.audit_log {
            None => return loading(),
            Some(Err(reason)) => return nothing("The audit log is not available", reason),
            Some(Ok(entries)) if entries.is_empty() => {
                return nothing(
                    "No entries",
                    "The audit log starts with the first `orc access grant` or `orc ui enable`.",
                );
            }
            Some(Ok(entries)) => entries,
        };
        let (shown, pages) = self.page_of(entries);
        html! {
            div.card #audit {
                table.stacked {
                    thead { tr { th { "Time" } th { "User" } th { "Action" } th { "Stack" } th { "Detail" } th { "Result" } } }
                    tbody { @for entry in shown { tr {
                        @let time = client::docker::rfc3339(entry.at);
                        td { time datetime=(time) title=(time) { (client::docker::ago(self.now, entry.at)) " ago" } }
                        th { (entry.user) }
                        td { (entry.action) }
                        td { @if let Some(stack) = &entry.stack { (stack) } }
                        td.long { (entry.detail) }
                        td {
                            (badge(tone(entry.result), &entry.result.to_string()))
                            @if entry.count > 1 { " " span.count { (entry.count) " times" } }
                            @if !entry.reason.is_empty() { small { (prose(&entry.reason)) } }
                        }
                    } } }
                }
                (pages)
                @if entries.len() == AUDIT_ENTRIES { p.pages { (prose("`orc access log` lists the older entries.")) } }
            }
        }
    }
}

fn tone(result: AuditResult) -> Tone {
    match result {
        AuditResult::Accepted => Tone::Idle,
        AuditResult::Succeeded => Tone::Good,
        AuditResult::Failed | AuditResult::Refused => Tone::Bad,
    }
}
