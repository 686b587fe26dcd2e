//! Confines the containers of a stack.
//!
//! Invariant: only the specs of tasks and one-offs carry the confinement. Services and
//! revisions describe the Compose file, so they are the same whoever has deployed it.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::StackRights;
use crate::attributes::user_namespace::{OPTIONAL, is_requested};
use crate::{ApplyStack, HostAccess, Permit, ServiceKey, ServiceSpec, StackName, State, Task};

impl ServiceSpec {
    /// Returns whether this is the spec of a confined container.
    #[must_use]
    pub fn is_confined(&self) -> bool {
        self.marks.confinement.is_some()
    }

    /// Returns whether the service's containers must not connect to their node.
    #[must_use]
    pub fn is_kept_from_host(&self) -> bool {
        self.marks.confinement == Some(HostAccess::Denied)
    }

    /// Asks for a user namespace. The hash stays the same, so no container is replaced.
    pub fn request_user_namespace(&mut self) {
        if !is_requested(&self.compose) {
            self.compose.userns_mode = Some(OPTIONAL.to_owned());
        }
    }

    pub(crate) fn confine(&mut self, host_access: HostAccess) {
        self.request_user_namespace();
        self.marks.confinement = Some(host_access);
    }

    /// Removes what the engine has added to confine a spec.
    pub fn remove_confinement(spec: &mut Arc<Self>) {
        if spec.is_confined() {
            let spec = Arc::make_mut(spec);
            spec.marks.confinement = None;
            spec.compose.userns_mode.take_if(|mode| mode == OPTIONAL);
        }
    }

    /// Returns the services whose namespaces the containers join.
    pub(super) fn joined_services(&self) -> impl Iterator<Item = &str> {
        let modes = [
            &self.compose.network_mode,
            &self.compose.pid,
            &self.compose.ipc,
        ];
        let modes = modes.into_iter().flatten();
        modes.filter_map(|mode| mode.strip_prefix("service:"))
    }
}

impl StackRights {
    /// Returns the confinement of the stack's new containers.
    fn confinement(&self) -> Option<HostAccess> {
        self.is_confined()
            .then(|| HostAccess::new(self.has(&Permit::host())))
    }
}

impl State {
    /// Gives the spec of a new task the confinement of its stack.
    pub(crate) fn confine_task(&self, stack: &StackName, spec: &mut Arc<ServiceSpec>) {
        if let Some(confinement) = self.rights_of(&stack.original()).confinement() {
            let spec = Arc::make_mut(spec);
            spec.confine(confinement);
            if self.is_preview(stack) {
                spec.mark_as_preview();
            }
        }
    }

    /// Makes a request replace the confined containers whose stack has other rights now. Containers that are older than
    /// the confinement keep running, so that handing a stack over causes no downtime.
    pub(crate) fn recreate_if_confinement_changed(
        &self,
        rights: &StackRights,
        request: &mut ApplyStack,
    ) {
        let stack = &request.spec.name;
        let wanted = rights.confinement();
        for (name, spec) in &request.spec.services {
            let key = ServiceKey::new(stack, name);
            let Some(service) = self.service(&key).filter(|old| old.spec.hash == spec.hash) else {
                continue;
            };
            let is_outdated = |task: &Task| {
                service.is_current(task)
                    && task.spec.is_confined()
                    && task.spec.marks.confinement != wanted
            };
            if request.selects(name) && self.tasks_of(&key).any(is_outdated) {
                request.force_recreate.insert(name.clone());
                request.newer_images.remove(name);
            }
        }
    }

    /// Describes how the replacement of a task would be less confined, or differently.
    #[must_use]
    pub fn confinement_change(&self, task: &Task) -> Option<&'static str> {
        let wanted = self.rights_of(&task.service.stack.original()).confinement();
        match (task.spec.marks.confinement?, wanted) {
            (_, None) => Some("confinement lifted"),
            (HostAccess::Denied, Some(HostAccess::Granted)) => Some("access to the host granted"),
            (HostAccess::Granted, Some(HostAccess::Denied)) => Some("access to the host revoked"),
            _ => None,
        }
    }

    /// Returns the services through which a user's code could end up in an unconfined container: those whose task has
    /// not looked up its image yet, and those whose namespaces other containers join.
    pub(super) fn exposed_services<'a>(
        &'a self,
        stack: &StackName,
        new_specs: impl Iterator<Item = &'a ServiceSpec>,
    ) -> BTreeSet<String> {
        let Some(services) = self.stacks.get(stack).map(|stack| &stack.services) else {
            return BTreeSet::new();
        };
        let specs = services
            .values()
            .map(|service| &*service.spec)
            .chain(new_specs);
        let joined = BTreeSet::from_iter(specs.flat_map(ServiceSpec::joined_services));
        let exposed = services.iter().filter(|(name, service)| {
            let mut tasks = self.tasks_of(&ServiceKey::new(stack, name));
            tasks.any(|task| {
                service.is_current(task)
                    && !task.spec.is_confined()
                    && (task.container().is_none() || joined.contains(name.as_str()))
            })
        });
        exposed.map(|(name, _)| name.clone()).collect()
    }
}
