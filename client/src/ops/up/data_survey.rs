//! Asks the nodes what the places of a stack contain, and where its images keep their data.

use api::node::{HostFileRequest, VolumePath, VolumeWrittenReply};
use cluster::compose_spec::PullPolicy;
use cluster::view::{Resources, StackView};
use cluster::{
    ApplyStack, DataDirectory, History, ImagePaths, KnownImages, NodeId, Place, Process,
    ServiceKey, ServiceVersion, Volume, VolumeSpec,
};

use crate::Client;
use crate::failure::{Failure, Outcome};
use crate::ops::transfer;
use crate::report::Report;

pub(super) struct Nodes<'a> {
    pub(super) client: &'a Client,
    pub(super) resources: &'a Resources,
    pub(super) put: &'a ApplyStack,
}

impl Nodes<'_> {
    pub(super) fn is_rollback(&self) -> bool {
        self.put.note.origin == cluster::RevisionOrigin::Rollback
    }

    pub(super) fn volume(&self, place: &Place) -> Option<&Volume> {
        let (Place::Volume(name) | Place::Checkout(name, _)) = place else {
            return None;
        };
        let mut volumes = self.resources.volumes.iter().map(|view| &view.volume);
        volumes.find(|volume| volume.spec.name == *name && !volume.removing)
    }

    pub(super) fn anonymous_volumes(&self, key: &ServiceKey) -> Vec<&Volume> {
        let volumes = self.resources.volumes.iter().map(|view| &view.volume);
        let is_own = |volume: &&Volume| {
            (volume.tracking.owner.as_ref())
                .is_some_and(|owner| owner.service == *key && owner.detached.is_none())
        };
        volumes.filter(is_own).collect()
    }

    /// Returns whether a place is the anonymous volume of a container that has been removed.
    pub(super) fn is_released(&self, place: &Place) -> bool {
        let owner = self.volume(place).and_then(|it| it.tracking.owner.as_ref());
        owner.is_some_and(|owner| owner.released > cluster::Version::default())
    }

    fn with_device(&self, place: &Place) -> Option<&VolumeSpec> {
        let known = self.volume(place).map(|volume| &volume.spec);
        let mut specs = known.into_iter().chain(self.put.spec.volumes.values());
        specs.find(|spec| {
            Place::Volume(spec.name.clone()).contains(place) && !spec.compose.driver_opts.is_empty()
        })
    }

    pub(super) fn is_plain_volume(&self, place: &Place) -> bool {
        matches!(place, Place::Volume(_)) && self.with_device(place).is_none()
    }

    /// Returns the node with the data of a mount. [`NodeId::EACH`] stands for any.
    pub(super) fn node_of(&self, mount: &Place) -> Option<NodeId> {
        if let Place::Volume(_) = mount {
            return self.volume(mount)?.node;
        }
        let homes = self.resources.homes.get(&self.put.spec.name)?;
        Some(homes.iter().find(|home| home.place == *mount)?.node)
    }

    fn on(&self, node: Option<NodeId>) -> Client {
        let node = node.filter(|node| *node != NodeId::EACH);
        node.map_or_else(|| self.client.clone(), |node| self.client.on(node))
    }

    /// `old_node` has the data now, and the service stays there unless it gets a volume of another node.
    pub(super) async fn survey_new(
        &self,
        new: &DataDirectory,
        old_node: Option<NodeId>,
    ) -> Outcome<VolumeWrittenReply> {
        let node = match (
            &new.mount,
            self.volume(&new.mount)
                .and_then(|volume| volume.nodes().next()),
        ) {
            (Place::Volume(_), None) if self.is_plain_volume(&new.mount) => {
                return Ok(VolumeWrittenReply::default());
            }
            (Place::Volume(_), Some(node)) => Some(node),
            (mount, _) => self.node_of(mount).or(old_node),
        };
        self.survey(node, &new.place).await
    }

    /// Without a node, this asks the engine that the client is connected to.
    pub(super) async fn survey(
        &self,
        node: Option<NodeId>,
        place: &Place,
    ) -> Outcome<VolumeWrittenReply> {
        let inner = match place {
            Place::Checkout(_, inner) => inner.as_str(),
            _ => "",
        };
        let device = self
            .with_device(place)
            .and_then(|spec| spec.device().ok().flatten());
        let asked = match device {
            Some(device)
                if device
                    .options
                    .split(',')
                    .any(|option| option.ends_with("bind")) =>
            {
                Place::Host(device.source).join(inner)
            }
            // Its files appear only while it is mounted, so nothing can prove a copy.
            Some(device) => {
                return Ok(VolumeWrittenReply {
                    is_written: true,
                    names: vec![cluster::stable_hash(device.source.bytes())],
                    identity: format!("{}/{inner}", device.source),
                    ..VolumeWrittenReply::default()
                });
            }
            None => place.clone(),
        };
        let is_checkout =
            (self.volume(place)).is_some_and(|volume| volume.spec.is_working_directory());
        let ask = ask_for_files(self.on(node), asked, is_checkout);
        let answer = tokio::time::timeout(crate::limits::FILES_QUERY, ask).await;
        // The files of a commit are no data, and neither is an empty directory for some.
        let without_tracked = |found: VolumeWrittenReply| VolumeWrittenReply {
            is_written: found.is_written && !(is_checkout && found.is_untouched),
            ..found
        };
        answer.ok().flatten().map(without_tracked).ok_or_else(|| {
            Failure::new(format!(
                "cannot check `{place}` for data: its node does not respond, or runs an earlier release"
            ))
            .hint("run `orc git sync` when it is back, or see `orc why`")
        })
    }

    /// Describes the old and new images of the services with data that a request changes. With `pulls`, it pulls the new
    /// image if the old one says where its data is. A rollback has pulled its images already.
    pub(super) async fn images(
        &self,
        history: &History,
        before: Option<&StackView>,
        pulls: Option<&dyn Report>,
    ) -> KnownImages {
        let mut found = KnownImages::new();
        for (old, new) in history.candidates(self.put) {
            let Some(node) = self.node_with_data(old) else {
                continue;
            };
            // Its tag may have moved since, and a revision learns the ID of a pulled image only when it is replaced.
            let running = before.and_then(|view| view.services.get(old.name));
            let running = running.and_then(|service| service.spec.image_id.as_ref()?.ids().next());
            let old_image = running.unwrap_or(old.image());
            let is_renamed = old.name != new.name;
            let keeps_image = old_image == new.image();
            if !is_renamed && keeps_image && old.spec.has_same_storage(new.spec) {
                continue;
            }
            for (key, reference) in [(old.image(), old_image), (new.image(), new.image())] {
                if !found.contains_key(key)
                    && let Some(paths) = self.describe(node, reference).await
                {
                    found.insert(key.to_owned(), paths);
                }
            }
            let compose = &new.spec.compose;
            let may_pull = !self.is_rollback()
                && compose.build.is_none()
                && !matches!(compose.effective_pull_policy(), Ok(PullPolicy::Never));
            let has_paths = found.get(old.image()).is_some_and(|paths| {
                let process = Process::of(&old.spec.compose, paths);
                !paths.volumes.is_empty() || !process.database_directories().is_empty()
            });
            if let Some(output) = pulls
                && may_pull
                && has_paths
                && !found.contains_key(new.image())
            {
                let holder = crate::status::nodes::Nodes::local(&self.on(Some(node)));
                // The node reports a failure when it tries again.
                let _ = transfer::pull(&holder, &[new.image().to_owned()], false, output).await;
                let paths = self.describe(node, new.image()).await;
                found.extend(paths.map(|paths| (new.image().to_owned(), paths)));
            }
        }
        found
    }

    fn node_with_data(&self, service: ServiceVersion<'_>) -> Option<NodeId> {
        let named = service.spec.volumes.values().cloned().map(Place::Volume);
        let mut places = named.chain(service.spec.places().map(|(_, place)| place));
        let key = ServiceKey::new(&self.put.spec.name, service.name);
        let of_anonymous = || {
            self.anonymous_volumes(&key)
                .iter()
                .find_map(|volume| volume.node)
        };
        let has_mounts = !service.spec.compose.volumes.is_empty();
        (places.find_map(|place| self.node_of(&place)))
            .or_else(of_anonymous)
            .or(has_mounts.then_some(NodeId::EACH))
    }

    /// A built image may still be only on the node that the client is connected to.
    async fn describe(&self, node: NodeId, reference: &str) -> Option<ImagePaths> {
        for mut client in [self.on(Some(node)), self.client.clone()] {
            let details =
                tokio::time::timeout(crate::limits::FILES_QUERY, client.image_details(reference));
            if let Ok(Ok(Some(image))) = details.await {
                let image: serde_json::Value = serde_json::from_slice(&image.config_json).ok()?;
                let config = &image["config"];
                let volumes = config["Volumes"].as_object().into_iter().flatten();
                let words = |name: &str| {
                    serde_json::from_value::<Vec<String>>(config[name].clone()).unwrap_or_default()
                };
                let pair = |entry: &String| {
                    entry
                        .split_once('=')
                        .map(|(name, value)| (name.to_owned(), value.to_owned()))
                };
                let mut paths = ImagePaths {
                    volumes: volumes
                        .map(|(path, _)| format!("/{}", path.trim_matches('/')))
                        .collect(),
                    entrypoint: words("Entrypoint"),
                    command: words("Cmd"),
                    env: words("Env").iter().filter_map(pair).collect(),
                    working_dir: config["WorkingDir"].as_str().map(str::to_owned),
                };
                paths.drop_other_variables();
                return Some(paths);
            }
        }
        None
    }
}

/// Returns what a node has in a place, or `None` if it cannot tell.
pub(crate) async fn ask_for_files(
    mut client: Client,
    place: Place,
    is_checkout: bool,
) -> Option<VolumeWrittenReply> {
    let (name, path) = match place {
        Place::Host(path) => {
            let request = client.request(HostFileRequest { path });
            return Some(
                client
                    .node
                    .host_path_written(request)
                    .await
                    .ok()?
                    .into_inner(),
            );
        }
        Place::Checkout(name, path) if is_checkout => (name.0, path),
        Place::Checkout(name, path) => (name.0, format!("/{path}")),
        Place::Volume(_) | Place::Copy(_) => (place.to_string(), "/".to_owned()),
    };
    let request = client.request(VolumePath { name, path });
    Some(client.node.volume_written(request).await.ok()?.into_inner())
}
