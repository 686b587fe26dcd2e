//! The events that `up` reports for a dry run and for unchanged containers, which no change of the stack shows.

use api::control::ApplyStackReply;
use cluster::view::{StackView, TaskView};
use cluster::{ApplyStack, ServiceKey};
use serde_json::Value;

use super::Up;
use crate::convergence::Goal;
use crate::ops::wait::WaitCondition;
use crate::pick::tasks_of;
use crate::report::Report;
use crate::report::event::{Action, Event, Object};
use crate::report::progress::Status;

impl Up {
    /// Returns an event for each step of a plan that changes a container, a network or a volume.
    pub fn planned_events(&self, put: &ApplyStack, reply: &ApplyStackReply) -> Vec<Event> {
        let plan: Value = serde_json::from_slice(&reply.plan_json).unwrap_or_default();
        let mut events = Vec::new();
        for step in plan["steps"].as_array().into_iter().flatten() {
            let text = |key: &str| step[key].as_str().unwrap_or_default();
            let Some((object, name)) = self.planned_object(put, text("object")) else {
                continue;
            };
            let action = match text("kind") {
                "create" => Some(Action::Create),
                "replace" => Some(Action::Recreate),
                kind => Action::of_command(kind),
            };
            let is_new = matches!(action, Some(Action::Create | Action::Recreate));
            let starts = is_new && object == Object::Container && !put.no_start;
            let actions = action.into_iter().chain(starts.then_some(Action::Start));
            events.extend(actions.map(|action| object.event(&name, action, Status::Done)));
        }
        events
    }

    /// Resolves the object of a step, such as `network shop_default` or the replica `web-1`.
    fn planned_object(&self, put: &ApplyStack, text: &str) -> Option<(Object, String)> {
        match text.split_once(' ') {
            Some(("network", name)) => Some((Object::Network, name.to_owned())),
            Some(("volume", name)) => Some((Object::Volume, name.to_owned())),
            Some(("container", name)) => Some((Object::Container, name.to_owned())),
            Some(_) => None,
            None => {
                let (service, slot) = text.rsplit_once('-')?;
                let stored = || Some(&self.watch.view()?.services.get(service)?.spec);
                let spec = put.spec.services.get(service).or_else(stored)?;
                let key = ServiceKey::new(&put.spec.name, service);
                let name = spec.container_name(&key, slot.parse().ok()?);
                Some((Object::Container, name))
            }
        }
    }
}

/// Reports the containers that were running already, and those that have passed the wait for their health.
pub(super) fn report_outcome(
    view: Option<&StackView>,
    condition: &WaitCondition,
    output: &dyn Report,
) {
    let before = condition.before.as_ref();
    for name in &condition.names {
        let running = tasks_of(view, name).filter(|view| view.task.is_running());
        for view in running {
            let done = |action| Object::Container.event(&view.container_name, action, Status::Done);
            let is_same = |old: &TaskView| {
                old.task.id == view.task.id && old.task.generation == view.task.generation
            };
            if tasks_of(before, name).any(|old| is_same(old) && old.task.is_running()) {
                output.event(done(Action::Keep));
            }
            if condition.goal == Goal::Healthy {
                output.event(done(Action::AwaitHealth));
            }
        }
    }
}
