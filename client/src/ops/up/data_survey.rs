//! Asks the nodes what the places of a stack contain, and where its images keep their data.

use std::collections::BTreeMap;

use api::node::{HostFileRequest, VolumePath, VolumeWrittenReply};
use cluster::compose_spec::PullPolicy;
use cluster::view::Resources;
use cluster::{
    ApplyStack, DataDirectory, History, ImagePaths, NodeId, Place, ServiceKey, ServiceSpec, Volume,
    VolumeSpec,
};

use crate::Client;
use crate::failure::{Failure, Outcome};
use crate::report::Report;

pub(super) struct Nodes<'a> {
    pub(super) client: &'a Client,
    pub(super) resources: &'a Resources,
    pub(super) put: &'a ApplyStack,
}

/// The images that nodes have described, by [`reference`].
pub(super) struct Images(BTreeMap<String, ImagePaths>);

impl Images {
    /// An image that no node has counts as equal to the other one.
    pub(super) fn of(&self, old: &ServiceSpec, new: &ServiceSpec) -> [Option<ImagePaths>; 2] {
        let [old, new] = [old, new].map(|spec| self.0.get(reference(spec)));
        [old.or(new).cloned(), new.or(old).cloned()]
    }
}

fn reference(spec: &ServiceSpec) -> &str {
    spec.main_images().next().unwrap_or_default()
}

impl Nodes<'_> {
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

    /// Describes the old and new images of the services that a request changes. With `pulls`, it pulls the successor of an
    /// image that says where its data is.
    pub(super) async fn images(&self, history: &History, pulls: Option<&dyn Report>) -> Images {
        let mut found = BTreeMap::new();
        for (name, old, new) in history.last_specs(self.put) {
            let anonymous = self.anonymous_volumes(&ServiceKey::new(&self.put.spec.name, name));
            let named = old.volumes.values().map(|name| Place::Volume(name.clone()));
            let mut places = named.chain(old.places().map(|(_, place)| place));
            let node = places.find_map(|place| self.node_of(&place));
            let node = node.or_else(|| anonymous.iter().find_map(|volume| volume.node));
            let is_same = reference(old) == reference(new) && old.has_same_storage(new);
            if is_same
                && history
                    .newest()
                    .is_some_and(|newest| newest.services.contains_key(name))
            {
                continue;
            }
            for image in [old, new].map(|spec| reference(spec)) {
                if !found.contains_key(image)
                    && let Some(paths) = self.describe(node, image).await
                {
                    found.insert(image.to_owned(), paths);
                }
            }
            let may_pull = new.compose.build.is_none()
                && !matches!(new.compose.effective_pull_policy(), Ok(PullPolicy::Never));
            let has_paths = found.get(reference(old)).is_some_and(|paths| {
                !paths.volumes.is_empty() || !paths.database_directories(old).is_empty()
            });
            if let Some(output) = pulls.filter(|_| {
                node.is_some() && may_pull && has_paths && !found.contains_key(reference(new))
            }) {
                // The node reports a failure when it tries again.
                let _ = crate::ops::transfer::pull_on(self.on(node), reference(new), output).await;
                let paths = self.describe(node, reference(new)).await;
                found.extend(paths.map(|paths| (reference(new).to_owned(), paths)));
            }
        }
        Images(found)
    }

    /// A built image may still be only on the node that the client is connected to.
    async fn describe(&self, node: Option<NodeId>, reference: &str) -> Option<ImagePaths> {
        for mut client in [self.on(node), self.client.clone()] {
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
                return Some(ImagePaths {
                    volumes: volumes
                        .map(|(path, _)| format!("/{}", path.trim_matches('/')))
                        .collect(),
                    entrypoint: words("Entrypoint"),
                    command: words("Cmd"),
                    env: words("Env").iter().filter_map(pair).collect(),
                    working_dir: config["WorkingDir"].as_str().map(str::to_owned),
                });
            }
        }
        None
    }
}

async fn ask_for_files(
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
