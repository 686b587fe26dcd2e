//! Decides which nodes keep which images. Each image that runs, or that a rollback needs, is on two nodes, so that a task
//! survives the loss of one without a registry.
//!
//! No node gives up a needed image. A worker learns only the ids of images that it has or may run, because an id is the
//! permission to read its image.
//!
//! From the stacks' revisions and each agent's `Store` report, this module computes *orders* that say which images a
//! node keeps, fetches and removes. The leader sends them through the agent's session, and they never enter the Raft
//! log.

mod needed;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use cluster::problems::{Kind, Problem, Subject};
use cluster::{
    Availability, HostNeed, ImageOrders, Need, Node, NodeId, NodeState, Presence, Role,
    ServiceSpec, StackName, State, Timestamp, stable_hash,
};

use self::needed::{Use, Wanted};
use crate::decide::Round;
use crate::limits::IMAGE_COPIES;
use crate::place::Selector;

/// The images that the stacks need, and the nodes that have them.
pub struct Images<'a> {
    round: Round<'a>,
    wanted: Vec<Wanted<'a>>,
    /// The nodes that are up and have each image.
    holders: BTreeMap<&'a str, BTreeSet<NodeId>>,
}

impl<'a> Images<'a> {
    /// Reads the stacks and the reports of the nodes.
    #[must_use]
    pub fn of(state: &'a State) -> Self {
        let mut holders = BTreeMap::<&str, BTreeSet<NodeId>>::new();
        for (node, store) in state.stores.iter() {
            for image in store.images.keys() {
                let found = state.has_image(*node, image).then_some(*node);
                holders.entry(image).or_default().extend(found);
            }
        }
        Self {
            round: Round::new(state, Timestamp::default()),
            wanted: needed::all(state),
            holders,
        }
    }

    /// Returns the orders for all managers, and for the workers that have or must get an image.
    #[must_use]
    pub fn orders(&self) -> BTreeMap<NodeId, ImageOrders> {
        let state = self.round.state;
        let (mut all, mut retired) = (BTreeMap::<String, Need>::new(), BTreeSet::new());
        for wanted in &self.wanted {
            match wanted.need(state) {
                Some(need) => raise(&mut all, wanted.image, need),
                None => _ = retired.insert(wanted.image),
            }
        }
        retired.retain(|image| !all.contains_key(*image));
        let mut orders = BTreeMap::<NodeId, ImageOrders>::new();
        for (node, store) in state
            .stores
            .iter()
            .filter(|(node, _)| state.nodes.contains_key(node))
        {
            let own = store
                .images
                .keys()
                .filter_map(|image| all.get_key_value(image));
            let needed = own.map(|(image, need)| (image.clone(), need.clone()));
            orders.entry(*node).or_default().needed = needed.collect();
        }
        let names = self.names();
        let single = state.nodes.keys().filter(|_| state.cluster.is_none());
        for node in state.ready_managers().chain(single.copied()) {
            let retired = retired.iter().map(|id| (*id).to_owned()).collect();
            let needed = all.clone();
            let names = names.clone();
            orders.insert(
                node,
                ImageOrders {
                    needed,
                    retired,
                    names,
                },
            );
        }
        for wanted in self.shared() {
            let keepers = self.keepers(wanted).into_iter().flatten();
            for node in keepers.filter(|node| !state.has_image(*node, wanted.image)) {
                let fetch = Need::Fetch(wanted.source(state));
                raise(
                    &mut orders.entry(node).or_default().needed,
                    wanted.image,
                    fetch,
                );
            }
        }
        orders
    }

    /// Returns the problems of a stack's images once no copy is on its way.
    #[must_use]
    pub fn settled(&self, stack: &StackName) -> Option<Vec<String>> {
        let is_done = |wanted: &Wanted<'_>| {
            let has_tried = |node: &NodeId| {
                let presence = self.round.state.presence(*node, wanted.image);
                presence.is_some_and(|presence| *presence != Presence::Absent)
            };
            (self.keepers(wanted)).is_some_and(|keepers| keepers.iter().all(has_tried))
        };
        let own = || self.shared().filter(|wanted| wanted.key.stack == *stack);
        let problems = || own().filter_map(|wanted| self.problem(wanted)).collect();
        own().all(is_done).then(problems)
    }

    /// Returns the images that services run or may automatically return to, each with the nodes that have it. Each node
    /// creates `orc/demo` itself. Previews do not count, because they can be built again.
    #[must_use]
    pub fn running(&self) -> BTreeMap<String, Vec<NodeId>> {
        let is_own = |own: &&Wanted<'_>| {
            self.may_run(own) && !own.is_built_in() && !self.round.state.is_preview(&own.key.stack)
        };
        let with_nodes = |own: &Wanted<'_>| {
            let users = self.round.state.tasks_of(&own.key).map(|task| task.node);
            let nodes = self.holders_of(own.image).chain(users);
            (
                own.image.to_owned(),
                nodes.filter(|node| !self.round.is_lost(*node)).collect(),
            )
        };
        self.wanted.iter().filter(is_own).map(with_nodes).collect()
    }

    /// Returns the name with a digest by which a node would pull the image with this id again.
    #[must_use]
    pub fn pinned_source(&self, id: &str) -> Option<String> {
        let is_user = |wanted: &&Wanted<'_>| wanted.image == id && self.may_run(wanted);
        let users = self.wanted.iter().filter(is_user);
        let sources = users.filter_map(|wanted| wanted.source(self.round.state));
        sources.max().filter(|source| source.contains('@'))
    }

    /// Returns whether a service runs an image, or would return to it if its newest revision failed.
    fn may_run(&self, wanted: &Wanted<'_>) -> bool {
        let fallback = || {
            let history = self.round.state.histories.get(&wanted.key.stack)?;
            let name = &wanted.key.service;
            let old = history.pending_fallback()?.services.get(name)?;
            let new = history.newest()?.services.get(name);
            let is_replaced = new.is_none_or(|new| !history.is_same_service(new, old));
            old.image.as_ref().filter(|_| is_replaced)
        };
        wanted.reason == Use::Runs
            || fallback().is_some_and(|ids| ids.ids().any(|id| id == wanted.image))
    }

    /// Returns the problems of the images that services run.
    pub fn problems(&self, now: cluster::Timestamp) -> Vec<Problem> {
        let to_problem = |wanted: &Wanted<'_>| {
            let subject = Subject::Service {
                key: wanted.key.clone(),
            };
            Some(
                Problem::new(Kind::ImageMissing, subject, now, self.problem(wanted)?)
                    .hint("see `orc image ls` and `orc df`"),
            )
        };
        self.shared().filter_map(to_problem).collect()
    }

    /// Returns the services whose image only one node has, with that node.
    pub(crate) fn single_copies(&self) -> impl Iterator<Item = (&cluster::ServiceKey, NodeId)> {
        let running = self.shared().filter(|wanted| wanted.reason == Use::Runs);
        running.filter_map(|wanted| {
            let holders = self
                .holders
                .get(wanted.image)
                .filter(|all| all.len() == 1)?;
            Some((&wanted.key, *holders.first()?))
        })
    }

    /// Returns the value for [`ImageOrders::names`]. If services disagree about a name, the last one to change is right.
    fn names(&self) -> BTreeMap<String, String> {
        let is_named = |wanted: &&Wanted<'_>| {
            let spec = wanted.spec;
            wanted.reason == Use::Runs
                && wanted.is_id()
                && spec
                    .image_id
                    .as_ref()
                    .and_then(cluster::PinnedImage::single)
                    == Some(wanted.image)
                && spec.compose.platform.is_none()
                && !spec.is_built_from_commit()
        };
        let mut named = Vec::from_iter(self.shared().filter(is_named));
        named.sort_by_key(|wanted| Some(self.round.state.service(&wanted.key)?.changed_at));
        let entry = |wanted: &Wanted<'_>| {
            Some((wanted.spec.compose.image.clone()?, wanted.image.to_owned()))
        };
        named.into_iter().filter_map(entry).collect()
    }

    fn shared(&self) -> impl Iterator<Item = &Wanted<'a>> {
        let state = self.round.state;
        (self.wanted.iter()).filter(move |wanted| wanted.need(state) == Some(Need::Shared))
    }

    fn holders_of(&self, image: &str) -> impl Iterator<Item = NodeId> {
        self.holders.get(image).into_iter().flatten().copied()
    }

    fn problem(&self, wanted: &Wanted<'_>) -> Option<String> {
        let (state, holders) = (self.round.state, self.holders_of(wanted.image).count());
        if wanted.reason != Use::Runs || holders >= IMAGE_COPIES {
            return None;
        }
        self.keepers(wanted)?.into_iter().find_map(|node| {
            let Some(Presence::Failed(reason)) = state.presence(node, wanted.image) else {
                return None;
            };
            let (name, key) = (self.round.name_of(node), &wanted.key);
            Some(match holders {
                0 => format!(
                    "no node has the image of `{key}`: {reason}; `orc up` pulls or builds it again"
                ),
                _ => format!("{name} cannot get a spare copy of the image of `{key}`: {reason}"),
            })
        })
    }

    /// Returns the nodes that should have an image, or `None` until the managers have said whether they do.
    fn keepers(&self, wanted: &Wanted<'_>) -> Option<Vec<NodeId>> {
        let (state, image) = (self.round.state, wanted.image);
        let mut managers = state.ready_managers();
        if managers.any(|node| state.presence(node, image).is_none()) {
            return None;
        }
        if self.holders_of(image).next().is_none() {
            // Only the registry can help, and managers are the most likely to have a login for it.
            return Some(state.ready_managers().collect());
        }
        let selector = Selector::of(&self.round, wanted.spec);
        let is_manager = |node: &Node| node.member.role == Role::Manager;
        let is_leaving = |node: &Node| node.member.availability == Availability::Drained;
        let fits = |node: &Node| selector.check(node).is_ok();
        // A copy helps most on a node that can take over the task. Nodes trust only managers with names.
        let is_second_choice = |node: &Node| match wanted.is_id() {
            true => is_leaving(node) || wanted.reason == Use::Runs && !fits(node),
            false => is_leaving(node) || !is_manager(node),
        };
        let holders = self.holders_of(image).filter_map(|id| state.nodes.get(&id));
        let good = holders.filter(|node| !is_second_choice(node));
        let good = Vec::from_iter(good.map(|node| node.id).take(IMAGE_COPIES));
        if good.len() == IMAGE_COPIES {
            return Some(good);
        }
        let busy = BTreeSet::from_iter(state.tasks_of(&wanted.key).map(|task| task.node));
        let mut nodes = Vec::from_iter(state.nodes.values().filter(|node| {
            let may_get = is_manager(node) || wanted.is_id() && fits(node);
            state.has_image(node.id, image)
                || may_get && node.state == NodeState::Ready && !state.is_full(node.id)
        }));
        nodes.sort_by_cached_key(|node| {
            // All releases of a service go to the same node, where they share layers.
            let lot = stable_hash(format!("{} {}", node.id, wanted.key).bytes());
            let lacks = !state.has_image(node.id, image);
            (is_second_choice(node), lacks, !busy.contains(&node.id), lot)
        });
        // A node that fails keeps trying, and the next one joins in.
        let mut missing = IMAGE_COPIES;
        let chosen = nodes.into_iter().map(|node| node.id).take_while(|node| {
            let is_needed = missing > 0;
            let has_failed = matches!(state.presence(*node, image), Some(Presence::Failed(_)));
            missing = missing.saturating_sub((!has_failed).into());
            is_needed
        });
        Some(chosen.take(2 * IMAGE_COPIES).collect())
    }
}

fn raise(needs: &mut BTreeMap<String, Need>, image: &str, need: Need) {
    let known = needs.entry(image.to_owned()).or_insert(Need::Idle);
    *known = need.max(known.clone());
}

/// Returns the id of a service's exact image, if the nodes have several kinds of processors. The node of a standalone
/// container is fixed.
fn id_among_processors<'a>(state: &State, spec: &'a ServiceSpec) -> Option<&'a str> {
    let id = spec
        .image_id
        .as_ref()?
        .single()
        .filter(|id| id.starts_with("sha256:") && spec.standalone().is_none())?;
    let mut processors = state
        .nodes
        .values()
        .map(|node| &node.description.architecture);
    let first = processors.next()?;
    processors.any(|other| other != first).then_some(id)
}

/// Returns the processor that a service's image needs, if only some nodes have it.
pub(crate) fn processor_of<'a>(state: &'a State, spec: &ServiceSpec) -> Option<&'a str> {
    let id = id_among_processors(state, spec)?;
    let found = state
        .stores
        .values()
        .find_map(|store| match store.images.get(id)? {
            Presence::Present { architecture, .. } => Some(architecture),
            _ => None,
        })?;
    let mut nodes = state.nodes.values();
    (nodes.any(|node| node.description.architecture == *found)).then_some(found.as_str())
}

/// Returns what a node with this processor needs to run the `platform` of a service.
#[must_use]
pub fn emulator_need(spec: &ServiceSpec, host: &str) -> Option<HostNeed> {
    let processor = units::processor(spec.compose.platform.as_deref()?);
    units::emulator(&processor, units::architecture(host)).map(HostNeed::Path)
}

/// Returns the emulator that a service needs. While the cluster has a node of its own kind, the service waits for that.
pub(crate) fn needed_emulator(state: &State, spec: &ServiceSpec) -> Option<HostNeed> {
    let needs = state
        .nodes
        .values()
        .map(|node| emulator_need(spec, &node.description.architecture));
    needs.reduce(|first, next| first.and(next))?
}

/// Returns whether a manager has yet to report the processor of a service's image.
pub(crate) fn awaits_processor(state: &State, spec: &ServiceSpec) -> bool {
    let is_asked = spec.one_off.is_none() && !needed::is_built_in(spec);
    let id = id_among_processors(state, spec).filter(|_| is_asked);
    id.is_some_and(|id| {
        let mut managers = state.ready_managers();
        processor_of(state, spec).is_none()
            && managers.any(|node| state.presence(node, id).is_none())
    })
}
