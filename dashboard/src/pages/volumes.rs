//! The places with data: where each is, how large it is, and when it was last saved.

use client::status::task_text::span;
use cluster::{NodeId, ServiceKey};
use maud::{Html, html};

use super::parts::{badge, loading, nothing, size};
use super::{Tab, View};
use client::status::summary::Tone;

/// A volume, or a directory that a service writes to.
struct Row {
    name: String,
    users: Vec<ServiceKey>,
    nodes: Vec<NodeId>,
}

impl View<'_> {
    pub(super) fn volumes(&self) -> Html {
        let Some(resources) = &self.details.resources else {
            return loading();
        };
        let mut rows = Vec::new();
        let mut volumes = Vec::from_iter(&resources.volumes);
        volumes.sort_by_key(|view| view.volume.tracking.owner.is_some());
        for view in volumes {
            let (volume, users) = (&view.volume, Vec::from_iter(view.users.iter().cloned()));
            if self.place.shows_stack(&volume.stack)
                || users.iter().any(|key| self.place.shows_stack(&key.stack))
            {
                rows.push(Row {
                    name: volume.spec.name.0.clone(),
                    users,
                    nodes: volume.nodes().collect(),
                });
            }
        }
        for (stack, homes) in resources
            .homes
            .iter()
            .filter(|(stack, _)| self.place.shows_stack(stack))
        {
            rows.extend(homes.iter().filter(|home| home.is_written).map(|home| Row {
                name: home.place.to_string(),
                users: vec![ServiceKey::new(stack, &home.service)],
                nodes: vec![home.node],
            }));
        }
        let (shown, pages) = self.page_of(&rows);
        html! {
            section #volumes {
                @if rows.is_empty() { (nothing("No volumes", "Add `volumes` to a service to store persistent data.")) } @else {
                    div.card { table.stacked {
                        thead { tr { th { "Volume" } th.wide { "Used by" } th { "Node" } th { "Size" } th { "Last backup" } td {} } }
                        tbody { @for row in shown { (self.volume(row)) } }
                    } }
                    (pages)
                }
            }
            section #trash { (self.trash()) }
        }
    }

    fn volume(&self, row: &Row) -> Html {
        let nodes = Vec::from_iter(row.nodes.iter().filter_map(|id| self.model.nodes.get(id)));
        let sizes = row
            .nodes
            .iter()
            .filter_map(|id| self.disk_of(*id)?.0.each_volume.get(&row.name));
        let job = (self.model.jobs.as_ref()).and_then(|overview| overview.backup_job_of(&row.name));
        let backup = job.and_then(|view| view.last_backup_of(&row.name));
        html! {
            tr {
                th.long { (row.name) }
                td.wide { @for key in &row.users { a href=(self.link(&key.stack, Tab::Overview, &key.service)) { (key) } " " } }
                td data-label="Node" { @for node in &nodes { div { (node.name()) @if node.state.is_down() { " " (badge(Tone::Bad, "down")) } } } }
                td.short data-label="Size" { (sizes.copied().reduce(u64::saturating_add).map_or("–".to_owned(), |bytes| size(bytes as f64))) }
                td data-label="Last backup" {
                    @match (job, backup) {
                        (None, _) => span.muted { @if self.model.jobs.is_some() { "not set up" } },
                        (_, None) => "none yet ",
                        (_, Some(run)) => { (span(self.now, run.began_at)) " ago " }
                    }
                    @if job.is_some_and(|view| view.job.failure().is_some()) { (badge(Tone::Bad, "failing")) }
                }
                td.actions { @if let Some(view) = job {
                    // A new machine has no record of the backups that its target holds.
                    @if backup.is_some() || view.job.last_success.is_none() { (self.backups_link(view)) }
                    (self.job_button(view))
                } }
            }
        }
    }
}
