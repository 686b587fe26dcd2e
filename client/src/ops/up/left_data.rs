//! Finds the services that a request moves from their data to an empty place, or to an outdated copy. A commit is held
//! back, and a user is warned.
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

const UPGRADE_GUIDE: &str =
    "docs/guides/restoring-backups.md#upgrade-postgresql-to-a-new-major-version";

/// A move that parts a service from its data.
struct Risk {
    moved: DataMove,
    content: Content,
    /// Says how the service keeps its data.
    remedy: String,
}

/// What the new place of a service contains.
enum Content {
    Empty,
    /// The files from the time before the service left it.
    Earlier(LeftPlace),
    /// Files that cannot be a current copy, because the database still runs on the old place.
    Stale,
}

impl super::Up {
    /// Refuses a commit that parts a service from its data.
    pub async fn check_left_data(&mut self, put: &ApplyStack) -> Outcome {
        let Some(risk) = self.find_risks(put).await?.into_iter().next() else {
            return Ok(());
        };
        let (remedy, forget) = (&risk.remedy, risk.moved.from.mount.forget_command());
        let forget = format!("run `{forget}`, which deletes no files");
        let hint = match &risk.content {
            // Only the user knows which of the two places has the good data.
            Content::Earlier(left) => format!(
                "to return to the data in `{}`, {forget}; to keep the current data, {remedy}",
                left.place
            ),
            _ => format!("{remedy}; to start without that data, {forget}"),
        };
        Err(Failure::new(risk.describe("would start")).hint(hint))
    }

    /// Only warns, because people and scripts switch volumes on purpose. A node that does not answer is no evidence.
    pub(super) async fn warn_of_left_data(&mut self, put: &ApplyStack, output: &dyn Report) {
        for risk in self.find_risks(put).await.unwrap_or_default() {
            let (service, from) = (&risk.moved.new_service, &risk.moved.from.place);
            output.warning(&match &risk.content {
                // This undoes a start without the data, so it is probably no mistake.
                Content::Earlier(left) if !left.is_outdated => format!(
                    "`{service}` returns to `{}`, without what it has written to `{from}` since r{}",
                    left.place, left.revision
                ),
                _ => format!(
                    "{}; if that is a mistake, {}",
                    risk.describe("starts"),
                    risk.remedy
                ),
            });
        }
    }

    /// Returns whether a service has a container that may still write.
    fn is_running(&self, service: &str) -> bool {
        let view = (self.before.as_ref()).and_then(|view| view.services.get(service));
        let mut tasks = view.into_iter().flat_map(|view| view.tasks.values());
        tasks.any(|view| view.task.is_alive() && !view.is_node_down)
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
            let from = &moved.from.place;
            let content = match filled.map(|to| (to, history.left_place(&to.place))) {
                None => Content::Empty,
                Some((_, Some(left))) => Content::Earlier(left.clone()),
                // The files in a parent directory may be just the old ones, and nobody has seen a device's files.
                Some((to, None)) if to.place.contains(from) || nodes.has_device(&to.mount) => {
                    continue;
                }
                Some((to, None)) => {
                    self.copied_places.push(from.clone());
                    let is_live = moved.is_database && self.is_running(&moved.service);
                    if !is_live || nodes.may_share_files(from, &to.place) {
                        continue;
                    }
                    Content::Stale
                }
            };
            let is_new = risks.iter().all(|risk| risk.moved.from.place != *from);
            if node.is_some() && is_new && nodes.has_files(node, from).await? {
                risks.push(Risk {
                    remedy: nodes.remedy(&moved, &content),
                    moved,
                    content,
                });
            }
        }
        Ok(risks)
    }
}

impl Risk {
    fn describe(&self, starts: &str) -> String {
        let moved = &self.moved;
        let new = match (&moved.to, &self.content) {
            (None, _) => "empty storage".to_owned(),
            (Some(to), Content::Empty) => format!("`{}`, which is empty", to.place),
            (Some(to), Content::Earlier(left)) => {
                format!("`{}`, which it left in r{}", to.place, left.revision)
            }
            (Some(to), Content::Stale) => {
                format!("`{}`, which may lack its latest writes", to.place)
            }
        };
        let name = match moved.service == moved.new_service {
            true => String::new(),
            false => format!("`{}` ", moved.new_service),
        };
        let (service, old) = (&moved.service, &moved.from.place);
        format!("service `{service}` has its data in `{old}`, but {name}{starts} on {new}")
    }
}

impl Nodes<'_> {
    /// Says how a service keeps its data. It stops first, because a copy would otherwise miss its last writes.
    fn remedy(&self, moved: &DataMove, content: &Content) -> String {
        let Some(to) = &moved.to else {
            let volume = self.volume(&moved.from.mount);
            let is_anonymous = volume.is_some_and(|volume| volume.tracking.owner.is_some());
            let advice = match is_anonymous && moved.service != moved.new_service {
                true => "and give the service a named volume before you rename it",
                false => "or mount that data at the path that the service uses",
            };
            return format!("undo the change, {advice}");
        };
        let stack = &self.put.spec.name;
        let (stop, start) = match &self.put.note.origin {
            RevisionOrigin::Source { source, .. } => {
                let selection = match *source == stack.0 {
                    true => source.clone(),
                    false => format!("{source}/{stack}"),
                };
                ("stop --override", format!("orc git resume {selection}"))
            }
            _ => ("stop", format!("orc -p {stack} start")),
        };
        let dump = match moved.is_database && moved.changes_image {
            true => format!("load a dump if this is another major version (see {UPGRADE_GUIDE}), "),
            false => String::new(),
        };
        let copy = self.copy_steps(&moved.from, &to.place, content);
        format!(
            "undo the change, {dump}or move the data with `orc -p {stack} {stop}`, {copy} and `{start}`"
        )
    }

    /// Returns the steps that copy a directory. Users may take them much later, or twice, so none of them overwrites
    /// files that have not been saved.
    fn copy_steps(&self, from: &DataDirectory, new: &Place, content: &Content) -> String {
        let old = &from.place;
        // Only a commit is held back. After a warning, the service writes to the new place.
        let is_empty =
            matches!(content, Content::Empty) && self.put.note.origin != RevisionOrigin::Up;
        if self.is_plain_volume(old) && self.is_plain_volume(new) {
            let pipe = format!("orc volume export {old} | orc volume import {new}");
            if !is_empty {
                return format!("`orc volume export {new} -o {new}.tar`, `{pipe} --replace`");
            }
            // A new volume would be created on the connected manager, away from the service's other data.
            let exists = (self.volume(new)).is_some_and(|volume| volume.nodes().next().is_some());
            let node = self.node_of(old).filter(|_| !exists);
            return match node.and_then(|node| self.resources.node_names.get(&node)) {
                Some(node) => format!("`{pipe} --node {node}`"),
                None => format!("`{pipe}`"),
            };
        }
        let mut steps = Vec::new();
        steps.extend((!is_empty).then(|| format!("a backup of `{new}`")));
        steps.push(if self.is_plain_volume(old) {
            format!("the files from `orc volume export {old} -o {old}.tar`")
        } else if self.is_plain_volume(new) {
            let flag = if is_empty { "" } else { " --replace" };
            format!("`orc volume import {new} FILE{flag}` with a tar archive of the files")
        } else {
            "a copy of the files".to_owned()
        });
        // Only after an import does orc know that the earlier files were replaced.
        if matches!(content, Content::Earlier(_)) && !self.is_plain_volume(new) {
            steps.push(format!("`{}`", from.mount.forget_command()));
        }
        steps.join(", ")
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

    /// Returns whether two places can be the same directory, for example through a link.
    fn may_share_files(&self, old: &Place, new: &Place) -> bool {
        old.contains(new) || self.has_device(old) || old.is_on_host() && new.is_on_host()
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
    pub async fn warn_of_moved_data(
        &mut self,
        before: &History,
        put: &ApplyStack,
        output: &dyn Report,
    ) -> Outcome {
        let history = self.history(&put.spec.name.0).await?.unwrap_or_default();
        let next = before.newest().map_or(1, |newest| newest.number + 1);
        if let Some(new) = history.revision(next) {
            for note in new.note.added_to(&put.note) {
                output.warning(note);
            }
        }
        Ok(())
    }
}
