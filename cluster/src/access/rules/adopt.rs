//! Gives a stack the confinement that its specs carry.

use std::collections::BTreeSet;

use super::rights::has_image_names;
use crate::access::{Confinement, Guest};
use crate::apply::Step;
use crate::{Permit, ServiceKey, ServiceSpec, StackName};

impl Step<'_> {
    /// Moves the confinement from the specs of a stack to the stack itself. Specs carry it up to cluster version 0.4, and
    /// the tasks of a machine that joins do, too.
    ///
    /// The stack keeps only what it runs with now. Everyone who can deploy it could reach that with `orc exec` already.
    pub(crate) fn adopt_confinement(&mut self, stack: &StackName) {
        let state = &*self.state;
        let running = state.running_spec(stack);
        let history = state
            .histories
            .get(stack)
            .filter(|_| running.services.is_empty());
        let last = history.iter().flat_map(|history| {
            history
                .newest()
                .into_iter()
                .flat_map(|newest| history.services(newest))
        });
        let tasks = running
            .services
            .keys()
            .flat_map(|name| state.tasks_of(&ServiceKey::new(stack, name)));
        let specs = Vec::from_iter(
            running
                .services
                .values()
                .chain(last.map(|(_, spec, _)| spec)),
        );
        let mut marks = BTreeSet::from_iter(tasks.map(|task| task.spec.marks.confinement));
        if marks.is_empty() || specs.iter().any(|spec| spec.is_confined()) {
            marks.extend(specs.iter().map(|spec| spec.marks.confinement));
        }
        let is_restricted = state
            .owner_of(stack)
            .is_some_and(|(source, ..)| Guest::source(state, source).is_some());
        let mut images = running.services.values().flat_map(|spec| spec.images());
        let runs_user_image =
            images.any(|image| state.owner_of_image(&Permit::for_build(image)).is_some());
        let mut rights = state.rights_of(stack).clone();
        let has_user_code =
            marks.iter().any(Option::is_some) || runs_user_image || has_image_names(&rights);
        if has_user_code && let Ok(kept) = state.handover(stack, &BTreeSet::new()) {
            rights = kept;
            let has_host =
                marks.contains(&None) || marks.contains(&Some(crate::HostAccess::Granted));
            rights.kept.retain(|permit| *permit != Permit::host());
            rights.keep(has_host.then(Permit::host));
            if is_restricted || state.known_specs(stack).any(|spec| spec.marks.is_preview) {
                rights.confinement = Confinement::OfSource;
            }
        }
        // A stack with a privileged service cannot be confined, so its other services keep what their specs say.
        if rights.is_confined() {
            self.remove_confinement_from_specs(stack);
        }
        self.store_rights(stack, rights);
    }

    fn remove_confinement_from_specs(&mut self, stack: &StackName) {
        let services = self
            .state
            .stacks
            .get(stack)
            .into_iter()
            .flat_map(|stack| &stack.services);
        let marked = services.filter(|(_, service)| {
            service.spec.one_off.is_none() && service.specs().any(|spec| spec.is_confined())
        });
        for (name, mut service) in
            Vec::from_iter(marked.map(|(name, service)| (name.clone(), service.clone())))
        {
            let previous = service
                .update
                .as_mut()
                .map(|update| &mut update.previous_spec);
            let former = service.former.as_mut().map(|former| &mut former.spec);
            for spec in [&mut service.spec]
                .into_iter()
                .chain(previous)
                .chain(former)
            {
                ServiceSpec::remove_confinement(spec);
            }
            self.store_service(&ServiceKey::new(stack, &name), service);
        }
        let is_marked = self
            .state
            .histories
            .get(stack)
            .is_some_and(|history| history.specs.values().any(|spec| spec.is_confined()));
        if is_marked && let Some(history) = self.state.histories.get_mut(stack) {
            history
                .specs
                .values_mut()
                .for_each(ServiceSpec::remove_confinement);
        }
    }
}
