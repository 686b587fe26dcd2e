//! The rights of users and restricted sources in release 0.4, whose specs carried their own confinement.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::access::Guest;
use crate::apply::conflict;
use crate::{ApplyStack, HostAccess, Permit, Refusal, ServiceKey, ServiceSpec, State, attributes};

impl State {
    /// Marks the specs in the request of a restricted source as confined.
    pub(super) fn confine_restricted(&self, source: &str, request: &mut ApplyStack) {
        let Some(guest) = Guest::source(self, source) else {
            return;
        };
        for spec in request.spec.services.values_mut().map(Arc::make_mut) {
            spec.marks.confinement = Some(HostAccess::new(guest.has(&Permit::host())));
            if guest.preview().is_some() {
                spec.mark_as_preview();
            }
        }
        self.recreate_if_host_access_changes(request);
    }

    fn recreate_if_host_access_changes(&self, request: &mut ApplyStack) {
        for (name, spec) in &request.spec.services {
            let Some(old) = self.service(&ServiceKey::new(&request.spec.name, name)) else {
                continue;
            };
            let was_confined = attributes::user_namespace::is_requested(&old.spec.compose);
            let has_changed = old.spec.is_kept_from_host() != spec.is_kept_from_host();
            if was_confined && has_changed && old.spec.hash == spec.hash && request.selects(name) {
                request.force_recreate.insert(name.clone());
                request.newer_images.remove(name);
            }
        }
    }

    /// Refuses an image that a user may have built.
    pub(super) fn check_images_not_planted(&self, request: &ApplyStack) -> Result<(), Refusal> {
        // The copy that tests a backup runs the images of its own stack.
        if self.users.is_empty() || request.spec.name.is_copy() {
            return Ok(());
        }
        let stack = &request.spec.name;
        let known = BTreeSet::from_iter(self.known_specs(stack).flat_map(ServiceSpec::images));
        for (service, spec) in &request.spec.services {
            let is_privileged = || {
                self.privilege(&ServiceKey::new(stack, service), spec)
                    .is_some()
            };
            for permit in spec
                .images()
                .filter(|image| !known.contains(image))
                .map(Permit::for_build)
            {
                let mut builders = self.users.values().filter(|user| user.has(&permit));
                if builders.any(|user| !user.deploys(stack) || is_privileged()) {
                    return Err(conflict(format!("a user may have built `{}`", permit.name)));
                }
            }
        }
        Ok(())
    }
}
