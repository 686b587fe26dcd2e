//! Compares what a service needs from its host with the answers of the nodes.

use cluster::compose_spec::{Mount, MountKind};
use cluster::{HostNeed, Node, NodeId, NodeState, Service, ServiceKey, Stack, State};

use super::filter::Reason;

/// The needs of services that restrict their nodes.
#[derive(Default)]
pub(crate) struct Needs {
    /// Each need, with the node that creates it because no node has it.
    list: Vec<(HostNeed, Option<NodeId>)>,
    /// A need that a ready node has not answered yet. Without waiting, all tasks would go to the fastest node.
    pub(crate) unanswered: Option<String>,
}

impl Needs {
    /// Adds the needs of a service. On a single machine, `orc up` has checked them.
    pub(crate) fn add(&mut self, state: &State, key: &ServiceKey, service: &Service) {
        let Some(stack) = state.cluster.as_ref().and(state.stacks.get(&key.stack)) else {
            return;
        };
        if crate::images::awaits_processor(state, &service.spec) {
            self.unanswered = Some("the architecture of its image".to_owned());
        }
        let emulator = crate::images::needed_emulator(state, &service.spec);
        let parents = state.parent_needs(&key.stack, &service.spec);
        for need in service
            .spec
            .host_needs()
            .into_iter()
            .chain(emulator)
            .chain(parents)
        {
            let nodes = || state.nodes.values();
            let exists = nodes().any(|node| node.provides(&need) == Some(true));
            if nodes().any(|node| node.state == NodeState::Ready && node.provides(&need).is_none())
            {
                self.unanswered = Some(need.to_string());
            }
            let creator = match &need {
                // The service stays on its node, whose agent reports missing paths.
                HostNeed::Path(_) if service.home.is_some() => continue,
                HostNeed::Path(path) if !exists && can_create(stack, path) => match stack.origin {
                    None => continue,
                    origin => origin,
                },
                // As on a single machine, the engine creates a cgroup that no node has.
                HostNeed::Cgroup(_) if !exists => continue,
                _ => None,
            };
            self.list.push((need, creator));
        }
    }

    /// Checks whether a node meets all needs.
    pub(crate) fn check(&self, node: &Node) -> Result<(), Reason> {
        let mut list = self.list.iter();
        let missing = list
            .find(|(need, creator)| node.provides(need) != Some(true) && *creator != Some(node.id));
        missing.map_or(Ok(()), |(need, _)| Err(Reason::Lacks(need.clone())))
    }
}

/// Returns whether a stack creates a missing path: as the source of a mount, or by writing to a directory above it.
fn can_create(stack: &Stack, path: &str) -> bool {
    let creates = |mount: &Mount| match mount
        .source
        .as_deref()
        .and_then(|source| path.strip_prefix(source))
    {
        Some("") => mount.creates_source(),
        Some(below) => below.starts_with('/') && !mount.read_only,
        None => false,
    };
    let mounts = stack
        .services
        .values()
        .flat_map(|service| &service.spec.compose.volumes);
    mounts
        .filter(|mount| mount.kind == MountKind::Bind)
        .any(creates)
}
