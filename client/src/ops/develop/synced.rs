//! Marks the containers that a watch has written to. They no longer match their image, so a deployment that builds
//! replaces them even if the image is the same.
//!
//! The mark is a file in the container, so it lasts exactly as long as the files that it stands for.

use api::node::copy_part::Kind;
use api::node::{CopyPart, CopyRequest, CopyTarget};
use cluster::view::{StackView, TaskView};
use cluster::{ApplyStack, TaskId};
use compose_spec::{Project, Service};
use tar::{Builder, Header};

use crate::Client;
use crate::failure::{Context, Outcome};

/// The name of an empty file in the container's root directory.
const MARK: &str = ".orc-watch";

pub(super) async fn mark(client: &mut Client, task: TaskId) -> Outcome {
    let (mut archive, mut header) = (Builder::new(Vec::new()), Header::new_gnu());
    header.set_mode(0o444);
    header.set_size(0);
    let data = archive
        .append_data(&mut header, MARK, std::io::empty())
        .and_then(|()| archive.into_inner())
        .doing(|| "cannot mark the container".to_owned())?;
    let target = CopyTarget {
        task: task.to_string(),
        path: "/".to_owned(),
        content: true,
        ..CopyTarget::default()
    };
    let parts = [Kind::Target(target), Kind::Data(data)].map(|kind| CopyPart { kind: Some(kind) });
    client.copy_in(tokio_stream::iter(parts)).await
}

/// Makes a request replace the services that have a marked container.
pub(in crate::ops) async fn recreate_synced(
    client: &Client,
    project: &Project,
    before: Option<&StackView>,
    put: &mut ApplyStack,
) {
    let services = before.into_iter().flat_map(|view| &view.services);
    for (name, old) in services {
        let stays = put.selects(name) && !put.no_recreate && !put.force_recreate.contains(name);
        let new = put.spec.services.get(name).filter(|_| stays);
        // A request for a remote engine has no watch rules.
        let declared = project.services.get(name);
        let has_rules = declared.is_some_and(|service| syncs(service)) || syncs(&old.spec.compose);
        if !new.is_some_and(|new| new.hash == old.spec.hash && has_rules) {
            continue;
        }
        for view in old.tasks.values() {
            let exists = view.task.container().is_some() && !view.is_node_down;
            if exists && read_mark(client, view).await.is_some() {
                put.force_recreate.insert(name.clone());
                break;
            }
        }
    }
}

fn syncs(service: &Service) -> bool {
    let mut rules = service.develop.iter().flat_map(|develop| &develop.watch);
    rules.any(|rule| rule.target.is_some())
}

/// Returns `None` if a container has no mark, or its node cannot tell.
async fn read_mark(client: &Client, view: &TaskView) -> Option<()> {
    let request = CopyRequest {
        task: view.task.id.to_string(),
        path: format!("/{MARK}"),
        ..CopyRequest::default()
    };
    let mut node = client.at(view).await.ok()?;
    let mut archive = node.copy_out(request).await.ok()?;
    while archive.message().await.ok()?.is_some() {}
    Some(())
}
