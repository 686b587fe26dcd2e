//! `up --no-deps`: the stored spec keeps `depends_on`, and only the starts of that request do not wait.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::apply::Step;
use crate::task::rules::decision::service_mut;
use crate::{ApplyStack, Service, ServiceKey, ServiceSpec};

impl Service {
    /// Returns the spec with only the dependencies that its tasks wait for now.
    #[must_use]
    pub fn effective_spec(&self) -> Arc<ServiceSpec> {
        let mut spec = self.spec.clone();
        for name in &self.skipped_dependencies {
            Arc::make_mut(&mut spec).compose.depends_on.remove(name);
        }
        spec
    }
}

impl Step<'_> {
    /// Lets the starts that a request has caused skip the dependencies that it leaves out. Returns whether that is a change.
    pub(crate) fn skip_unselected_dependencies(
        &mut self,
        key: &ServiceKey,
        request: &ApplyStack,
    ) -> bool {
        let Some(service) = self.state.service(key) else {
            return false;
        };
        let mut skipped = BTreeSet::new();
        if request.partial && !request.services.is_empty() && self.state.awaits_start(key, service)
        {
            let dependencies = service.spec.compose.depends_on.keys();
            skipped.extend(dependencies.filter(|name| !request.selects(name)).cloned());
        }
        self.set_skipped_dependencies(key, skipped)
    }

    /// Makes all dependencies count again once the containers have started.
    pub(crate) fn expire_skipped_dependencies(&mut self, key: &ServiceKey) {
        if let Some(service) = self.state.service(key)
            && !service.skipped_dependencies.is_empty()
            && !self.state.awaits_start(key, service)
        {
            self.set_skipped_dependencies(key, BTreeSet::new());
        }
    }

    fn set_skipped_dependencies(&mut self, key: &ServiceKey, skipped: BTreeSet<String>) -> bool {
        let service = service_mut(self.state, key);
        let Some(service) = service.filter(|service| service.skipped_dependencies != skipped)
        else {
            return false;
        };
        service.skipped_dependencies = skipped;
        service.version = self.version;
        self.touch_allocations(key);
        true
    }
}
