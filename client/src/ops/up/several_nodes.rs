//! Messages of `orc up` that only matter on a cluster.

use std::pin::pin;
use std::time::Duration;

use cluster::view::{PublishedPort, StackView};
use cluster::{ApplyStack, ServiceKey};
use tokio::time::timeout;

use crate::Client;
use crate::failure::Outcome;
use crate::limits::COPIES_NOTICE;
use crate::report::Report;
use crate::requests::membership::port_problems;

/// Mentions services that stay on this node from now on, because it has the files that they mount. `before` is the stack
/// before this `orc up`.
pub(super) async fn mention_files(
    client: &mut Client,
    before: Option<&StackView>,
    put: &ApplyStack,
    output: &dyn Report,
) -> Outcome {
    let mut names = super::selected_services(put);
    names.retain(|name| {
        let spec = put.spec.services.get(name);
        spec.is_some_and(|spec| spec.needs_project_files())
    });
    if names.is_empty() {
        return Ok(());
    }
    let node = client.describe().await?.name;
    let resources = client.resources().await?;
    for home in resources.homes.get(&put.spec.name).into_iter().flatten() {
        let is_user = |key: &ServiceKey| key.stack == put.spec.name && key.service == home.service;
        let has_data = home.is_written
            || resources
                .volumes
                .iter()
                .any(|view| view.volume.spec.has_one_home() && view.users.iter().any(is_user));
        if let Some(other) = resources
            .node_names
            .get(&home.node)
            .filter(|other| has_data && **other != node)
            && names.remove(&home.service)
        {
            output.warning(&format!(
                "`{}` stays with its data on node {other}, and mounts the files of that node",
                home.service
            ));
        }
    }
    names.retain(|name| !is_known(before, name, &node));
    if let Some(text) = files_text(names.iter().map(String::as_str), &node) {
        output.note(&text);
    }
    Ok(())
}

/// Returns the volumes that a stack is about to use for the first time, and that have data, each with the name of its node.
async fn found_volumes(
    client: &mut Client,
    before: Option<&StackView>,
    put: &ApplyStack,
) -> Outcome<Vec<(cluster::Volume, String)>> {
    let mut new = Vec::from_iter(put.spec.volumes.values().map(|spec| &spec.name));
    let services = before.iter().flat_map(|view| view.services.values());
    for used in services.flat_map(|service| service.spec.volumes.values()) {
        new.retain(|name| *name != used);
    }
    if new.is_empty() {
        return Ok(Vec::new());
    }
    let resources = client.resources().await?;
    let volumes = resources.volumes.into_iter().map(|view| view.volume);
    let found =
        volumes.filter(|volume| volume.tracking.is_undeclared && new.contains(&&volume.spec.name));
    let named =
        found.filter_map(|volume| Some((resources.node_names.get(&volume.node?)?.clone(), volume)));
    Ok(named.map(|(node, volume)| (volume, node)).collect())
}

/// Warns about new volumes of a stack whose data is on another node, because their services will follow it.
pub(super) async fn warn_of_found_volumes(
    client: &mut Client,
    before: Option<&StackView>,
    put: &ApplyStack,
    output: &dyn Report,
) -> Outcome {
    for (volume, node) in found_volumes(client, before, put).await? {
        if node != client.describe().await?.name {
            output.warning(&format!(
                "node {node} already has data in volume `{}`, so its services will run there, with that data; to start without it, give the volume another `name:`",
                volume.spec.name
            ));
        }
    }
    Ok(())
}

/// Refuses to start a stack on data that a machine had before it joined, unless the file asks for an existing volume.
pub(super) async fn refuse_foreign_volumes(
    client: &mut Client,
    before: Option<&StackView>,
    put: &ApplyStack,
) -> Outcome {
    for (volume, node) in found_volumes(client, before, put).await? {
        let name = &volume.spec.name;
        let is_external = |spec: &cluster::VolumeSpec| spec.name == *name && spec.compose.external;
        if volume.tracking.is_foreign && !put.spec.volumes.values().any(is_external) {
            let message = format!(
                "the stack would start on volume `{name}`, which {node} had before it joined the cluster"
            );
            let hint = format!(
                "to start empty, run `orc volume rm {name}`; to use that data, declare the volume with `external: true` and `name: {name}`"
            );
            return Err(crate::failure::Failure::new(message).hint(hint));
        }
    }
    Ok(())
}

/// Returns whether a service stayed on the node before.
fn is_known(before: Option<&StackView>, name: &str, node: &str) -> bool {
    let service = before.and_then(|view| view.services.get(name));
    service.is_some_and(|service| {
        service.spec.relative_paths && service.tasks.values().any(|task| task.node == node)
    })
}

fn files_text<'a>(names: impl Iterator<Item = &'a str>, node: &str) -> Option<String> {
    let names: Vec<String> = names.map(|name| format!("`{name}`")).collect();
    let (last, others) = names.split_last()?;
    let subject = match others {
        [] => format!("{last} stays"),
        others => format!("{} and {last} stay", others.join(", ")),
    };
    Some(format!(
        "{subject} on node {node}, which has the mounted files; use `configs` to make files available on every node"
    ))
}

/// Warns about nodes that cannot publish a port of these stacks, because another program uses it.
pub async fn warn_of_ports<'a>(
    client: &mut Client,
    views: impl IntoIterator<Item = &'a StackView>,
    output: &dyn Report,
) -> Outcome {
    let services = views.into_iter().flat_map(|view| view.services.values());
    let ports: Vec<PublishedPort> = services.flat_map(|service| service.ports.clone()).collect();
    if !ports.is_empty() && client.site().is_node() {
        let problems = port_problems(&client.cluster().await?, &ports);
        problems.iter().for_each(|problem| output.warning(problem));
    }
    Ok(())
}

/// Waits until a second node has each image of a stack, so that any machine may fail when the command has ended.
pub(super) async fn await_copies(
    client: &mut Client,
    stack: &str,
    limit: Option<Duration>,
    output: &dyn Report,
) -> Outcome {
    if !client.site().is_node() {
        return Ok(());
    }
    let mut copies = pin!(client.await_copies(stack));
    let waiting = async {
        if let Ok(problems) = timeout(COPIES_NOTICE, &mut copies).await {
            return problems;
        }
        output.note("copying the images to a second node");
        copies.await
    };
    match timeout(limit.unwrap_or(Duration::MAX), waiting).await {
        Ok(problems) => problems?.iter().for_each(|text| output.warning(text)),
        Err(_) => output.warning(
            "the images are still being copied to a second node; see `orc cluster status`",
        ),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::files_text;

    #[test]
    fn services_that_stay_are_listed() {
        let check = |names: &[&str], expect: &str| {
            let text = files_text(names.iter().copied(), "n1").unwrap_or_default();
            assert_eq!(text.split(" on node n1").next(), Some(expect));
        };
        check(&[], "");
        check(&["web"], "`web` stays");
        check(&["api", "db", "web"], "`api`, `db` and `web` stay");
    }
}
