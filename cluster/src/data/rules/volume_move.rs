//! The steps of `orc volume move`. No container starts between `Stop` and the end, so both copies stay equal, and the move can
//! be cancelled at any step.
//!
//! The command drives the move itself. The state keeps the affected services stopped under a lease, and a single change
//! decides which copy of the volume is the valid one.

use std::collections::BTreeSet;

use crate::apply::{Step, conflict, conflict_with_hint};
use crate::limits::MOVE_LEASE_MS;
use crate::{
    Home, MoveStep, NodeId, NodeState, Place, Refusal, Task, Volume, VolumeMove, VolumeName,
};

impl Step<'_> {
    pub(crate) fn move_volumes(
        &mut self,
        names: &BTreeSet<VolumeName>,
        mut moving: VolumeMove,
        mut step: MoveStep,
    ) -> Result<(), Refusal> {
        for name in names {
            self.check_step(self.volume(name)?, moving, step)?;
        }
        moving.until = self.at.plus_ms(MOVE_LEASE_MS);
        let is_ready = |node| {
            self.state
                .nodes
                .get(&node)
                .is_some_and(|node| node.state == NodeState::Ready)
        };
        let has_switched = names.iter().all(|name| {
            self.volume(name)
                .is_ok_and(|volume| volume.is_on(moving.to))
        });
        // The old node may never return, and then the verified copy is the only one.
        if step == MoveStep::Cancel && has_switched && is_ready(moving.to) && !is_ready(moving.from)
        {
            step = MoveStep::Finish;
        }
        let returned_at = (step == MoveStep::Cancel && has_switched).then_some(self.at);
        for name in names {
            let discarded = match step {
                MoveStep::Stop | MoveStep::Renew => None,
                MoveStep::Switch(_) => {
                    self.switch_node(name, moving.from, moving.to);
                    None
                }
                MoveStep::Finish => Some(moving.from),
                MoveStep::Cancel => {
                    self.switch_node(name, moving.to, moving.from);
                    Some(moving.to)
                }
            };
            self.change_volume(name, |Volume { tracking, .. }| {
                (tracking.last_move, tracking.returned_at) = (moving.id, returned_at);
                tracking.moving = discarded.is_none().then_some(moving);
                tracking.discarded.extend(discarded);
            });
        }
        Ok(())
    }

    fn check_step(
        &self,
        volume: &Volume,
        moving: VolumeMove,
        step: MoveStep,
    ) -> Result<(), Refusal> {
        let (name, tracking) = (&volume.spec.name, &volume.tracking);
        let is_current = tracking.moving.is_some_and(|known| {
            (known.id, known.from, known.to) == (moving.id, moving.from, moving.to)
        });
        let problem = match step {
            MoveStep::Stop if tracking.moving.is_some() || tracking.last_move >= moving.id => {
                "another command has moved it"
            }
            MoveStep::Stop
                if volume.removing
                    || volume.created_at > moving.until
                    || !volume.is_on(moving.from) =>
            {
                "it was removed"
            }
            MoveStep::Stop
                if volume.is_on(moving.to) || tracking.discarded.contains(&moving.to) =>
            {
                "the new node has another copy"
            }
            MoveStep::Stop => return self.refuse_held(name),
            _ if !is_current => {
                "its move was cancelled, because a node or the command did not answer"
            }
            MoveStep::Switch(copied) => {
                let mut users = self
                    .state
                    .tasks_on(moving.from)
                    .filter(|task| task.volumes().any(|used| used == name));
                if users.all(|task: &Task| task.is_at_rest() && task.version <= copied) {
                    return Ok(());
                }
                "another command has changed its containers"
            }
            MoveStep::Finish if !volume.is_on(moving.to) => "it was not copied",
            MoveStep::Renew | MoveStep::Finish | MoveStep::Cancel => return Ok(()),
        };
        Err(conflict(format!("volume `{name}`: {problem}")))
    }

    /// Makes the copy of a volume on one node take the place of that on another.
    pub(crate) fn switch_node(&mut self, name: &VolumeName, from: NodeId, to: NodeId) {
        let id = self.state.volume_id(name, from).map(str::to_owned);
        self.change_volume(name, |volume| {
            if volume.node.take_if(|node| *node == from).is_some()
                || volume.further_nodes.remove(&from)
            {
                volume.add_node(to);
            }
        });
        if id.is_some() {
            self.set_volume_id(name, to, id.as_deref());
        }
        let whole = Place::Volume(name.clone());
        let moves = |home: &Home| home.node == from && whole.contains(&home.place);
        for (_, homes) in self.state.homes.select_mut(|homes| homes.iter().any(moves)) {
            homes
                .iter_mut()
                .filter(|home| moves(home))
                .for_each(|home| home.node = to);
        }
    }

    /// Refuses to change a volume that another operation holds.
    pub(crate) fn refuse_held(&self, name: &VolumeName) -> Result<(), Refusal> {
        self.refuse_moving(name)?;
        match self.state.holders_of(name).next() {
            Some(holder) => Err(conflict(format!("volume `{name}` is {holder}"))),
            None => Ok(()),
        }
    }

    /// Does the same for a command that removes the volume's services, which ends their jobs.
    pub(crate) fn refuse_moving(&self, name: &VolumeName) -> Result<(), Refusal> {
        self.volume(name)?;
        match self
            .state
            .holders_of(name)
            .find(|holder| *holder == crate::Holder::Move)
        {
            Some(holder) => Err(conflict_with_hint(
                format!("volume `{name}` is {holder}"),
                "try again in a moment",
            )),
            None => Ok(()),
        }
    }
}
