//! Changes the permissions and the confinement of stacks.

use std::collections::BTreeSet;

use crate::access::{
    AuditEntry, AuditResult, Confinement, Deployer, ENGINE, Guest, StackChange, StackRights, User,
};
use crate::apply::{Step, conflict, conflict_with_hint};
use crate::source::permit::Kind;
use crate::{
    ApplyStack, ClusterVersion, Event, Permit, Refusal, ServiceKey, ServiceSpec, StackName,
    StackSpec, State, limits,
};

impl State {
    /// Does the same as [`State::admit`], and checks the limits. Earlier releases made their checks before the log.
    pub(crate) fn admit_within_limits(
        &self,
        deployer: Deployer<'_>,
        spec: &StackSpec,
    ) -> Result<StackRights, Refusal> {
        if self.predates(ClusterVersion::V0_5) {
            return Ok(StackRights::default());
        }
        let rights = self.admit(deployer, spec)?;
        self.check_rights_limits(&spec.name, &rights)
            .map(|()| rights)
    }

    /// Admits a request, and prepares it for the rights that its stack has afterward.
    pub(crate) fn admit_request(
        &self,
        deployer: Deployer<'_>,
        request: &mut ApplyStack,
    ) -> Result<StackRights, Refusal> {
        let rights = self.admit_within_limits(deployer, &request.spec)?;
        if rights.is_confined() || rights.confinement == Confinement::Lifted {
            let is_preview = match deployer {
                // The source owns the stack only after its first request.
                Deployer::Source(name) => self
                    .sources
                    .get(name)
                    .is_some_and(|source| source.preview.is_some()),
                _ => self.is_preview(&request.spec.name),
            };
            for spec in request.spec.services.values_mut() {
                ServiceSpec::remove_confinement(spec);
                if is_preview {
                    std::sync::Arc::make_mut(spec).mark_as_preview();
                }
            }
            self.recreate_if_confinement_changed(&rights, request);
        }
        Ok(rights)
    }

    fn check_rights_limits(&self, stack: &StackName, rights: &StackRights) -> Result<(), Refusal> {
        if rights.permits().count() > limits::PERMITS {
            return Err(conflict_with_hint(
                format!("a stack can have at most {} permissions", limits::PERMITS),
                &format!("remove some with `orc access revoke --stack {stack}`"),
            ));
        }
        let is_new = !self.rights.contains_key(stack) && *rights != StackRights::default();
        match is_new && self.rights.len() >= limits::STACKS_WITH_RIGHTS {
            true => Err(conflict_with_hint(
                format!(
                    "at most {} stacks can be confined or have permissions",
                    limits::STACKS_WITH_RIGHTS
                ),
                "`orc access ls --stacks` lists them; revoke the permissions of a removed one, and run `orc access unconfine`",
            )),
            false => Ok(()),
        }
    }
}

impl Step<'_> {
    /// Stores the rights of a stack, and records what it has gained without a grant.
    pub(crate) fn store_rights(&mut self, stack: &StackName, mut rights: StackRights) {
        let mut pulled_at = std::mem::take(&mut rights.pulled_at);
        pulled_at.retain(|name, _| rights.has(&Permit::new(Kind::Build, name)));
        rights.pulled_at = pulled_at;
        let old = self.state.rights_of(stack);
        if *old == rights {
            return;
        }
        let gained = rights
            .kept
            .iter()
            .filter(|permit| !old.has(permit) && permit.kind != Kind::Build);
        let gained = Vec::from_iter(gained.map(Permit::to_string)).join(" ");
        let is_newly_confined = rights.is_confined() && !old.is_confined();
        if rights.confinement == Confinement::On && (is_newly_confined || !gained.is_empty()) {
            let action = if is_newly_confined {
                "confine"
            } else {
                "keep permissions"
            };
            self.audit(AuditEntry::new(
                ENGINE,
                action,
                Some(stack),
                &gained,
                AuditResult::Accepted,
            ));
        }
        match rights == StackRights::default() {
            true => self.state.rights.remove(stack),
            false => self.state.rights.insert(stack.clone(), rights),
        };
        self.events.insert(Event::Access);
    }

    /// Stores rights that are smaller than before. A request that was checked against the old ones is stale then.
    fn reduce_rights(&mut self, name: &StackName, rights: StackRights) {
        if *self.state.rights_of(name) != rights
            && let Some(stack) = self.state.stacks.get_mut(name)
        {
            stack.version = self.version;
            self.touch_stack(name);
        }
        self.store_rights(name, rights);
    }

    pub(crate) fn change_stack_rights(
        &mut self,
        stack: &StackName,
        change: StackChange,
    ) -> Result<(), Refusal> {
        if !compose_spec::is_project_name(&stack.0) || stack.0.len() > limits::STACK_NAME_BYTES {
            return Err(conflict(format!(
                "`{}` is not the name of a stack",
                stack.0.escape_debug()
            )));
        }
        let mut rights = self.state.rights_of(stack).clone();
        match change {
            StackChange::Grant(permits) => {
                self.check_names_are_free(stack, &permits)?;
                self.state.check_nested_paths(permits.iter().cloned())?;
                let is_lifted = rights.confinement == Confinement::Lifted;
                rights.kept.retain(|permit| !permits.contains(permit));
                rights.granted.extend(permits);
                self.state.check_rights_limits(stack, &rights)?;
                self.store_rights(stack, rights);
                if !is_lifted {
                    self.hand_over(stack, &BTreeSet::new());
                }
            }
            StackChange::Revoke(permits) => {
                if let Some(missing) = permits
                    .iter()
                    .find(|permit| !remove_covered(&mut rights, permit))
                {
                    return Err(conflict_with_hint(
                        format!("stack `{stack}` does not have the permission `{missing}`"),
                        "`orc access ls --stacks` lists the permissions of all stacks",
                    ));
                }
                self.reduce_rights(stack, rights);
            }
            StackChange::Unconfine => self.unconfine(stack)?,
            StackChange::ReserveImages(names) => {
                self.check_names_are_free(stack, &names)?;
                rights.keep(names);
                self.state.check_rights_limits(stack, &rights)?;
                self.store_rights(stack, rights);
            }
            StackChange::RecordPulls(names) => {
                let pulls = names.into_iter().map(|name| (name, self.at));
                rights.pulled_at.extend(pulls);
                self.store_rights(stack, rights);
            }
            StackChange::Admit { permits, recreated } => {
                self.check_names_are_free(stack, &permits)?;
                rights = self.state.handover(stack, &permits)?;
                rights.keep(permits);
                self.state.check_rights_limits(stack, &rights)?;
                self.store_rights(stack, rights);
                for key in recreated.iter().map(|name| ServiceKey::new(stack, name)) {
                    if let Some(mut service) = self.state.service(&key).cloned() {
                        service.force_update += 1;
                        self.store_service(&key, service);
                    }
                }
            }
        }
        Ok(())
    }

    fn check_names_are_free(
        &self,
        stack: &StackName,
        permits: &BTreeSet<Permit>,
    ) -> Result<(), Refusal> {
        for name in permits.iter().filter(|permit| permit.kind == Kind::Build) {
            if let Some(owner) = self
                .state
                .owner_of_image(name)
                .filter(|owner| *owner != stack)
            {
                return Err(conflict(format!(
                    "the image name `{}` belongs to stack `{owner}`",
                    name.name
                )));
            }
        }
        Ok(())
    }

    fn unconfine(&mut self, stack: &StackName) -> Result<(), Refusal> {
        let owner = self.state.owner_of(stack).map(|(source, ..)| source);
        if let Some(source) = owner.filter(|source| Guest::source(self.state, source).is_some()) {
            let hint = match self.state.is_preview(stack) {
                true => "previews are always confined".to_owned(),
                false => format!("run `orc git set {source} --restricted=false`"),
            };
            return Err(conflict_with_hint(
                format!("stack `{stack}` belongs to a restricted source"),
                &hint,
            ));
        }
        let mut rights = self.state.rights_of(stack).clone();
        rights.confinement = Confinement::Lifted;
        // A later handover starts from what the stack uses then.
        rights.kept.retain(|permit| permit.kind == Kind::Build);
        if !self.state.known_stacks().contains(stack) {
            if !self.state.rights.contains_key(stack) {
                return Err(Refusal::NotFound {
                    object: format!("stack `{stack}`"),
                });
            }
            // Its images may still exist, so their names stay reserved.
            rights.confinement = Confinement::Off;
        }
        self.state.check_rights_limits(stack, &rights)?;
        self.reduce_rights(stack, rights);
        Ok(())
    }

    /// Confines an existing stack that a user can deploy, unless it has a privileged service. A Git-managed stack gets
    /// its code from its source, whatever roles people have on it.
    pub(crate) fn hand_over(&mut self, stack: &StackName, given: &BTreeSet<Permit>) {
        let state = &*self.state;
        let is_due = !state.is_confined(stack)
            && state.stacks.contains_key(stack)
            && state.owner_of(stack).is_none()
            && state.deployers_of(stack).next().is_some();
        if is_due
            && let Ok(rights) = state.handover(stack, given)
            && state.check_rights_limits(stack, &rights).is_ok()
        {
            self.store_rights(stack, rights);
        }
    }

    /// Gives `host:services` to the stacks that a user deploys. No spec shows that it needs this permission.
    pub(crate) fn allow_host_access(&mut self, user: &User) {
        for stack in self.stacks_with_rights(user) {
            let mut rights = self.state.rights_of(&stack).clone();
            rights.keep((rights.confinement == Confinement::On).then(Permit::host));
            self.store_rights(&stack, rights);
        }
    }

    /// Removes permissions from the stacks that a user deploys.
    pub(crate) fn revoke_from_stacks(&mut self, user: &User, permits: &BTreeSet<Permit>) {
        for stack in self.stacks_with_rights(user) {
            let mut rights = self.state.rights_of(&stack).clone();
            for permit in permits {
                remove_covered(&mut rights, permit);
            }
            self.reduce_rights(&stack, rights);
        }
    }

    /// Keeps a user who has lost a stack from reaching its objects through the permissions that another has kept. Only
    /// what that stack uses now stays.
    pub(crate) fn return_borrowed_objects(&mut self, before: &User, after: &User) {
        for stack in self.stacks_with_rights(after) {
            let in_use = self.state.needs_of(&self.state.running_spec(&stack));
            let mut rights = self.state.rights_of(&stack).clone();
            rights.kept.retain(|permit| {
                let is_lost = self.state.owns_object(before, permit)
                    && !self.state.owns_object(after, permit);
                !is_lost || in_use.contains(permit)
            });
            self.reduce_rights(&stack, rights);
        }
    }

    fn stacks_with_rights(&self, user: &User) -> Vec<StackName> {
        self.state
            .rights
            .keys()
            .filter(|stack| user.deploys(stack))
            .cloned()
            .collect()
    }

    /// Ends the confinement that a source has given to its stacks, unless users build images for them, too.
    pub(crate) fn unconfine_stacks_of_source(&mut self, stacks: Vec<StackName>) {
        for stack in stacks {
            let mut rights = self.state.rights_of(&stack).clone();
            if rights.confinement == Confinement::OfSource && !has_image_names(&rights) {
                (rights.confinement, rights.kept) = Default::default();
                self.store_rights(&stack, rights);
            }
        }
    }

    /// Forgets the rights of previews and other stacks of sources once nothing can bring their code back.
    pub(crate) fn forget_unused_rights(&mut self) {
        let state = &*self.state;
        let unused = state.rights.iter().filter(|(stack, rights)| {
            rights.confinement == Confinement::OfSource
                && rights.granted.is_empty()
                && !has_image_names(rights)
                && !state.stacks.contains_key(*stack)
                && !state.histories.contains_key(*stack)
        });
        for stack in Vec::from_iter(unused.map(|(stack, _)| stack.clone())) {
            self.state.rights.remove(&stack);
        }
    }
}

pub(crate) fn has_image_names(rights: &StackRights) -> bool {
    rights.permits().any(|permit| permit.kind == Kind::Build)
}

/// Removes a permission and all that it includes. Returns whether there were any.
fn remove_covered(rights: &mut StackRights, permit: &Permit) -> bool {
    let count = rights.permits().count();
    rights.granted.retain(|held| !permit.covers(held));
    rights.kept.retain(|held| !permit.covers(held));
    rights.permits().count() < count
}
