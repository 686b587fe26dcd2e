//! Says what the loss of each node would cost, and how to go on after it.

use std::collections::BTreeSet;

use cluster::view::Outlook;
use cluster::{NodeId, Place, Service, ServiceKey, State, Task, Timestamp, age};

use crate::decide::Round;
use crate::images::Images;
use crate::place::{Cause, Pin, data_pins, other_node, slot_pin, without_room_elsewhere};

/// Judges a cluster.
#[must_use]
pub fn outlook(state: &State, now: Timestamp) -> Outlook {
    let (round, images) = (Round::new(state, Timestamp::default()), Images::of(state));
    let mut outlook = Outlook::default();
    let mut movable = Vec::new();
    let mut add_loss = |node, key: &ServiceKey, effect: &str| {
        let losses = outlook.losses.entry(round.name_of(node).to_owned());
        let (losses, text) = (losses.or_default(), format!("`{key}` {effect}"));
        if !losses.contains(&text) {
            losses.push(text);
        }
    };
    for (key, service) in state.services() {
        let spec = &service.spec;
        if spec.is_global() || spec.one_off.is_some() {
            let ways = ways_without_volume(&round, &key, service);
            outlook.ways.extend(ways.map(|ways| (key, ways)));
            continue;
        }
        let pins = data_pins(&round, &key, service);
        let is_at_work = |task: &&Task| service.is_current(task) && !task.is_at_rest();
        let tasks = Vec::from_iter(state.tasks_of(&key).filter(is_at_work));
        let nodes = BTreeSet::from_iter(tasks.iter().map(|task| task.node));
        for task in tasks.iter().filter(|task| state.is_up(task.node)) {
            let own = slot_pin(&round, &key, service, task.slot);
            let pin = pins.iter().chain(&own).find(|pin| pin.node == task.node);
            let has_other_node =
                || other_node(&round, &key, service, |node| node == task.node).is_some();
            let can_move = pin.is_none() && (nodes.len() > 1 || has_other_node());
            if can_move {
                movable.push(*task);
            }
            let effect = match pin {
                Some(pin) => remaining_replicas(state, &tasks, task.node)
                    .filter(|_| pins.is_empty() && spec.has_data_per_replica())
                    .unwrap_or_else(|| pin.cause.effect(state, &key, now)),
                None if state.fails_over_manually(task) => "waits for that node".to_owned(),
                None if nodes.len() > 1 => continue,
                None if !can_move => "fits on no other node".to_owned(),
                None if task.exclusive => format!("waits {} for its lease", state.lease_in_words()),
                None => continue,
            };
            add_loss(task.node, &key, &effect);
        }
        let slots = service.started_slots();
        let own = slots.filter_map(|slot| slot_pin(&round, &key, service, slot));
        let mut lost = Vec::from_iter(pins.into_iter().chain(own));
        lost.retain(|pin| round.is_lost(pin.node) && service.started_slots().next().is_some());
        let ways = ways(&round, &key, service, &lost);
        if let Some(ways) = ways.or_else(|| ways_without_volume(&round, &key, service)) {
            outlook.ways.insert(key, ways);
        }
    }
    for task in without_room_elsewhere(&round, movable) {
        add_loss(
            task.node,
            &task.service,
            "loses replicas, because the other nodes cannot hold all reservations",
        );
    }
    if let [node] = Vec::from_iter(state.ready_proxies().into_keys())[..] {
        add_loss(
            node,
            &ServiceKey::proxy(),
            "runs on no other node, so all routes become unavailable",
        );
    }
    for (key, node) in images.single_copies() {
        add_loss(node, key, "has no other copy of its image");
    }
    outlook.without_backup = state.data_without_backup();
    outlook
}

/// Describes the loss of a node for a service whose replicas have their own data. Returns `None` if no replica remains.
fn remaining_replicas(state: &State, tasks: &[&Task], node: NodeId) -> Option<String> {
    let (lost, others): (Vec<&Task>, Vec<_>) = tasks.iter().partition(|task| task.node == node);
    let remaining = others.iter().filter(|task| state.is_up(task.node)).count();
    let all = tasks.len();
    (remaining > 0).then(|| match lost.len() {
        1 => format!("keeps {remaining} of {all} replicas"),
        shared => format!(
            "keeps only {remaining} of {all} replicas, because {shared} have their data on that node"
        ),
    })
}

impl Cause {
    /// Returns what a service does when the node of this pin is lost.
    fn effect(&self, state: &State, key: &ServiceKey, now: Timestamp) -> String {
        let has_rule = state
            .service(key)
            .is_some_and(|own| own.spec.backup().is_some());
        match self {
            _ if has_rule => match state.last_backup(key) {
                Some(at) => format!(
                    "needs that node or a restore, which loses the writes since its backup {} ago",
                    age(now.ms_since(at) / 1_000)
                ),
                None => "loses all its data, because no backup has succeeded yet".to_owned(),
            },
            Self::Volume(_) => "waits for its volume".to_owned(),
            Self::Anonymous(name) if is_awaited(state, name) => "waits for its volume".to_owned(),
            Self::Anonymous(_) => "starts without its anonymous volumes".to_owned(),
            Self::Home(place) => format!("waits for its files in `{place}`"),
            Self::Paths => "waits for the files that it mounts".to_owned(),
            Self::Container(name) | Self::Service(name) => format!("waits for `{name}`"),
        }
    }
}

fn is_awaited(state: &State, name: &cluster::VolumeName) -> bool {
    let volume = state.volumes.get(name);
    volume.is_some_and(|volume| state.slot_waits_for(volume))
}

/// Returns the choices for a service whose node is up, but lacks one of its volumes.
fn ways_without_volume(
    round: &Round<'_>,
    key: &ServiceKey,
    service: &Service,
) -> Option<Vec<String>> {
    let (task, volume) = round
        .state
        .tasks_of(key)
        .find_map(|task| Some((task, task.volumes().find(|name| task.lacks_volume(name))?)))?;
    let ServiceKey {
        stack,
        service: name,
    } = key;
    let (place, node_flag) = match round.state.cluster {
        Some(_) => {
            let node = round.name_of(task.node);
            (format!(" on {node}"), format!(" --node {node}"))
        }
        None => Default::default(),
    };
    let restore = match service.spec.backup() {
        Some(_) => format!("`orc -p {stack} backup restore {name}`"),
        None => format!(
            "`orc -p {stack} stop {name}`, `orc volume import {volume} BACKUP.tar{node_flag}`, and `orc -p {stack} start {name}`"
        ),
    };
    Some(vec![
        format!(
            "to keep the data: mount the disk with the volume{place}; the service restarts automatically"
        ),
        format!("to use a backup: {restore}"),
        format!(
            "to start empty, or on another volume with that name: `orc volume forget {volume}`"
        ),
    ])
}

/// Returns the choices for a service whose data is on a lost node.
fn ways(
    round: &Round<'_>,
    key: &ServiceKey,
    service: &Service,
    pins: &[Pin],
) -> Option<Vec<String>> {
    let places = BTreeSet::from_iter(pins.iter().filter_map(|pin| match &pin.cause {
        Cause::Volume(name) => Some(Place::Volume(name.clone())),
        Cause::Anonymous(name) if is_awaited(round.state, name) => {
            Some(Place::Volume(name.clone()))
        }
        Cause::Home(place) => Some(place.clone()),
        _ => None,
    }));
    // The dump of a replicated service cannot replace the volume of one replica.
    let has_rule = service.spec.backup().is_some() && !service.spec.has_data_per_replica();
    let lost = pins
        .first()
        .filter(|_| has_rule || !places.is_empty())?
        .node;
    let name = match round.name_of(lost) {
        "" => "the old machine",
        name => name,
    };
    let target = backup_node(round, key, service, lost);
    // An import would replace the working directory that the node has.
    let is_free = |volume: &cluster::VolumeName| {
        let own = round.state.volumes.get(volume).zip(target);
        own.is_none_or(|(volume, node)| !volume.spec.is_working_directory() || !volume.is_on(node))
    };
    let target = target.map_or("NODE", |node| round.name_of(node));
    let wait = match round.state.nodes.contains_key(&lost) {
        true => format!("to keep the data: start {name} again; the service restarts automatically"),
        false => {
            format!(
                "to keep the data: run `orc leave --force` on {name}, and rejoin it with the command that `orc cluster token worker` prints"
            )
        }
    };
    let forget = |place: &Place| match place {
        Place::Host(_) => format!("`orc volume forget {place}`, and `orc up -d` on {target}"),
        _ => format!("`orc volume forget {place}`"),
    };
    let restore = |place: &Place| match place {
        Place::Volume(volume) | Place::Checkout(volume, _) if is_free(volume) => {
            format!("`orc volume import {volume} BACKUP.tar --node {target}`")
        }
        _ => format!(
            "copy the files to `{place}` on {target}, run {}",
            forget(place)
        ),
    };
    let all = |step: &dyn Fn(&Place) -> String| {
        let mut steps = Vec::from_iter(places.iter().map(step));
        steps.dedup();
        steps.join("; then ")
    };
    let restore = match has_rule {
        true => format!(
            "`orc -p {} backup restore {} --node {target}`",
            key.stack, key.service
        ),
        false => all(&restore),
    };
    let empty = (!places.is_empty()).then(|| format!("to start empty: {}", all(&forget)));
    Some(
        // The lost nodes of a drill are production.
        (!round.state.is_drill())
            .then_some(wait)
            .into_iter()
            .chain([format!("to use a backup: {restore}")])
            .chain(empty)
            .collect(),
    )
}

/// Returns the node for a backup: the one that has the rest of the service's data, or else one that fits.
fn backup_node(
    round: &Round<'_>,
    key: &ServiceKey,
    service: &Service,
    lost: NodeId,
) -> Option<NodeId> {
    let mut nodes = data_pins(round, key, service)
        .into_iter()
        .map(|pin| pin.node);
    let with_data = nodes.find(|node| !round.is_lost(*node));
    // An import must not replace a further copy, which may be newer than the backup.
    let has_copy = |node| {
        let mut volumes = service
            .spec
            .volumes
            .values()
            .filter_map(|name| round.state.volumes.get(name));
        node == lost || volumes.any(|volume| volume.is_on(node))
    };
    with_data.or_else(|| other_node(round, key, service, has_copy))
}
