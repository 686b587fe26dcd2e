//! Keeps the stacks that belong to the engine: the reverse proxy and the shared dashboard. They have no history.
//!
//! They are derived from the routes and settings in the state. Their names contain a dot, so no project name or user's
//! stack pattern can match them.

use crate::apply::Step;
use crate::{ApplyStack, Event, ServiceKey, Stack, StackSpec, StopOptions};

impl Step<'_> {
    /// Creates, updates or removes these stacks after a change of routes or nodes.
    pub(crate) fn update_system_stacks(&mut self) {
        let is_of_nodes = |event: &Event| matches!(event, Event::Node(_) | Event::Membership);
        let has_node_change = self.events.iter().any(is_of_nodes);
        if has_node_change {
            self.update_dashboard();
        }
        let needs_proxy = !self.state.lookup.routes.is_empty();
        if self.state.routing.version != self.version && !(needs_proxy && has_node_change) {
            return;
        }
        let key = ServiceKey::proxy();
        if !needs_proxy {
            // It fails only if there is no such stack.
            let _ = self.remove_stack(&key.stack, false, None, &StopOptions::default());
        } else if let Ok(spec) = self.state.proxy_spec(&self.state.routing.settings) {
            // It cannot fail, because the settings were checked with the same function.
            self.keep_system_stack(&key, spec);
        }
    }

    /// Applies the spec of a stack whose only service has this key, unless nothing has changed.
    pub(crate) fn keep_system_stack(&mut self, key: &ServiceKey, spec: StackSpec) {
        let wanted = spec.services[&key.service].clone();
        let stack = self.state.stacks.get(&key.stack);
        let has_other_subnet = stack.is_some_and(|stack| stack.networks != spec.networks);
        let service = self.state.service(key);
        if !has_other_subnet && service.is_some_and(|old| !old.removing && old.spec == wanted) {
            return;
        }
        let new = || Stack::new(self.version, self.at);
        let stack = self
            .state
            .stacks
            .entry(key.stack.clone())
            .or_insert_with(new);
        (stack.removing, stack.version) = (false, self.version);
        let request = ApplyStack::new(spec);
        self.apply_service(key, &wanted, &request);
        self.apply_networks(&request);
        self.touch_stack(&key.stack);
    }
}
