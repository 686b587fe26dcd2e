//! Forgets objects of which nothing is left, which frees their names and addresses.

use std::collections::{BTreeMap, BTreeSet};

use cluster::limits::{CLOCK_DIFFERENCE_MS, MOVE_LEASE_MS};
use cluster::{
    ChangeKind, DataAction, DesiredState, Forgotten, MoveStep, NetworkName, NodeState, Phase,
    ResourceAction, StackName, Task, Volume, VolumeMove, VolumeName,
};

use crate::decide::Round;

/// Forgets a task that was removed, or that is being removed on a lost node. Returns whether it
/// did.
pub(crate) fn task(round: &mut Round<'_>, task: &Task) -> bool {
    let given_up = matches!(task.desired, DesiredState::Remove(_))
        && round.is_lost(task.node)
        && !round.has_lease(task)
        && !(round.state.nodes.contains_key(&task.node) && round.state.fails_over_manually(task));
    let gone = task.status.phase == Phase::Removed || given_up;
    if gone {
        round
            .changes
            .push(ChangeKind::Forget(Forgotten::Task(task.id)));
    }
    gone
}

/// Forgets removed networks that have no users and no bridge on any node.
pub(crate) fn networks(round: &mut Round<'_>, touched: &BTreeSet<NetworkName>) {
    for name in touched {
        let removing = round
            .state
            .networks
            .get(name)
            .is_some_and(|network| network.removing);
        if removing && round.state.is_unused(name) {
            round
                .changes
                .push(ChangeKind::Forget(Forgotten::Network(name.clone())));
        }
    }
}

/// Forgets removed volumes whose data was deleted.
pub(crate) fn volumes(round: &mut Round<'_>, touched: &BTreeSet<VolumeName>) {
    for name in touched {
        let gone = |volume: &cluster::Volume| volume.removing && !round.state.has_data(volume);
        if round.state.volumes.get(name).is_some_and(gone) {
            round
                .changes
                .push(ChangeKind::Forget(Forgotten::Volume(name.clone())));
        }
    }
}

/// Forgets removed stacks of which nothing is left. Networks that other stacks still use may
/// remain.
pub(crate) fn stacks(round: &mut Round<'_>, touched: &BTreeSet<StackName>) {
    let state = round.state;
    for name in touched {
        if !state
            .stacks
            .get(name)
            .is_some_and(|stack| stack.removing && stack.services.is_empty())
        {
            continue;
        }
        let leaves = |network: &cluster::Network| {
            let mut users = state.services_in(&network.spec.name);
            network.stack == *name && users.all(|user| user.stack == *name)
        };
        // A slot that has left a lost node does not wait for it now either.
        let is_left_behind = |volume: &Volume| {
            volume.tracking.owner.is_some() && volume.nodes().all(|node| !state.is_up(node))
        };
        let volumes = state
            .volumes
            .values()
            .any(|volume| volume.stack == *name && volume.removing && !is_left_behind(volume));
        if !volumes && !state.networks.values().any(leaves) {
            round
                .changes
                .push(ChangeKind::Forget(Forgotten::Stack(name.clone())));
        }
    }
}

/// Cancels the moves of volumes whose command or nodes do not answer.
pub(crate) fn moves(round: &mut Round<'_>) {
    let (state, mut abandoned) = (round.state, BTreeMap::new());
    let is_ready = |node| {
        state
            .nodes
            .get(&node)
            .is_some_and(|node| node.state == NodeState::Ready)
    };
    // A longer lease is from a clock that was ahead, and could keep the services stopped for a year.
    let (now, leases) = (round.now, 1..=MOVE_LEASE_MS + CLOCK_DIFFERENCE_MS);
    let has_lease = |moving: VolumeMove| leases.contains(&moving.until.ms_since(now));
    for (name, volume) in &state.volumes {
        match volume.tracking.moving {
            Some(moving) if has_lease(moving) && is_ready(moving.from) && is_ready(moving.to) => {
                round.wake_at(Some(moving.until))
            }
            Some(moving) => {
                _ = abandoned
                    .entry((moving.id, moving.from, moving.to))
                    .or_insert((BTreeSet::new(), moving))
                    .0
                    .insert(name.clone())
            }
            None => {}
        }
    }
    let cancel = |(names, moving)| {
        ChangeKind::SetResource(ResourceAction::Data(DataAction::Move(
            names,
            moving,
            MoveStep::Cancel,
        )))
    };
    round.changes.extend(abandoned.into_values().map(cancel));
}
