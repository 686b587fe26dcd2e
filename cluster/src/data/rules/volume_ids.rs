//! Keeps the ids that nodes have reported for their volumes. `cluster/src/data/identity.rs` explains them.

use crate::apply::Step;
use crate::data::identity::{ANY_ID, ID_BYTES};
use crate::{DesiredState, NodeId, Place, VolumeName};

impl Step<'_> {
    /// Records a reported id, unless the state already expects a particular one.
    pub(crate) fn record_volume_id(&mut self, name: &VolumeName, node: NodeId, id: &str) {
        let is_valid = (1..=ID_BYTES).contains(&id.len()) && id != ANY_ID;
        if is_valid && self.state.volume_id(name, node).is_none() {
            self.set_volume_id(name, node, Some(id));
        }
    }

    /// Makes a node report the id of a volume again, because a command has put other data into it.
    pub(crate) fn expect_new_data(&mut self, name: &VolumeName, node: NodeId) {
        self.state
            .mark_volume(name, |marks| marks.is_unused = false);
        self.set_volume_id(name, node, Some(ANY_ID));
    }

    /// With `None`, the node may create the volume again.
    pub(crate) fn set_volume_id(&mut self, name: &VolumeName, node: NodeId, id: Option<&str>) {
        let volume = self.state.volumes.get(name);
        if !volume.is_some_and(|volume| self.state.tracks_id(volume, node)) {
            return;
        }
        let ids = self.state.volume_ids.entry(name.clone()).or_default();
        match id {
            Some(id) => ids.insert(node, id.to_owned()),
            None => ids.remove(&node),
        };
        self.touch_volume(name);
    }

    /// Drops the ids of copies that no longer exist.
    pub(crate) fn prune_volume_ids(&mut self, name: &VolumeName) {
        let state = &mut *self.state;
        let Some(ids) = state.volume_ids.get(name) else {
            return;
        };
        let volume = state.volumes.get(name);
        let exists = |node: &NodeId| volume.is_some_and(|volume| state.tracks_id(volume, *node));
        if !ids.is_empty() && ids.keys().all(exists) {
            return;
        }
        let mut remaining = ids.clone();
        remaining.retain(|node, _| exists(node));
        match remaining.is_empty() {
            true => state.volume_ids.remove(name),
            false => state.volume_ids.insert(name.clone(), remaining),
        };
    }

    /// Lets the nodes that have lost a volume create it again. Returns whether there are any.
    pub(crate) fn give_up_missing_volume(&mut self, name: &VolumeName) -> bool {
        let ids = self.state.volume_ids.get(name).into_iter().flatten();
        let has_lost_it = |node: &NodeId| {
            let mut tasks = self.state.tasks_on(*node);
            self.state.is_up(*node) && tasks.any(|task| task.lacks_volume(name))
        };
        let nodes = Vec::from_iter(ids.map(|(node, _)| *node).filter(has_lost_it));
        for node in &nodes {
            self.set_volume_id(name, *node, None);
            self.change_volume(name, |volume| volume.tracking.is_restored = false);
            let waiting = self
                .state
                .tasks_on(*node)
                .filter(|task| task.lacks_volume(name) && task.desired == DesiredState::Run);
            // They need not wait for their next attempt.
            for key in Vec::from_iter(waiting.map(|task| task.service.clone())) {
                self.start_without(&key, &Place::Volume(name.clone()));
            }
        }
        !nodes.is_empty()
    }
}
