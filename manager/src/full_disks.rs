//! Knows which nodes have a full disk, and refuses to let the state grow while most voters have one.
//!
//! The files of a manager own enough blocks for a log of small entries, which is compacted all the time. Only a growing
//! state could use them up, and no removal could be stored then.

use std::collections::BTreeSet;
use std::path::PathBuf;

use cluster::{
    ApplyStack, ChangeKind, ContainerAction, MembershipAction, NodeId, Refusal, ResourceAction,
    ServiceKey, SourceAction, State,
};
use host_ops::space;
use tokio::sync::watch;

use crate::core::ManagerCore;

/// The nodes whose data directory has no space left. Only the leader knows about other nodes.
#[derive(Clone, Debug)]
pub struct FullDisks {
    pub(crate) own_node: NodeId,
    pub(crate) directory: PathBuf,
    /// The nodes whose agents have reported it, and this one while it cannot write its log.
    pub(crate) reported: watch::Sender<BTreeSet<NodeId>>,
}

impl FullDisks {
    /// Returns the nodes. The own disk is measured now, because the agent of an idle machine rarely does.
    #[must_use]
    pub fn nodes(&self) -> BTreeSet<NodeId> {
        let mut nodes = self.reported.borrow().clone();
        if space::is_full(&self.directory) {
            nodes.insert(self.own_node);
        }
        nodes
    }

    /// Returns a receiver that changes with the reports.
    #[must_use]
    pub fn reports(&self) -> watch::Receiver<BTreeSet<NodeId>> {
        self.reported.subscribe()
    }

    /// Checks that a quorum has room for a change.
    pub(crate) fn check(&self, core: &ManagerCore, kind: &ChangeKind) -> Result<(), Refusal> {
        if !enlarges(core.state(), kind) {
            return Ok(());
        }
        let is_full = |node: &NodeId| match *node == self.own_node {
            true => space::is_full(&self.directory) && space::refuses_new_files(&self.directory),
            false => self.reported.borrow().contains(node),
        };
        let voters = &core.members().voters;
        let nodes = voters.iter().copied().map(NodeId::of_member);
        let full = Vec::from_iter(nodes.filter(is_full));
        if full.len() * 2 < voters.len() {
            return Ok(());
        }
        let state = core.state();
        let names = Vec::from_iter(
            full.iter()
                .filter_map(|node| Some(state.nodes.get(node)?.name())),
        );
        let (place, flag) = match (&state.cluster, names.first()) {
            (Some(_), Some(first)) => (
                format!(" on {}", names.join(", ")),
                format!(" --node {first}"),
            ),
            _ => Default::default(),
        };
        Err(Refusal::Conflict {
            message: format!("the disk is full{place} (No space left on device)"),
            hint: Some(hint(&flag)),
        })
    }
}

/// Returns how to free space. `flag` selects a node.
pub(crate) fn hint(flag: &str) -> String {
    format!(
        "see `orc df`; then run `orc image prune --all --cache{flag}`, or remove a stack or a volume"
    )
}

/// Returns why a manager without others accepts no change at all: its files own no more blocks.
pub(crate) fn log_is_full(may_be_applied: bool) -> Refusal {
    let effect = match may_be_applied {
        true => "; the change will be applied once there is space",
        false => "",
    };
    Refusal::Conflict {
        message: format!("the disk is full (No space left on device){effect}"),
        hint: Some(
            "delete some files on that disk, for example in a volume, or enlarge it".to_owned(),
        ),
    }
}

/// Returns whether a change adds something of which users can have any amount.
fn enlarges(state: &State, kind: &ChangeKind) -> bool {
    match kind {
        ChangeKind::Once(_, kind) => enlarges(state, kind),
        ChangeKind::ApplyStack(request) => adds_containers(state, request),
        ChangeKind::Scale { replicas } => replicas.iter().any(|(key, wanted)| {
            let service = state.service(key);
            service.is_some_and(|service| *wanted > service.replicas)
        }),
        ChangeKind::SetSource { action, .. } => matches!(**action, SourceAction::Follow(_)),
        ChangeKind::Membership(MembershipAction::SetNode {
            labels, resources, ..
        }) => labels
            .values()
            .chain(resources.values())
            .any(Option::is_some),
        ChangeKind::CreateOneOff { .. }
        | ChangeKind::Membership(MembershipAction::Import { .. })
        | ChangeKind::SetResource(
            ResourceAction::CreateNetwork(_)
            | ResourceAction::CreateVolume(_)
            | ResourceAction::CreateFile { .. }
            | ResourceAction::UpdateFile { .. }
            | ResourceAction::Container(_, ContainerAction::Create { .. }),
        ) => true,
        _ => false,
    }
}

/// Returns whether a request needs new containers. Commands also use it to remove services and replicas.
fn adds_containers(state: &State, request: &ApplyStack) -> bool {
    let is_selected =
        |name: &String| request.services.is_empty() || request.services.contains(name);
    let mut selected = request
        .spec
        .services
        .iter()
        .filter(|(name, _)| is_selected(name));
    selected.any(|(name, spec)| {
        let Some(service) = state.service(&ServiceKey::new(&request.spec.name, name)) else {
            return true;
        };
        if service.spec.hash_of_file() != spec.hash_of_file()
            || request.force_recreate.contains(name)
        {
            return true;
        }
        let replicas = request.scale.get(name).copied();
        replicas.unwrap_or_else(|| spec.replicas()) > service.replicas
    })
}
