//! `orc df`: shows what fills the disk of each node.

use client::api::node::DataDisk;
use client::failure::Outcome;
use client::status::nodes::Nodes;
use serde_json::{Value, json};

use super::images::bytes;
use crate::global::Global;
use crate::output::Output;
use crate::output::form::Form;
use crate::output::table::Table;

/// Flags of `orc df`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Only show this cluster node
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    #[command(flatten)]
    format: Form,
}

/// Prints one row for each node that answers.
pub(crate) async fn run(args: &Args, global: &Global, output: &Output) -> Outcome {
    let mut client = global.connect().await?;
    let nodes = match args.node.as_deref() {
        None => Nodes::all(&mut client).await?,
        name => Nodes::select(&mut client, name).await?,
    };
    let mut table = Table::new(&[
        "NODE",
        "IMAGES",
        "VOLUMES",
        "CONTAINERS",
        "LOGS",
        "CACHES",
        "TRASH",
        "FREE",
    ]);
    let (mut objects, mut failures) = (Vec::new(), Vec::new());
    for (name, usage) in nodes.disk_usage().await {
        match usage {
            Ok(usage) => {
                let [images, volumes, containers, logs, caches, trash] = [
                    usage.images,
                    usage.volumes,
                    usage.containers,
                    usage.logs,
                    usage.caches,
                    usage.trash,
                ]
                .map(bytes);
                table.row([
                    name.to_owned(),
                    images,
                    volumes,
                    containers,
                    logs,
                    caches,
                    trash,
                    free(usage.free, usage.size, usage.is_full),
                ]);
                let disks = usage.data_disks.iter();
                let disks = Vec::from_iter(disks.map(|disk| add_data_disk(&mut table, name, disk)));
                objects.push(json!({
                    "Node": name, "ImageBytes": usage.images, "VolumeBytes": usage.volumes,
                    "ContainerBytes": usage.containers, "LogBytes": usage.logs, "CacheBytes": usage.caches,
                    "TrashBytes": usage.trash,
                    "FreeBytes": usage.free, "SizeBytes": usage.size, "NearlyFull": usage.is_full,
                    "DataDisks": disks,
                }));
            }
            Err(failure) if name.is_empty() => return Err(failure),
            Err(failure) => {
                failures.push(failure.while_doing(&format!("cannot measure node {name}")))
            }
        }
    }
    args.format
        .listing(&objects, &table.without_empty_columns(), output)?;
    failures.extend(nodes.failures("cannot measure all disks"));
    output.missing(&failures)
}

fn free(free_bytes: u64, size: u64, is_full: bool) -> String {
    let warning = if is_full { ", nearly full" } else { "" };
    format!("{} of {}{warning}", bytes(free_bytes), bytes(size))
}

/// Adds a row for a disk behind a mount, and returns its JSON object.
fn add_data_disk(table: &mut Table, node: &str, disk: &DataDisk) -> Value {
    let space = free(disk.free, disk.size, disk.is_full);
    let text = format!("{space} at {}", disk.mount_point);
    table.row([node, "", "", "", "", "", "", &text].map(str::to_owned));
    json!({
        "MountPoint": disk.mount_point, "FreeBytes": disk.free, "SizeBytes": disk.size,
        "NearlyFull": disk.is_full,
    })
}
