//! `down --dry-run`: reports what would be removed with the whole stack.

use cluster::view::StackView;

use super::{Options, part, volumes, volumes_to_remove};
use crate::failure::Outcome;
use crate::ops::scope::Scope;
use crate::report::Report;
use crate::report::event::{Action, Object};
use crate::report::progress::Status;
use crate::{Client, pick};

pub(super) async fn report(
    options: &Options,
    scope: &Scope,
    view: Option<&StackView>,
    client: &mut Client,
    output: &dyn Report,
) -> Outcome {
    let kept = part::kept(scope, view);
    let of_orphans = volumes::of_orphans(scope, view);
    let view = view.map(|view| part::without(view, &kept));
    let mut to_remove = Vec::new();
    for (name, service) in view.iter().flat_map(|view| &view.services) {
        for task in service.tasks.values() {
            let replica = pick::replica_name(name, task.task.slot);
            to_remove.push((Object::Container, &task.container_name, replica));
        }
    }
    for name in view.iter().flat_map(|view| view.networks.keys()) {
        to_remove.push((Object::Network, &name.0, format!("network {name}")));
    }
    let volumes = volumes_to_remove(options, scope, &kept, &of_orphans, client, output).await?;
    for name in &volumes {
        to_remove.push((Object::Volume, &name.0, format!("volume {name}")));
    }
    if to_remove.is_empty() && options.images.is_none() {
        output.planned(&[], "nothing to do");
    }
    for (object, name, text) in to_remove {
        let event = object.event(name, Action::Remove, Status::Done);
        output.planned(&[event], &format!("remove  {text}"));
    }
    Ok(())
}
