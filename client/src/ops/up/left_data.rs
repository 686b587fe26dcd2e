//! Finds the services that a request moves from their data to an empty place, or to one that they have left. A commit
//! is held back, and a user is warned.
//!
//! Nodes compare a mount with its own past, so they cannot notice that it names another volume or path now.

use api::node::{HostFileRequest, VolumePath};
use cluster::view::Resources;
use cluster::{
    ApplyStack, DataDirectory, DataMove, History, LeftPlace, NodeId, Place, RevisionOrigin,
    ServiceKey, Volume,
};

use crate::Client;
use crate::failure::{Failure, Outcome};
use crate::report::Report;

/// A move that parts a service from its data.
struct Risk {
    moved: DataMove,
    /// The record of the new place, if that has files from an earlier time. Otherwise it is empty.
    left: Option<LeftPlace>,
    /// Whether both places are whole volumes that orc stores.
    can_export: bool,
}

impl super::Up {
    /// Refuses a commit that parts a service from its data.
    #[doc(hidden)] // Only for GitOps.
    pub async fn check_left_data(&mut self, put: &ApplyStack) -> Outcome {
        let Some(risk) = self.find_risks(put).await?.into_iter().next() else {
            return Ok(());
        };
        Err(Failure::new(risk.describe("would start")).hint(format!(
            "undo that change, or {}; to start without that data, run `{}`",
            risk.copy_advice(put),
            risk.moved.from.mount.forget_command()
        )))
    }

    /// Only warns, because people and scripts switch volumes on purpose. A node that does not answer is no evidence.
    pub(super) async fn warn_of_left_data(&mut self, put: &ApplyStack, output: &dyn Report) {
        for risk in self.find_risks(put).await.unwrap_or_default() {
            let (service, from) = (&risk.moved.service, &risk.moved.from.place);
            output.warning(&match &risk.left {
                // This undoes a start without the data, so a copy would overwrite the only good one.
                Some(left) if !left.is_outdated => format!(
                    "`{service}` returns to `{}`, without what it has written to `{from}` since r{}",
                    left.place, left.revision
                ),
                _ => format!(
                    "{}; if that is a mistake, undo the change, or {}",
                    risk.describe("starts"),
                    risk.copy_advice(put)
                ),
            });
        }
    }

    /// Also notes the places whose data the user has copied, so that no rollback returns to them.
    async fn find_risks(&mut self, put: &ApplyStack) -> Outcome<Vec<Risk>> {
        let is_unchanged = put.spec.services.iter().all(|(name, spec)| {
            let old = self
                .before
                .as_ref()
                .and_then(|view| view.services.get(name));
            !put.selects(name) || old.is_some_and(|old| old.spec.has_same_storage(spec))
        });
        if is_unchanged {
            return Ok(Vec::new());
        }
        let Some(history) = self.client.history(&put.spec.name.0).await? else {
            return Ok(Vec::new());
        };
        let resources = self.client.resources().await?;
        let anonymous = |key: &ServiceKey| {
            let volumes = resources.volumes.iter().map(|view| &view.volume);
            Vec::from_iter(volumes.filter(|volume| {
                (volume.tracking.owner.as_ref()).is_some_and(|owner| owner.service == *key)
            }))
        };
        let nodes = Nodes {
            client: &self.client,
            resources: &resources,
            put,
        };
        let mut risks: Vec<Risk> = Vec::new();
        for moved in history.data_moves(put, &anonymous) {
            // A place has no node once a user has given it up.
            let node = nodes.node_of(&moved.from.mount);
            let filled = match &moved.to {
                Some(to) => match nodes.is_filled(to, node).await {
                    Err(_) if node.is_none() => None,
                    is_filled => is_filled?.then_some(to),
                },
                None => None,
            };
            let left = filled.and_then(|to| history.left_place(&to.place)).cloned();
            if let Some(to) = filled.filter(|_| left.is_none()) {
                // The files in a parent directory may be just the old ones, and nobody has seen a device's files.
                if !to.place.contains(&moved.from.place) && !nodes.has_device(&to.mount) {
                    self.copied_places.push(moved.from.place);
                }
            } else if node.is_some()
                && risks
                    .iter()
                    .all(|risk| risk.moved.from.place != moved.from.place)
                && nodes.has_files(node, &moved.from.place).await?
            {
                let can_export = nodes.is_plain_volume(&moved.from.place)
                    && (moved.to.as_ref()).is_some_and(|to| nodes.is_plain_volume(&to.place));
                risks.push(Risk {
                    moved,
                    left,
                    can_export,
                });
            }
        }
        Ok(risks)
    }
}

impl Risk {
    fn describe(&self, starts: &str) -> String {
        let DataMove {
            service, from, to, ..
        } = &self.moved;
        let new = match (to, &self.left) {
            (None, _) => "empty storage".to_owned(),
            (Some(to), None) => format!("`{}`, which is empty", to.place),
            (Some(to), Some(left)) => {
                format!("`{}`, which it left in r{}", to.place, left.revision)
            }
        };
        let old = &from.place;
        format!("service `{service}` has its data in `{old}`, but {starts} on {new}")
    }

    /// Says how the data gets to the new place. A copy of a running service would miss its last writes.
    fn copy_advice(&self, put: &ApplyStack) -> String {
        let (stack, from) = (&put.spec.name, &self.moved.from);
        let Some(to) = &self.moved.to else {
            return "mount that data at the path that the service uses".to_owned();
        };
        let (stop, start) = match &put.note.origin {
            RevisionOrigin::Source { source, .. } => {
                let selection = match *source == stack.0 {
                    true => source.clone(),
                    false => format!("{source}/{stack}"),
                };
                ("stop --override", format!("orc git resume {selection}"))
            }
            _ => ("stop", format!("orc -p {stack} start")),
        };
        let (old, new) = (&from.place, &to.place);
        let copy = match (self.can_export, &self.left) {
            (true, _) => format!("`orc volume export {old} | orc volume import {new} --replace`"),
            (false, None) => "a copy of the files".to_owned(),
            // orc cannot see that the files in the new place were replaced.
            (false, Some(_)) => format!("a copy of the files, `{}`", from.mount.forget_command()),
        };
        format!("move the data with `orc -p {stack} {stop}`, {copy} and `{start}`")
    }
}

/// Asks the nodes which places have files.
struct Nodes<'a> {
    client: &'a Client,
    resources: &'a Resources,
    put: &'a ApplyStack,
}

impl Nodes<'_> {
    fn volume(&self, place: &Place) -> Option<&Volume> {
        let (Place::Volume(name) | Place::Checkout(name, _)) = place else {
            return None;
        };
        let mut volumes = self.resources.volumes.iter().map(|view| &view.volume);
        volumes.find(|volume| volume.spec.name == *name && !volume.removing)
    }

    fn has_device(&self, place: &Place) -> bool {
        let known = self.volume(place).map(|volume| &volume.spec);
        self.put.spec.volumes.values().chain(known).any(|spec| {
            Place::Volume(spec.name.clone()).contains(place) && !spec.compose.driver_opts.is_empty()
        })
    }

    fn is_plain_volume(&self, place: &Place) -> bool {
        matches!(place, Place::Volume(_)) && !self.has_device(place)
    }

    fn node_of(&self, mount: &Place) -> Option<NodeId> {
        if let Place::Volume(_) = mount {
            return self.volume(mount)?.node;
        }
        let mut homes = self.resources.homes.get(&self.put.spec.name)?.iter();
        homes
            .find(|home| home.place == *mount && home.node != NodeId::EACH)
            .map(|home| home.node)
    }

    /// `old_node` has the data now, and the service stays there unless it gets a volume of another node.
    async fn is_filled(&self, new: &DataDirectory, old_node: Option<NodeId>) -> Outcome<bool> {
        // Its files appear only when it is mounted.
        if self.has_device(&new.mount) {
            return Ok(true);
        }
        let node = match &new.mount {
            Place::Volume(_) => match self
                .volume(&new.mount)
                .and_then(|volume| volume.nodes().next())
            {
                None => return Ok(false),
                node => node,
            },
            mount => self.node_of(mount).or(old_node),
        };
        self.has_files(node, &new.place).await
    }

    /// Without a node, this asks the engine that the client is connected to.
    async fn has_files(&self, node: Option<NodeId>, place: &Place) -> Outcome<bool> {
        let client = node.map_or_else(|| self.client.clone(), |node| self.client.on(node));
        let is_checkout =
            (self.volume(place)).is_some_and(|volume| volume.spec.is_working_directory());
        let ask = ask_for_files(client, place, is_checkout);
        let answer = tokio::time::timeout(crate::limits::FILES_QUERY, ask).await;
        answer.ok().flatten().ok_or_else(|| {
            Failure::new(format!(
                "cannot check `{place}` for data: its node does not respond"
            ))
            .hint("run `orc git sync` when it is back, or see `orc why`")
        })
    }
}

async fn ask_for_files(mut client: Client, place: &Place, is_checkout: bool) -> Option<bool> {
    let (name, path) = match place {
        Place::Host(path) => {
            // The slash follows a link.
            let path = format!("{path}/");
            let request = client.request(HostFileRequest { path });
            return match client.node.list_host_files(request).await {
                // It is a file, or has too many to list.
                Err(status) if status.code() == tonic::Code::FailedPrecondition => Some(true),
                reply => {
                    Some((reply.ok()?.get_ref().entries.iter()).any(|entry| !entry.is_directory))
                }
            };
        }
        Place::Checkout(name, path) if is_checkout => (name.0.clone(), path.clone()),
        Place::Checkout(name, path) => (name.0.clone(), format!("/{path}")),
        Place::Volume(_) | Place::Copy(_) => (place.to_string(), "/".to_owned()),
    };
    let request = client.request(VolumePath { name, path });
    let reply = client.node.volume_written(request).await;
    Some(reply.ok()?.get_ref().is_written)
}

impl Client {
    /// Reports what the engine has added to the message of a rollback: the services whose data has moved since the
    /// restored revision. `before` is the history before that request.
    #[doc(hidden)] // Only for the CLI.
    pub async fn warn_of_moved_data(
        &mut self,
        before: &History,
        put: &ApplyStack,
        output: &dyn Report,
    ) -> Outcome {
        let history = self.history(&put.spec.name.0).await?.unwrap_or_default();
        let next = before.newest().map_or(1, |newest| newest.number + 1);
        let message = history.revision(next).map_or("", |new| &new.note.message);
        let added = message.strip_prefix(&put.note.message).unwrap_or_default();
        for note in added.split("; ").filter(|note| !note.is_empty()) {
            output.warning(note);
        }
        Ok(())
    }
}
