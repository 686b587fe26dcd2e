//! `down --dry-run`: reports what would be removed.

use cluster::VolumeName;
use cluster::view::StackView;

use super::volumes::Selection;
use super::{Options, part};
use crate::failure::Outcome;
use crate::report::Report;
use crate::report::event::{Action, Object};
use crate::report::progress::Status;
use crate::{Client, pick};

pub(super) async fn report(
    options: &Options,
    selection: &Selection<'_>,
    view: Option<&StackView>,
    client: &mut Client,
    output: &dyn Report,
) -> Outcome {
    let view = view.map(|view| part::without(view, &selection.kept));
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
    let volumes = selection.volumes(options, client, output).await?;
    to_remove.extend(volumes.iter().map(volume));
    if to_remove.is_empty() && options.images.is_none() {
        output.planned(&[], "nothing to do");
    }
    print(to_remove, output);
    Ok(())
}

/// Reports only the volumes that would be removed.
pub(super) async fn report_volumes(
    options: &Options,
    selection: &Selection<'_>,
    client: &mut Client,
    output: &dyn Report,
) -> Outcome {
    let volumes = selection.volumes(options, client, output).await?;
    print(volumes.iter().map(volume).collect(), output);
    Ok(())
}

fn volume(name: &VolumeName) -> (Object, &String, String) {
    (Object::Volume, &name.0, format!("volume {name}"))
}

fn print(to_remove: Vec<(Object, &String, String)>, output: &dyn Report) {
    for (object, name, text) in to_remove {
        let event = object.event(name, Action::Remove, Status::Done);
        output.planned(&[event], &format!("remove  {text}"));
    }
}
