//! Prints volumes, and the other places with data.

use std::collections::BTreeMap;
use std::path::Path;

use client::cluster::view::{Resources, VolumeView};
use client::cluster::{Bundle, NodeId, Place, StackName};
use client::docker;
use client::failure::Outcome;
use serde_json::{Value, json};

use crate::command::resource::Resource;
use crate::output::Output;
use crate::output::form::Form;
use crate::output::table::Table;

pub(super) fn name(view: &VolumeView) -> &str {
    &view.volume.spec.name.0
}

pub(super) fn as_resource(view: &VolumeView) -> Resource<'_> {
    Resource {
        name: name(view),
        driver: driver(view),
        labels: labels(view),
        users: &view.users,
        created_at: view.volume.created_at,
    }
}

fn driver(view: &VolumeView) -> &str {
    view.volume
        .spec
        .compose
        .driver
        .as_deref()
        .unwrap_or("local")
}

/// Prints volumes as `docker volume ls` does.
pub(crate) fn list(
    resources: &Resources,
    quiet: bool,
    format: &Form,
    data_dir: &Path,
    output: &Output,
) -> Outcome {
    let (volumes, has_nodes) = (&resources.volumes, !resources.node_names.is_empty());
    if quiet {
        volumes
            .iter()
            .for_each(|view| output.line(&view.volume.spec.name.0));
        return Ok(());
    }
    let mut table = Table::new(&["DRIVER", "VOLUME NAME", "NODE"][..2 + usize::from(has_nodes)]);
    for view in volumes {
        table.row(
            [driver(view).to_owned(), view.volume.spec.name.0.clone()]
                .into_iter()
                .chain(has_nodes.then(|| homes(view, resources))),
        );
    }
    format.listing(
        &volumes
            .iter()
            .map(|view| row(view, resources, data_dir))
            .collect::<Vec<_>>(),
        &table,
        output,
    )
}

/// Returns a volume with the fields of `docker volume ls`.
fn row(view: &VolumeView, resources: &Resources, data_dir: &Path) -> Value {
    let volume = &view.volume;
    let labels = labels(view);
    json!({
        "Availability": "N/A", "Driver": driver(view), "Group": "N/A", "Labels": docker::joined(&labels),
        "Links": "N/A", "Mountpoint": docker::mount_point(data_dir, &volume.spec.name), "Name": volume.spec.name.0, "Scope": "local",
        "Size": "N/A", "Status": "N/A", "Node": nodes(view, resources),
    })
}

/// Returns a volume with the fields of `docker volume inspect`.
pub(super) fn details(view: &VolumeView, resources: &Resources, data_dir: &Path) -> Value {
    let volume = &view.volume;
    json!({
        "CreatedAt": docker::rfc3339(volume.created_at), "Driver": driver(view),
        "Labels": labels(view),
        "Mountpoint": docker::mount_point(data_dir, &volume.spec.name), "Name": volume.spec.name.0,
        "Options": volume.spec.compose.driver_opts, "Scope": "local", "Node": nodes(view, resources),
    })
}

/// Returns the labels of a volume as Docker shows them.
pub(super) fn labels(VolumeView { volume, .. }: &VolumeView) -> BTreeMap<String, String> {
    let mut labels = docker::labels(&volume.spec.compose.labels, &volume.stack);
    labels.extend(
        volume
            .tracking
            .owner
            .as_ref()
            .map(|_| (super::ANONYMOUS.to_owned(), String::new())),
    );
    labels
}

/// Returns the names of the nodes with a copy, the one in use first.
fn nodes(view: &VolumeView, resources: &Resources) -> String {
    let nodes = view
        .volume
        .nodes()
        .filter(|_| !view.volume.spec.is_remote());
    nodes
        .filter_map(|node| resources.node_names.get(&node).cloned())
        .collect::<Vec<_>>()
        .join(",")
}

/// Does the same for people: `n2 (further copy on n4)`.
fn homes(view: &VolumeView, resources: &Resources) -> String {
    let nodes = nodes(view, resources);
    let has_home = view.volume.spec.has_one_home()
        && view.volume.node.is_some()
        && view.volume.tracking.moving.is_none();
    match nodes.split_once(',').filter(|_| has_home) {
        Some((home, others)) => format!("{home} (further copy on {others})"),
        None => nodes,
    }
}

/// Returns the mounts of some stacks that hold data outside of ordinary volumes.
pub(crate) fn paths(
    resources: &Resources,
    data_dir: &Path,
    is_shown: impl Fn(&StackName) -> bool,
) -> (Table, Vec<Value>) {
    let mut objects = Vec::new();
    let has_nodes = !resources.node_names.is_empty();
    let mut table = Table::new(&["SERVICE", "MOUNT", "DATA", "NODE"][..3 + usize::from(has_nodes)]);
    for (stack, homes) in resources.homes.iter().filter(|(stack, _)| is_shown(stack)) {
        for home in homes.iter().filter(|home| home.is_written) {
            let inside = |name: &str| data_dir.join("volumes").join(name).join("_data");
            let path = match &home.place {
                Place::Host(path) => path.into(),
                Place::Checkout(volume, path) => inside(&volume.0).join(Bundle::ROOT).join(path),
                Place::Volume(volume) => inside(&volume.0),
                Place::Copy(_) => inside(&format!("{stack}.{}.*", home.service)).join(Bundle::ROOT),
            };
            let each = (has_nodes && home.node == NodeId::EACH).then(|| "each".to_owned());
            let (path, node) = (
                path.display().to_string(),
                resources
                    .node_names
                    .get(&home.node)
                    .cloned()
                    .or(each)
                    .unwrap_or_default(),
            );
            objects.push(json!({"Stack": stack, "Service": home.service, "Mount": home.target, "Place": home.place.to_string(), "Path": path, "Node": node}));
            table.row(
                [
                    format!("{stack}/{}", home.service),
                    home.target.clone(),
                    path,
                ]
                .into_iter()
                .chain(has_nodes.then_some(node)),
            );
        }
    }
    (table, objects)
}
