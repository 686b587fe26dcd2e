//! Any one machine may fail, the status says what is wrong, and data stays with its service.

mod images;
mod networks;
mod one_machine;
mod random;
mod releases;
mod status;
mod writer;

use crate::support::{Cluster, eventually, mountable_program};

/// Returns the attributes of a service that brings the program `demo`, so that its image can be tiny.
pub(crate) fn with_demo(tool: &str) -> String {
    format!(
        "entrypoint: [/bin/demo], command: {tool}, volumes: ['{}:/bin/demo:ro']",
        mountable_program()
    )
}

/// Returns the problems in the status that a manager shows.
fn problems(cluster: &Cluster, on: usize) -> Vec<String> {
    let status = cluster.status(on)["Problems"].take();
    serde_json::from_value(status).unwrap_or_else(|_| vec!["no status".to_owned()])
}

/// Waits until the status has one problem, which contains the text.
fn has_problem(cluster: &Cluster, text: &str) {
    eventually(
        text,
        || matches!(&problems(cluster, 1)[..], [one] if one.contains(text)),
    );
}

fn has_no_problem(cluster: &Cluster) {
    eventually("the status is clean", || problems(cluster, 1).is_empty());
}

/// Returns the nodes of the running containers of a service of `shop`, in the order of their names.
fn nodes_of(cluster: &Cluster, on: usize, service: &str) -> Vec<String> {
    let listed = cluster
        .on(on)
        .run(&format!("-p shop ps {service} --format json"))
        .json();
    let running = listed
        .iter()
        .filter(|container| container["State"] == "running");
    let mut nodes =
        Vec::from_iter(running.filter_map(|own| Some(own["Node"].as_str()?.to_owned())));
    nodes.sort();
    nodes
}
