//! The ids, tables and versions that Compose prints.

use client::cluster::{Phase, TaskId, Timestamp};
use client::docker::COMPOSE_VERSION as VERSION;
use client::docker::container::Row;
use client::failure::Outcome;
use serde_json::{Value, json};

use crate::command::{images, ps, version};
use crate::global::Global;
use crate::output::Output;
use crate::output::form::Form;
use crate::output::table::Table;

/// The digits of an id in a table.
const SHORT_ID: usize = 12;

pub(super) const PS: ps::Variant = ps::Variant {
    is_listed: is_container,
    id: container_id,
    table: container_table,
};

/// Returns whether a replica has a container, which must have started unless the command asks for more. Scripts test with
/// `ps -q` whether a service runs.
fn is_container(row: &Row<'_>, asks_for_more: bool) -> bool {
    let task = &row.task.task;
    let has_started = !matches!(row.words.state, "created" | "pending");
    task.status.phase >= Phase::Prepared && (has_started || asks_for_more)
}

fn container_id(task: TaskId, is_full: bool) -> String {
    let mut id = task.container_id();
    if !is_full {
        id.truncate(SHORT_ID);
    }
    id
}

fn container_table(objects: &[Value]) -> Table {
    let mut table = Table::new(&[
        "NAME", "IMAGE", "COMMAND", "SERVICE", "CREATED", "STATUS", "PORTS",
    ]);
    let fields = [
        "Name",
        "Image",
        "Command",
        "Service",
        "RunningFor",
        "Status",
        "Ports",
    ];
    for object in objects {
        table.row(fields.map(|field| text(&object[field])));
    }
    table
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

pub(super) async fn images(args: &images::Args, global: &Global, output: &Output) -> Outcome {
    let print = |uses: &[images::Use<'_>], format: &Form| {
        let now = client::api::now();
        let mut table = Table::new(&[
            "CONTAINER",
            "REPOSITORY",
            "TAG",
            "PLATFORM",
            "IMAGE ID",
            "SIZE",
            "CREATED",
        ]);
        let mut objects = Vec::new();
        for used in uses {
            let mut object = used.object();
            let created = used.created_at();
            object["Created"] = json!(created.map(client::docker::rfc3339));
            let age = |at: Timestamp| format!("{} ago", ps::ago(now, at));
            let names = ["ContainerName", "Repository", "Tag", "Platform"];
            table.row(names.map(|field| text(&object[field])).into_iter().chain([
                client::ops::transfer::short(&text(&object["ID"])),
                units::SizeStyle::Docker.format(used.size()),
                created.map_or("N/A".to_owned(), age),
            ]));
            objects.push(object);
        }
        match format {
            Form::Table => output.data(&table.render()),
            format => format.array(&objects, output)?,
        }
        Ok(())
    };
    images::list(args, print, global, output).await
}

pub(super) fn version(args: &version::Args, output: &Output) -> Outcome {
    let line = format!("Docker Compose version v{VERSION}");
    version::print(args, ("v", VERSION), &line, output)
}

/// Returns the description that `docker` requires from a plugin.
pub(super) fn plugin_metadata() -> String {
    let metadata = json!({
        "SchemaVersion": "0.1.0",
        "Vendor": "orc",
        "Version": format!("v{VERSION}"),
        "ShortDescription": "Run Compose files with orc",
    });
    format!("{metadata}\n")
}
