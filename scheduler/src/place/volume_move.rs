//! Plans `orc volume move`: finds the volumes that must move together, and a node that can run their services.

use std::collections::{BTreeMap, BTreeSet};

use cluster::view::VolumePlan;
use cluster::{
    Availability, Node, NodeId, NodeState, Service, ServiceKey, State, Timestamp, Volume,
    VolumeMove, VolumeName, VolumeSpec,
};

use super::filter::Requirements;
use super::score::Ranking;
use super::{Load, explain, pins};
use crate::decide::Round;

/// The services that stop for a move, with the number of their tasks that move.
type Users<'a> = BTreeMap<ServiceKey, (&'a Service, usize)>;

/// Plans to move the copy of a volume that a node has. Without `to`, it goes to the suitable node with the fewest tasks.
///
/// # Errors
/// The reason why the volume cannot move.
pub fn plan_volume_move(
    state: &State,
    name: &VolumeName,
    from: NodeId,
    to: Option<NodeId>,
) -> Result<VolumePlan, String> {
    let round = Round::new(state, Timestamp::default());
    let (volumes, users) = tied_to(&round, name, from)?;
    let mut nodes: Vec<_> = state
        .nodes
        .values()
        .filter(|node| to.map_or(node.id != from, |to| node.id == to))
        .collect();
    nodes.sort_by_key(|node| round.allocations.load.of(node.id).tasks);
    let mut first_reason = None;
    for node in nodes {
        if let Err(reason) = check_node(&round, node, &volumes, &users) {
            first_reason.get_or_insert(format!("node {} {reason}", node.name()));
            continue;
        }
        // Times are part of the id, so that it also exceeds the ids of an earlier volume with the same name.
        let until = volumes
            .iter()
            .map(|volume| volume.created_at)
            .max()
            .unwrap_or_default();
        let id = volumes
            .iter()
            .map(|volume| volume.tracking.last_move)
            .fold(until.0, u64::max)
            .saturating_add(1);
        let volumes = volumes
            .iter()
            .map(|volume| volume.spec.name.clone())
            .collect();
        return Ok(VolumePlan {
            volumes,
            moving: VolumeMove {
                id,
                from,
                to: node.id,
                until,
            },
        });
    }
    Err(first_reason.unwrap_or_else(|| "there is no other node".to_owned()))
}

/// Returns the volumes and services that must stay on the same node as a volume.
fn tied_to<'a>(
    round: &Round<'a>,
    name: &VolumeName,
    from: NodeId,
) -> Result<(Vec<&'a Volume>, Users<'a>), String> {
    let state = round.state;
    let (mut open, mut seen) = (vec![name.clone()], BTreeSet::new());
    let (mut volumes, mut users) = (Vec::new(), Users::new());
    while let Some(name) = open.pop() {
        let Some(volume) = state
            .volumes
            .get(&name)
            .filter(|volume| volume.is_on(from) && seen.insert(name.clone()))
        else {
            continue;
        };
        check_volume(state, &volume.spec)?;
        volumes.push(volume);
        if let Some(owner) = &volume.tracking.owner {
            let of_slot = state.attached_volumes(&owner.service, Some(owner.slot));
            open.extend(of_slot.map(|(_, volume)| volume.spec.name.clone()));
        }
        for key in state.users_of_volume(&name) {
            let Some(service) = state.service(&key) else {
                continue;
            };
            let group = pins::group(state, &key, service);
            let mut pins = pins::of_data(round, &group);
            pins.retain(|pin| pin.node == from);
            let here = |key: &ServiceKey| {
                state
                    .tasks_of(key)
                    .filter(|task| task.node == from && task.is_wanted())
                    .count()
            };
            if pins.is_empty() && here(&key) == 0 {
                continue;
            }
            if service.spec.is_global() || service.spec.one_off.is_some() {
                return Err(format!(
                    "`{key}` uses volume `{name}`, and cannot leave its node"
                ));
            }
            check_version(state, &key, service)?;
            for pin in &pins {
                let stays = || {
                    format!(
                        "`{key}` cannot leave: {}; after `orc down`, the volume can move alone",
                        pin.cause.describe(round.name_of(from))
                    )
                };
                open.push(pin.cause.volume().ok_or_else(stays)?.clone());
            }
            for (key, member) in group
                .into_iter()
                .filter(|(_, member)| !member.spec.is_global())
            {
                // Replicas that share nothing move one by one.
                let count = if pins.is_empty() { 1 } else { here(&key) };
                let own = state
                    .attached_volumes(&key, None)
                    .filter(|_| !pins.is_empty());
                open.extend(own.map(|(_, volume)| volume.spec.name.clone()));
                users.insert(key, (member, count));
            }
        }
    }
    match volumes.is_empty() {
        true => Err(format!("node {} does not have it", round.name_of(from))),
        false => Ok((volumes, users)),
    }
}

/// Refuses a volume that a job holds, or that would be of no use on another node.
fn check_volume(state: &State, spec: &VolumeSpec) -> Result<(), String> {
    let name = &spec.name;
    if let Some(holder) = state
        .holders_of(name)
        .find(|holder| *holder != cluster::Holder::Move)
    {
        return Err(format!("volume `{name}` is {holder}"));
    }

    if !spec.compose.driver_opts.is_empty() {
        return Err(format!(
            "volume `{name}` has `driver_opts`, so orc does not store its data"
        ));
    }
    if spec.is_named_after_node() {
        return Err(format!(
            "volume `{name}` is named after its node, so no task would mount it elsewhere; \
             copy its data with `orc volume export` and `orc volume import`"
        ));
    }
    Ok(())
}

/// Refuses a service whose old container runs because the new version has failed. A move would start that version.
fn check_version(state: &State, key: &ServiceKey, service: &Service) -> Result<(), String> {
    let mut running = state
        .tasks_of(key)
        .filter(|task| task.is_wanted() && task.is_alive());
    match running.any(|task| task.spec.hash != service.spec.hash) {
        true => Err(format!(
            "the update of `{key}` has not finished; correct the file, or run `orc rollback`"
        )),
        false => Ok(()),
    }
}

/// Checks that a node can take the volumes, and run all their tasks.
fn check_node(
    round: &Round<'_>,
    node: &Node,
    volumes: &[&Volume],
    users: &Users<'_>,
) -> Result<(), String> {
    if node.state != NodeState::Ready || node.member.availability != Availability::Active {
        return Err("is not ready and active".to_owned());
    }
    if let Some(volume) = volumes.iter().find(|volume| volume.is_on(node.id)) {
        return Err(format!("has its own copy of volume `{}`", volume.spec.name));
    }
    let mut load = Load::new(round.state);
    for (key, (service, count)) in users {
        let requirements = Requirements::of(round, key, service).without_pins();
        let mut ranking = Ranking::new(round.state, &load, key, service);
        for _ in 0..(*count).max(1) {
            let checked = ranking.check(&load, node, &requirements);
            checked.map_err(|reason| {
                format!(
                    "cannot run `{key}`: {}",
                    explain::no_node(&[reason], 1).text
                )
            })?;
            ranking.count(&mut load, node.id, &requirements.demand, 1);
        }
    }
    Ok(())
}
