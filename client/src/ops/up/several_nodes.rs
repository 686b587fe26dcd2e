//! Checks and messages of `orc up` that only matter on a cluster.

use std::pin::pin;
use std::time::Duration;

use cluster::view::{PublishedPort, StackView};
use cluster::{ApplyStack, RevisionOrigin, ServiceKey};
use tokio::time::timeout;

use crate::Client;
use crate::failure::{Failure, Outcome};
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

/// Refuses to start a stack on data that a machine had before it joined, unless the file asks for an existing volume, or a
/// user of that machine starts the stack again.
pub(super) async fn refuse_foreign_volumes(
    client: &mut Client,
    before: Option<&StackView>,
    put: &ApplyStack,
) -> Outcome {
    let own = put
        .spec
        .volumes
        .values()
        .filter(|spec| !spec.compose.external);
    let mut new = Vec::from_iter(own.map(|spec| &spec.name));
    let services = before.iter().flat_map(|view| view.services.values());
    for used in services.flat_map(|service| service.spec.volumes.values()) {
        new.retain(|name| *name != used);
    }
    if new.is_empty() {
        return Ok(());
    }
    let resources = client.resources().await?;
    for volume in resources.volumes.iter().map(|view| &view.volume) {
        let (name, tracking) = (&volume.spec.name, &volume.tracking);
        let Some(node) = volume.node.and_then(|node| resources.node_names.get(&node)) else {
            continue;
        };
        if !(tracking.is_foreign && tracking.is_undeclared && new.contains(&name)) {
            continue;
        }
        if put.note.origin == RevisionOrigin::Up && volume.node == Some(client.node_id().await?) {
            continue;
        }
        let message = format!(
            "the stack would start on volume `{name}`, which {node} had before it joined the cluster"
        );
        let hint = format!(
            "to start empty, run `orc volume rm {name}`; to use that data, declare the volume with `external: true` and `name: {name}`"
        );
        return Err(Failure::new(message).hint(hint));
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
