//! Finds commands that wait for something that may never happen.

use std::collections::BTreeSet;

use super::{Goal, task};
use crate::view::{StackView, TaskView};
use crate::{DesiredState, Health};

/// Returns whether one of these services needs a node that is down or has no room, or has a container that cannot be
/// killed, and no container of the stack is starting or stopping, which could change that.
#[must_use]
pub fn is_stalled(view: &StackView, names: &BTreeSet<String>, goal: Goal) -> bool {
    let needs_node = |wait: &crate::view::Wait| wait.needs_node && goal != Goal::Stopped;
    let is_stuck = |view: &TaskView| match &view.waits {
        _ if view.is_node_down && view.task.spec.is_global() && goal != Goal::Stopped => false,
        // The managers give it up, at the latest when its lease has ended.
        _ if view.is_node_down && matches!(view.task.desired, DesiredState::Remove(_)) => false,
        _ if view.task.is_stuck() => true,
        Some(wait) if goal != Goal::Stopped => needs_node(wait),
        _ => task::is_unknown(view, goal),
    };
    let is_busy = |TaskView {
                       task, is_node_down, ..
                   }: &TaskView| {
        let is_changing = match task.desired {
            DesiredState::Run if task.is_running() => task
                .container()
                .is_some_and(|c| c.health == Health::Starting),
            DesiredState::Run => {
                task.is_alive()
                    || task.status.phase < crate::Phase::Prepared && task.problem().is_none()
            }
            DesiredState::Stop(_) | DesiredState::Remove(_) => task.is_alive(),
        };
        is_changing && !is_node_down && !task.is_stuck()
    };
    let services = view.services.values();
    if services
        .flat_map(|service| service.tasks.values())
        .any(is_busy)
    {
        return false;
    }
    // A service that waits may do so for a dependency.
    let (mut selected, mut next) = (std::collections::BTreeMap::new(), Vec::from_iter(names));
    while let Some(name) = next.pop() {
        let Some(service) = view.services.get(name) else {
            continue;
        };
        let waits =
            !service.pending.is_empty() || service.tasks.values().any(|view| view.waits.is_some());
        if selected.insert(name, service).is_none() && waits && goal != Goal::Stopped {
            next.extend(service.spec.compose.depends_on.keys());
        }
    }
    selected.values().any(|service| {
        service.pending.values().any(needs_node) || service.tasks.values().any(is_stuck)
    })
}
