//! Finds out which node a service is bound to: by its data, or by a service that it shares namespaces or paths with.

use std::collections::BTreeSet;

use cluster::{
    Availability, NodeId, NodeState, PathKind, Place, Service, ServiceKey, ServiceSpec, State,
    Task, VolumeName,
};

use crate::decide::Round;
use crate::wait::WaitReason;

/// A node that a service cannot leave.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Pin {
    pub(crate) node: NodeId,
    pub(crate) cause: Cause,
}

/// Why a service is bound to a node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Cause {
    /// The node has the data of this volume.
    Volume(VolumeName),
    /// The node has the paths that the service mounts.
    Paths,
    /// The node has an anonymous volume of the slot.
    Anonymous(VolumeName),
    /// The node has the data at this place.
    Home(Place),
    /// The node runs this container, which the service shares with.
    Container(String),
    /// The node runs this service, which the service shares with.
    Service(String),
}

/// Returns the services that must run on one node, this one first. They share namespaces, mounts, writable paths or local
/// volumes.
pub(crate) fn group<'a>(
    state: &'a State,
    key: &ServiceKey,
    service: &'a Service,
) -> Vec<(ServiceKey, &'a Service)> {
    let mut group = vec![(key.clone(), service)];
    // A single machine leaves no choice.
    if super::filter::is_single_machine(state) {
        return group;
    }
    let stack = state.stacks.get(&key.stack);
    let mut known = BTreeSet::from([key.service.as_str()]);
    let mut next = 0;
    while let Some((member, value)) = group.get(next).cloned() {
        next += 1;
        for name in state.services_sharing_with(&member, &value.spec) {
            let other = stack.and_then(|stack| stack.services.get(name));
            if let Some(other) = other.filter(|other| !other.removing)
                && !known.contains(name)
                && (value.spec.owners().any(|owner| owner == name)
                    || other.spec.owners().any(|owner| owner == member.service)
                    || share_path(&value.spec, &other.spec)
                    || share_volume(state, &value.spec, &other.spec))
            {
                known.insert(name);
                group.push((ServiceKey::new(&key.stack, name), other));
            }
        }
    }
    group
}

/// Returns whether two services mount the same files of one node, and one of them can write to them.
fn share_path(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    fn places(spec: &ServiceSpec) -> impl Iterator<Item = (bool, Place)> {
        let mounts =
            spec.compose.volumes.iter().filter(|mount| {
                matches!(spec.path_kind(mount), PathKind::Data | PathKind::Runtime)
            });
        mounts.filter_map(|mount| Some((!mount.read_only, spec.place_of(mount)?)))
    }
    let in_project = one.relative_paths && other.relative_paths;
    places(one).any(|(a_writes, a)| {
        places(other).any(|(b_writes, b)| (a_writes || b_writes) && a.meets(&b, in_project))
    })
}

/// Returns whether two services use the same volume, which has its data on one node. The first of them to start decides
/// which, so the node must fit every service.
fn share_volume(state: &State, one: &ServiceSpec, other: &ServiceSpec) -> bool {
    let is_local = |name: &VolumeName| {
        let volume = state.volumes.get(name);
        volume.is_some_and(|volume| volume.spec.has_one_home())
    };
    let used_by_both = |name: &&VolumeName| other.volumes.values().any(|used| used == *name);
    let mut shared = one.volumes.values().filter(used_by_both);
    !one.is_global() && !other.is_global() && shared.any(is_local)
}

/// Returns the nodes that a service is bound to by its data or that of its group. A service that runs on each node is
/// not bound.
pub(crate) fn data_pins(round: &Round<'_>, key: &ServiceKey, service: &Service) -> Vec<Pin> {
    match service.spec.is_global() {
        true => Vec::new(),
        false => of_data(round, &group(round.state, key, service)),
    }
}

/// Returns whether a task must move to another node: its node is being drained, no longer meets its constraints or is too
/// full to start it, or the service's data is elsewhere.
pub(crate) fn must_leave(
    round: &Round<'_>,
    pins: &[Pin],
    selector: &super::Selector,
    task: &Task,
) -> bool {
    let node = round.state.nodes.get(&task.node);
    let is_unfit = |node: &cluster::Node| {
        node.member.availability == Availability::Drained || selector.unmet(node).is_some()
    };
    let stays = task.spec.is_global() || task.spec.one_off.is_some();
    let has_other_place = |service: &Service| {
        let key = &task.service;
        pins.is_empty()
            && group(round.state, key, service).len() < 2
            && slot_pin(round, key, service, task.slot).is_none()
            && super::other_node(round, key, service, |node| node == task.node).is_some()
    };
    let is_stuck = round.state.is_full(task.node)
        && !task.is_alive()
        && (task.problem().is_some() || task.status.phase < cluster::Phase::Prepared)
        && round
            .state
            .service(&task.service)
            .is_some_and(has_other_place);
    !stays
        && (is_stuck || node.is_some_and(is_unfit) || pins.iter().any(|pin| pin.node != task.node))
}

/// Returns the nodes that a group of services is bound to by its data.
pub(super) fn of_data(round: &Round<'_>, group: &[(ServiceKey, &Service)]) -> Vec<Pin> {
    let mut pins = Vec::new();
    let members = group.iter().filter(|(_, member)| !member.spec.is_global());
    for (key, member) in members {
        let volumes = member.spec.volumes.values().filter_map(|name| {
            let node = round.allocations.volume_node(name)?;
            let cause = Cause::Volume(name.clone());
            Some(Pin { node, cause })
        });
        pins.extend(volumes);
        let homes = round.state.homes_of(key, &member.spec).into_iter();
        pins.extend(homes.map(|home| Pin {
            node: home.node,
            cause: Cause::Home(home.place.clone()),
        }));
        if group.len() > 1 {
            pins.extend(
                member
                    .wanted_slots()
                    .find_map(|slot| slot_pin(round, key, member, slot)),
            );
        }
        let cause = Cause::Paths;
        pins.extend(member.home.map(|node| Pin { node, cause }));
        let containers = member
            .spec
            .owners()
            .filter_map(|owner| owner.strip_prefix("container:"));
        for name in containers {
            let mut tasks = round.state.tasks.values();
            let found = tasks.find(|task| is_usable(round, task) && task.container_name() == name);
            let cause = Cause::Container(name.to_owned());
            pins.extend(found.map(|task| Pin {
                node: task.node,
                cause,
            }));
        }
    }
    pins
}

/// Returns the node that has the volumes of a slot: those that templates name, or else the anonymous ones. For those, the slot
/// waits for a lost node only if it has backups, or the only copy of written data.
pub(crate) fn slot_pin(
    round: &Round<'_>,
    key: &ServiceKey,
    service: &Service,
    slot: u32,
) -> Option<Pin> {
    let own = cluster::Templates::of_slot(key, &service.spec, slot);
    let named = own
        .volumes()
        .find_map(|(_, name)| Some((round.allocations.volume_node(&name)?, name)));
    if let Some((node, name)) = named.filter(|_| !service.spec.is_global()) {
        return Some(Pin {
            node,
            cause: Cause::Volume(name),
        });
    }
    let state = round.state;
    let mut volume = state
        .slot_home(key, service, slot)
        .filter(|_| !service.spec.is_global())?;
    let mut must_wait = volume.tracking.moving.is_some() || service.spec.backup().is_some();
    let mut volumes = state.slot_volumes(key, service, slot).into_iter();
    if let Some((_, written)) = volumes.find(|(_, other)| state.slot_waits_for(other)) {
        volume = written;
        must_wait = true;
    }
    let node = volume
        .node
        .filter(|node| must_wait || !round.is_lost(*node))?;
    Some(Pin {
        node,
        cause: Cause::Anonymous(volume.spec.name.clone()),
    })
}

/// Returns the node on which the other services of the group run already, if any.
pub(super) fn of_group(round: &Round<'_>, group: &[(ServiceKey, &Service)]) -> Option<Pin> {
    if group.len() < 2 {
        return None;
    }
    group.iter().find_map(|(key, member)| {
        if member.spec.is_global() {
            return None;
        }
        let mut tasks = round.state.tasks_of(key);
        let there = tasks.find(|task| member.is_current(task) && is_usable(round, task));
        let node = there
            .map(|task| task.node)
            .or_else(|| round.allocations.placed(key));
        let cause = Cause::Service(key.service.clone());
        node.map(|node| Pin { node, cause })
    })
}

/// Returns whether other tasks can rely on this one to stay on its node.
fn is_usable(round: &Round<'_>, task: &Task) -> bool {
    let node = round.state.nodes.get(&task.node);
    task.is_wanted()
        && !round.is_lost(task.node)
        && node.is_some_and(|node| node.member.availability != Availability::Drained)
}

/// Returns why the node of the pins cannot run a new task now: it is gone, down or closed for new tasks, or the pins
/// name different nodes.
pub(crate) fn blocker(round: &Round<'_>, pins: &[Pin]) -> Option<WaitReason> {
    let first = pins.first()?;
    let describe = |pin: &Pin| pin.cause.describe(round.name_of(pin.node));
    if let Some(other) = pins.iter().find(|pin| pin.node != first.node) {
        let text = format!("{}, but {}", describe(first), describe(other));
        // A volume must move to the node of the other pin, because a move to its own node does nothing.
        let to_other = first.cause.volume().map(|name| (name, other.node));
        let text = match to_other.or(other.cause.volume().map(|name| (name, first.node))) {
            Some((name, node)) => {
                let node = round
                    .state
                    .nodes
                    .get(&node)
                    .map_or("NODE", |node| node.name());
                format!("{text}; `orc volume move {name} {node}` brings them together")
            }
            None => text,
        };
        return Some(WaitReason::permanent(text));
    }
    let Some(node) = round.state.nodes.get(&first.node) else {
        let text = match (&first.cause, round.name_of(first.node)) {
            (Cause::Volume(name) | Cause::Anonymous(name), "") => {
                format!("the data of volume `{name}` is on a node that left the cluster")
            }
            (Cause::Home(place), "") => {
                format!("the data in `{place}` is on a node that left the cluster")
            }
            (Cause::Volume(_) | Cause::Anonymous(_) | Cause::Home(_), _) => {
                format!("{}, which left the cluster", describe(first))
            }
            _ => "the paths that it mounts are on a node that left the cluster; run `orc up` again"
                .to_owned(),
        };
        return Some(WaitReason::permanent(text + first.cause.way_out()));
    };
    let state = match (node.state, node.member.availability) {
        (NodeState::Down { .. }, _) => &format!("down{}", first.cause.way_out()),
        (NodeState::Suspect { .. }, _) => "suspect",
        (_, Availability::Cordoned) => "cordoned",
        (_, Availability::Drained) => "being drained",
        (_, Availability::Active) => return None,
    };
    let text = format!("{}, which is {state}", describe(first));
    Some(WaitReason {
        needs_node: !matches!(node.state, NodeState::Suspect { .. }),
        ..WaitReason::transient(text)
    })
}

impl Cause {
    /// Returns the volume that holds the data.
    pub(crate) fn volume(&self) -> Option<&VolumeName> {
        match self {
            Self::Volume(name) | Self::Anonymous(name) | Self::Home(Place::Checkout(name, _)) => {
                Some(name)
            }
            _ => None,
        }
    }

    /// Returns the end of a message about a lost node.
    fn way_out(&self) -> &'static str {
        match self {
            Self::Volume(_) | Self::Anonymous(_) | Self::Home(_) => {
                "; run `orc why` for recovery options"
            }
            _ => "",
        }
    }

    pub(super) fn describe(&self, node: &str) -> String {
        match self {
            Self::Home(place) => format!("the data in `{place}` is on node `{node}`"),
            Self::Volume(name) | Self::Anonymous(name) => {
                format!("the data of volume `{name}` is on node `{node}`")
            }
            Self::Paths => format!("the paths that it mounts are on node `{node}`"),
            Self::Container(name) => format!("container `{name}` is on node `{node}`"),
            Self::Service(name) => format!("`{name}` is on node `{node}`"),
        }
    }
}

/// Explains why only the node of a slot's volumes was considered.
pub(super) fn unfit(round: &Round<'_>, pin: &Pin, mut reason: WaitReason) -> WaitReason {
    reason.text = format!(
        "{}: {}; `orc volume move` moves the data",
        pin.cause.describe(round.name_of(pin.node)),
        reason.text
    );
    reason
}
