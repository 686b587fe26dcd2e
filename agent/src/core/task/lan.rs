//! Keeps a container on its `macvlan` and `ipvlan` networks only while it runs.
//!
//! The namespace of a stopped container remains. With its links, it would still answer for its addresses on the LAN, where
//! another machine may have taken them over.

use super::{Container, Goal, LocalTask, NetnsState, Pending, Step, Todo};
use crate::core::action::Action;
use crate::core::context::TaskContext;

/// Whether a task's namespace has its links in these networks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum LanLinks {
    /// The namespace was found or has changed, or an action has failed.
    #[default]
    Unknown,
    Absent,
    Present,
}

impl LocalTask {
    /// Creates the links before `todo` starts a process, and removes them once nothing runs.
    pub(super) fn with_lan_links(
        &self,
        todo: Todo,
        goal: &Goal,
        context: &TaskContext<'_>,
    ) -> Todo {
        if self.lan_links != LanLinks::Present && !self.is_on_lan(context) {
            return todo;
        }
        let is_running = matches!(self.container, Container::Running { .. });
        let keeps_running = matches!(goal, Goal::Running | Goal::Prepared)
            && matches!(self.netns, NetnsState::Served(_))
            && self.stop.is_none();
        let wanted = match &todo {
            Err(next) if next.is_start() => LanLinks::Present,
            Ok(()) if is_running && keeps_running => LanLinks::Present,
            _ if is_running || self.netns == NetnsState::Absent => return todo,
            Err(Pending::Step(Step::RemoveNetns, _)) => LanLinks::Absent,
            Err(Pending::Step(..)) => return todo,
            _ => LanLinks::Absent,
        };
        match wanted {
            _ if wanted == self.lan_links => todo,
            LanLinks::Present => Step::ConnectLans.with(Action::ConnectLans(self.id)),
            _ => Step::DisconnectLans.with(Action::DisconnectLans(self.id)),
        }
    }

    fn is_on_lan(&self, context: &TaskContext<'_>) -> bool {
        let mut endpoints = self.task.iter().flat_map(|task| &task.endpoints);
        endpoints.any(|endpoint| {
            let network = context
                .assigned
                .and_then(|assigned| assigned.networks.get(&endpoint.network));
            network.is_some_and(|network| network.spec.is_lan())
        })
    }

    /// Ends the delay after a failure to create the links. Returns whether there was one.
    pub(crate) fn retry_lan_links(&mut self) -> bool {
        let is_waiting = self.lane.waits_for_parent && self.lane.retry.is_some();
        if is_waiting {
            self.lane.retry = None;
        }
        is_waiting
    }
}
