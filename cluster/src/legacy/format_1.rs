//! Builds a state from the objects of data format 1, which the engine has replayed with the rules of that release.

use crate::apply::Step;
use crate::{ClusterVersion, Import, Node, State, Timestamp};

/// Returns the state that release 0.1 would have built for a single machine with these objects.
pub(crate) fn format_1_state(node: Node, mut import: Import, now: Timestamp) -> State {
    let id = node.id;
    let mut state = State::with_salt(id.0);
    state.cluster_version = ClusterVersion::FIRST;
    state.nodes.insert(id, node);
    let stacks = import.stacks.iter().filter(|(_, stack)| !stack.removing);
    let stacks = stacks.map(|(name, stack)| (name.clone(), stack.config_files.clone()));
    let stacks = Vec::from_iter(stacks);
    for stack in import.stacks.values_mut() {
        stack.origin = Some(id);
        for service in stack.services.values_mut() {
            service.home = state.keeps_paths(&service.spec).then_some(id);
        }
    }
    let mut step = Step::new(&mut state, now);
    step.touch_member(id);
    step.import(import);
    for (name, config_files) in stacks {
        step.start_history(&name, config_files);
    }
    step.finish();
    state
}
