//! Removes nodes, and lets a backup take the place of the data on a lost one.

use std::collections::BTreeSet;

use crate::apply::{Step, conflict_with_hint};
use crate::{FoundVolume, Node, NodeId, NodeState, Place, Presence, Refusal, Role, VolumeName};

impl Step<'_> {
    /// Records that a node has got the data of a volume. It takes over from a node that is down or has left, in the same
    /// change, so that no service starts on empty storage in between.
    pub(crate) fn add_imported(&mut self, name: &VolumeName, node: NodeId) {
        let state = &*self.state;
        let known = state.volumes.get(name);
        let lost = known.and_then(|volume| match volume.spec.is_working_directory() {
            false => volume.node.filter(|home| {
                *home != node && state.waits_for(volume, *home) && !state.is_up(*home)
            }),
            // Each node has its own working directory, so an archive for one of them replaces no other.
            true if volume.is_on(node) => None,
            true => {
                let whole = Place::Volume(name.clone());
                let homes = state
                    .homes
                    .values()
                    .flatten()
                    .filter(|home| whole.contains(&home.place));
                homes.map(|home| home.node).find(|home| !state.is_up(*home))
            }
        });
        let found = FoundVolume {
            name: name.clone(),
            last_move: 0,
        };
        self.add_found(node, &found);
        self.change_volume(name, |volume| volume.add_node(node));
        self.record_filled(&Place::Volume(name.clone()));
        self.keep_for_next_container(name);
        if let Some(lost) = lost {
            self.switch_node(name, lost, node);
            // A node that has left reports its copy if it joins again.
            let is_member = self.state.nodes.contains_key(&lost);
            self.change_volume(name, |volume| {
                volume.further_nodes.extend(is_member.then_some(lost));
                volume.tracking.is_restored = false;
            });
        }
        // The node gives an imported volume a new id. A test of backups adds its volume before that exists.
        if self.state.volume_id(name, node).is_some() {
            self.expect_new_data(name, node);
        }
    }

    /// Returns the volumes that have their data on a node, with their services, or `None` if there are none.
    pub(crate) fn volumes_on(&self, node: NodeId) -> Option<String> {
        let users = |name: &VolumeName| {
            let services = self.state.services();
            let users = services.filter(|(_, s)| s.spec.volumes.values().any(|used| used == name));
            let users: Vec<_> = users.map(|(key, _)| format!("`{key}`")).collect();
            match users.is_empty() {
                true => String::new(),
                false => format!(" of service {}", users.join(", ")),
            }
        };
        let volumes = self.state.volumes.iter();
        let here = volumes.filter(|(_, volume)| volume.holds_up(node));
        let list: Vec<_> = here
            .map(|(name, _)| format!("volume `{name}`{}", users(name)))
            .collect();
        (!list.is_empty()).then(|| list.join(", "))
    }

    pub(crate) fn remove_node(
        &mut self,
        id: NodeId,
        lose_volumes: bool,
        force: bool,
        leaving: bool,
    ) -> Result<(), Refusal> {
        let node = self.node(id)?;
        let name = node.name().to_owned();
        if node.state == NodeState::Ready && !leaving {
            return Err(conflict_with_hint(
                format!("node {name} is connected"),
                &format!(
                    "run `orc leave` on {name}, or empty it first with `orc node drain --with-volumes {name}`"
                ),
            ));
        }
        if !leaving && !force {
            self.check_lease_ended(id)?;
        }
        // Tasks keep waiting for their data: the node may join again, or a backup may take its place.
        let waits = leaving || !lose_volumes;
        let volumes = self.state.volumes.iter().filter(|_| !waits);
        let volumes: Vec<_> = volumes
            .filter(|(_, volume)| volume.holds_up(id) || volume.node == Some(id))
            .map(|(name, _)| name.clone())
            .collect();
        for name in volumes {
            if let Some(volume) = self.state.volumes.get_mut(&name) {
                volume.node.take_if(|node| *node == id);
                volume
                    .further_nodes
                    .retain(|node| *node != id || !volume.spec.is_working_directory());
                volume.tracking.is_restored = false;
                volume.version = self.version;
            }
            self.touch_volume(&name);
        }
        self.forget_homes(|_, home| lose_volumes && home.node == id);
        self.forget_node(id);
        Ok(())
    }

    /// Removes a node and its part in networks. Its tasks count as lost.
    pub(crate) fn forget_node(&mut self, id: NodeId) {
        self.touch_tasks_on(id);
        if self
            .state
            .nodes
            .get(&id)
            .is_some_and(|node| node.member.role == Role::Manager)
        {
            self.remember_voters();
        }
        if let Some(node) = self.state.nodes.remove(&id) {
            self.remember_name(&node);
        }
        self.state.detection.outages.remove(&id);
        self.shrink_former_stores();
        let networks: Vec<_> = self
            .state
            .networks
            .select_mut(|network| network.nodes.contains(&id))
            .filter_map(|(name, network)| network.nodes.remove(&id).then(|| name.clone()))
            .collect();
        networks.iter().for_each(|name| self.touch_network(name));
        self.touch_member(id);
    }

    /// Keeps only the digests that former nodes have reported for the images of revisions. A registry can replace such an image.
    fn shrink_former_stores(&mut self) {
        let state = &mut *self.state;
        let is_former = |node: &&NodeId| !state.nodes.contains_key(node);
        let former = Vec::from_iter(state.stores.keys().filter(is_former).copied());
        let revisions = state
            .histories
            .values()
            .flat_map(|history| &history.revisions);
        let services = revisions.flat_map(|revision| revision.services.values());
        let mut named = BTreeSet::from_iter(services.filter_map(|service| service.image.clone()));
        // A revision learns of an image that the engine has pulled only when its rollout ends.
        named.extend(
            state
                .services()
                .filter_map(|(_, service)| service.spec.image_id.clone()),
        );
        let histories = state.histories.values();
        for spec in histories.flat_map(|history| history.specs.values()) {
            named.extend(spec.other_images.values().cloned());
        }
        for node in former {
            let mut store = state.stores.remove(&node).unwrap_or_default();
            store.is_full = false;
            store.images.retain(|image, presence| {
                named.contains(&image.as_str().into())
                    && matches!(
                        presence,
                        Presence::Present {
                            digest: Some(_),
                            ..
                        }
                    )
            });
            if !store.images.is_empty() {
                state.stores.insert(node, store);
            }
        }
    }

    /// Remembers the name of a former node while volumes have their data there. Tasks that wait for the data show it.
    fn remember_name(&mut self, node: &Node) {
        let (volumes, homes) = (&self.state.volumes, &self.state.homes);
        if let Some(cluster) = &mut self.state.cluster {
            let names = &mut cluster.former_nodes;
            names.insert(node.id, node.name().to_owned());
            names.retain(|id, _| {
                volumes.values().any(|volume| volume.node == Some(*id))
                    || homes.values().flatten().any(|home| home.node == *id)
            });
        }
    }
}
