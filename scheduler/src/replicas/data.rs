//! Keeps tasks with their volumes: stops them while a volume moves, and removes those that it has left behind.

use cluster::{Availability, NodeId, NodeState, State, StopOptions, Task, Volume};

use super::ServicePass;
use crate::decide::Round;
use crate::place::slot_pin;
use crate::update::has_started;
use crate::wait::WaitReason;

impl ServicePass<'_> {
    /// Returns a moving volume that the task of a slot needs on this node.
    pub(super) fn moving_volume<'s>(
        &self,
        round: &Round<'s>,
        slot: u32,
        node: NodeId,
    ) -> Option<&'s Volume> {
        let own = slot_pin(round, self.key, self.service, slot);
        let pinned = self
            .pins
            .iter()
            .chain(&own)
            .filter_map(|pin| pin.cause.volume());
        let mounted = round
            .state
            .tasks_in_slot(self.key, slot)
            .flat_map(Task::volumes);
        let mut volumes = pinned
            .chain(mounted)
            .chain(self.service.spec.volumes.values())
            .filter_map(|name| round.state.volumes.get(name));
        volumes.find(|volume| {
            volume
                .tracking
                .moving
                .is_some_and(|moving| [moving.from, moving.to].contains(&node))
        })
    }

    /// Stops or removes a task because of its volumes. Returns whether nothing else may happen to it.
    pub(super) fn follow_volumes(&self, round: &mut Round<'_>, task: &Task) -> bool {
        let (state, moving) = (round.state, self.moving_volume(round, task.slot, task.node));
        // A restore takes the data to another node, and leaves the caches behind.
        let own = state.volumes_of(task);
        let mut volumes = own
            .filter(|volume| !volume.is_per_node(&task.spec))
            .chain(moving);
        if volumes.any(|volume| volume.is_away_from(task)) || is_away_from_inherited(state, task) {
            self.set_removed(round, task);
            return true;
        }
        let Some(volume) = moving.filter(|_| self.service.wants_slot(task.slot)) else {
            return false;
        };
        // A stop would make a finished job run again afterwards.
        if !task.has_finished() && task.desired == cluster::DesiredState::Run {
            super::set_desired(
                round,
                task,
                cluster::DesiredState::Stop(StopOptions::default()),
            );
        }
        self.add_task_wait(
            round,
            task,
            WaitReason::transient(format!("volume `{}` is moving", volume.spec.name)),
        );
        true
    }

    /// Returns the node that a cancelled move has brought the data of a slot back to. The slot has run there, so it may do
    /// so again although the node is cordoned or drained.
    pub(super) fn node_after_failed_move(&self, round: &Round<'_>, slot: u32) -> Option<NodeId> {
        let own = slot_pin(round, self.key, self.service, slot);
        let pin = self.pins.iter().chain(&own).find(|pin| {
            let volume = pin
                .cause
                .volume()
                .and_then(|name| round.state.volumes.get(name));
            volume
                .is_some_and(|volume| volume.tracking.returned_at >= Some(self.service.changed_at))
        })?;
        let node = round.state.nodes.get(&pin.node)?;
        (node.state == NodeState::Ready && node.member.availability != Availability::Active)
            .then_some(node.id)
    }

    /// Checks that a node is not deleting an earlier copy of one of the service's volumes.
    pub(super) fn check_discarded(
        &self,
        round: &Round<'_>,
        node: NodeId,
    ) -> Result<(), WaitReason> {
        let mut volumes = self
            .service
            .spec
            .volumes
            .values()
            .filter_map(|name| round.state.volumes.get(name));
        match volumes.find(|volume| volume.tracking.discarded.contains(&node)) {
            Some(volume) => Err(WaitReason::transient(format!(
                "waiting for an old copy of volume `{}` to be deleted",
                volume.spec.name
            ))),
            None => Ok(()),
        }
    }
}

/// Returns whether the anonymous volumes that a task will inherit have left its node. The task lists them only after its
/// first report.
fn is_away_from_inherited(state: &State, task: &Task) -> bool {
    let of_slot = state.anonymous_volumes(&task.service, Some(task.slot));
    let mut own = of_slot
        .filter(|(owner, _)| owner.generation == task.volume_renewals)
        .peekable();
    !has_started(task) && own.peek().is_some() && own.all(|(_, volume)| volume.is_away_from(task))
}
