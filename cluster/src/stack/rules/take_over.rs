//! Lets a stack take over what Docker Compose has created for the same project, and keeps container names unique.
//!
//! The change that applies the stack also removes Docker Compose's containers.

use crate::apply::{Step, conflict_with_hint};
use crate::{
    ApplyStack, ComposeContainer, NetworkName, NetworkSpec, Place, Refusal, RunState, Service,
    ServiceKey, ServiceSpec, StackName, State,
};

impl State {
    /// Returns the standalone containers that a request removes.
    fn displaced(&self, request: &ApplyStack) -> Vec<ComposeContainer<'_>> {
        let containers = self.compose_containers(&request.spec.name);
        containers
            .filter(|found| !found.service.removing && request.displaces(&found.labels))
            .collect()
    }

    /// Returns whether a container that a request replaces mounts a volume.
    pub(crate) fn is_taken_over(&self, volume: &crate::VolumeName, request: &ApplyStack) -> bool {
        let mut containers = self.displaced(request).into_iter();
        containers.any(|found| {
            found
                .service
                .spec
                .volumes
                .values()
                .any(|name| name == volume)
        })
    }

    /// Refuses a request that cannot replace the project's standalone containers, or needs the name of another one.
    pub(crate) fn check_take_over(&self, request: &ApplyStack) -> Result<(), Refusal> {
        for container in self.displaced(request) {
            let name = container.name();
            let service = &container.labels.service.service;
            if request.no_recreate && request.spec.services.contains_key(service) {
                return Err(conflict_with_hint(
                    format!("cannot keep container `{name}`, which Docker Compose created"),
                    "run `orc up -d` without `--no-recreate` to replace it, or `orc start` to start it",
                ));
            }
            for (target, volume) in request.volumes_to_inherit(&container.service.spec) {
                if !request
                    .without_data
                    .contains(&Place::Volume(volume.clone()))
                {
                    return Err(conflict_with_hint(
                        format!(
                            "container `{name}` has an anonymous volume at `{target}`, and its replacement would start without that data"
                        ),
                        "run `orc up -d` in the project's directory once, which copies the data",
                    ));
                }
            }
        }
        for (name, spec, size) in request.sizes() {
            let key = ServiceKey::new(&request.spec.name, name);
            self.check_replica_names(&key, spec, size, Some(request))?;
        }
        Ok(())
    }

    /// Refuses to scale a service whose containers Docker Compose created, because both would run side by side.
    pub(crate) fn check_scale(&self, key: &ServiceKey, size: u32) -> Result<(), Refusal> {
        if let Some(container) = self.compose_replicas(key).find(|own| !own.service.removing) {
            return Err(conflict_with_hint(
                format!(
                    "Docker Compose created container `{}` of service `{}`",
                    container.name(),
                    key.service
                ),
                &format!("run `orc up -d {}` to replace it first", key.service),
            ));
        }
        self.service(key).map_or(Ok(()), |service| {
            self.check_replica_names(key, &service.spec, size, None)
        })
    }

    /// Refuses replicas whose name a standalone container has, unless the request removes that container.
    fn check_replica_names(
        &self,
        key: &ServiceKey,
        spec: &ServiceSpec,
        size: u32,
        request: Option<&ApplyStack>,
    ) -> Result<(), Refusal> {
        let standalone = self.stacks.get(&StackName::standalone());
        for other in standalone.into_iter().flat_map(|own| own.services.values()) {
            let name = other.spec.compose.container_name.as_deref();
            let name = name.unwrap_or_default();
            let is_needed = slot_named(key, spec, name).is_some_and(|slot| slot <= size);
            if is_needed && !other.removing && !request.is_some_and(|own| displaces(own, other)) {
                return Err(conflict_with_hint(
                    format!(
                        "service `{}` needs the container name `{name}`, which another container has",
                        key.service
                    ),
                    &format!("rename that container with `docker rename {name} NEW_NAME`"),
                ));
            }
        }
        Ok(())
    }

    /// Returns whether a container has this name, or will have it without a further request.
    pub(crate) fn has_container_named(&self, name: &str) -> bool {
        let mut services = self.services().filter(|(_, service)| !service.removing);
        services.any(|(key, service)| {
            slot_named(&key, &service.spec, name).is_some_and(|slot| {
                service.has_slot(slot) && *service.run_of(slot) != RunState::Absent
            })
        })
    }
}

/// Returns whether a request removes the standalone container of this service.
pub(crate) fn displaces(request: &ApplyStack, service: &Service) -> bool {
    let labels = service.spec.compose_labels();
    labels.is_some_and(|labels| request.displaces(&labels))
}

/// Returns the slot of a service whose container would have this name.
fn slot_named(key: &ServiceKey, spec: &ServiceSpec, name: &str) -> Option<u32> {
    let number = name.rsplit(['-', '_']).next()?.parse().ok();
    let mut slots = [1].into_iter().chain(number.filter(|slot| *slot > 1));
    slots.find(|slot| spec.container_name(key, *slot) == name)
}

impl Step<'_> {
    /// Removes the standalone containers that a request replaces. The scheduler starts their successors once they are
    /// gone. Returns whether there were any.
    pub(crate) fn remove_displaced(&mut self, request: &ApplyStack) -> bool {
        let displaced = self.state.displaced(request).into_iter();
        let displaced = displaced.map(|found| (found.key, found.service.clone(), found.labels));
        let displaced = Vec::from_iter(displaced);
        let has_changed = !displaced.is_empty();
        for (key, mut service, labels) in displaced {
            if !request.volumes_to_inherit(&service.spec).is_empty() {
                self.use_newest_anonymous(&labels.service, labels.slot);
            }
            service.removing = true;
            service.stop_options = request.stop_options.clone();
            self.store_service(&key, service);
        }
        has_changed
    }

    /// Makes the next task of a slot use the newest generation of its anonymous volumes, to which the caller has copied
    /// the data of a displaced container.
    fn use_newest_anonymous(&mut self, key: &ServiceKey, slot: u32) {
        let volumes = || self.state.anonymous_volumes(key, Some(slot));
        let Some(newest) = volumes().map(|(owner, _)| owner.generation).max() else {
            return;
        };
        let copies = volumes().filter(|(owner, _)| owner.generation == newest);
        let version = self.version;
        for name in Vec::from_iter(copies.map(|(_, volume)| volume.spec.name.clone())) {
            self.change_volume(&name, |volume| {
                if let Some(owner) = &mut volume.tracking.owner {
                    (owner.released, owner.detached) = (version, None);
                }
            });
        }
        if let Some(service) = crate::task::rules::decision::service_mut(self.state, key) {
            service.volume_renewals = service.volume_renewals.min(newest);
        }
    }

    /// Returns the networks that Docker Compose created for the project with a stack's name.
    pub(crate) fn compose_networks(&self, stack: &StackName) -> Vec<NetworkName> {
        let networks = self.state.networks.values();
        let networks =
            networks.filter(|network| network.stack != *stack && network.belongs_to(stack));
        networks.map(|network| network.spec.name.clone()).collect()
    }

    /// Moves a network of the standalone stack to another stack. `declared` is the network in that stack's file.
    pub(crate) fn adopt_network(
        &mut self,
        name: &NetworkName,
        stack: &StackName,
        declared: Option<&NetworkSpec>,
    ) {
        self.standalone().networks.remove(&name.0);
        self.touch_stack(&StackName::standalone());
        if let Some(network) = self.state.networks.get_mut(name) {
            network.stack = stack.clone();
            network.version = self.version;
            // Any difference would recreate the network, and with it the containers that have not changed.
            if let Some(spec) = declared.filter(|spec| spec.works_like(&network.spec)) {
                network.spec = spec.clone();
            }
        }
        self.touch_network(name);
    }
}
