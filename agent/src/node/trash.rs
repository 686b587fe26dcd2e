//! Lists, restores and purges the entries of the node's trash. Everything here blocks.

use api::node::{TrashEntry, TrashReply, TrashRequest, VolumePart};
use cluster::VolumeName;
use cluster::jobs::Location;
use images::volume::{Entry, Note, Owner, Volumes};
use tonic::{Code, Status};

use super::NodeService;
use super::volumes::{check_unused, failed};
use crate::execute::HostDisk;

pub(super) fn list(volumes: &Volumes, request: &TrashRequest) -> TrashReply {
    let now_ms = api::now_ms();
    let describe = |entry: Entry| {
        let age_ms = now_ms.saturating_sub(entry.deleted_at_ms);
        if request.max_age_ms.is_some_and(|max| age_ms > max) {
            return None;
        }
        let note = entry.note().filter(|note| may_see(request, note))?;
        Some(TrashEntry {
            // A command that has just deleted a large volume must not wait for its size.
            bytes: request.max_age_ms.is_none().then(|| entry.bytes()),
            destination: note.destination().to_owned(),
            labels: note.destination_labels().into_iter().collect(),
            volume: note.volume.name,
            stack: note.owner.stack,
            deleted_at_ms: entry.deleted_at_ms,
            age_ms,
            id: entry.id,
        })
    };
    TrashReply {
        entries: volumes.trash().into_iter().filter_map(describe).collect(),
        was_short_of_space: request
            .max_age_ms
            .is_some_and(crate::trash::was_short_of_space),
    }
}

pub(super) fn restore(node: &NodeService, request: &TrashRequest) -> Result<(), Status> {
    let [entry] = &find(&node.volumes, request)?[..] else {
        return Err(Status::invalid_argument("a volume can have only one entry"));
    };
    let target = VolumePart {
        name: request.volume.clone(),
        replace: true,
        ..VolumePart::default()
    };
    check_unused(node, &target)?;
    let owner = Owner {
        stack: request.stack.clone(),
        users: request.user.iter().cloned().collect(),
    };
    let restored = node.volumes.restore(entry, &target.name, owner);
    restored.map_err(failed)?;
    let location = Location::Volume(VolumeName(target.name), String::new());
    HostDisk(node.volumes.clone()).record_restored(&location);
    Ok(())
}

pub(super) fn purge(volumes: &Volumes, request: &TrashRequest) -> Result<(), Status> {
    let entries = find(volumes, request)?;
    let purged = entries.iter().try_for_each(|entry| volumes.purge(entry));
    purged.map_err(failed)
}

/// Returns the entries that a request names. Its caller has a role on its stack, so they must belong to that.
fn find(volumes: &Volumes, request: &TrashRequest) -> Result<Vec<Entry>, Status> {
    let entries = volumes.trash();
    let is_allowed = |note: Note| note.owner.stack == request.stack && may_see(request, &note);
    let find = |id: &String| {
        let found = entries.iter().find(|entry| entry.id == *id);
        let found = found.filter(|entry| entry.note().is_some_and(is_allowed));
        found.cloned().ok_or_else(|| {
            let message = format!("the trash has no entry `{}`", id.escape_debug());
            api::refusal::status(Code::NotFound, &message, Some("see `orc trash ls`"))
        })
    };
    request.ids.iter().map(find).collect()
}

fn may_see(request: &TrashRequest, note: &Note) -> bool {
    let user = request.user.as_ref();
    user.is_none_or(|user| note.owner.users.contains(user))
}
