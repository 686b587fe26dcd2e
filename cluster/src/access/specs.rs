//! Checks the requests of a user before they enter the log, and lists what only a node can verify.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::trust::repository;
use super::{Action, Caller, Deployer, StackChange, StackRights, User};
use crate::apply::{conflict, conflict_with_hint};
use crate::routes::claim_of;
use crate::{
    ApplyStack, Permit, Refusal, RevisionOrigin, ServiceKey, ServiceSpec, StackName, StackSpec,
    State,
};

/// The reason why a user cannot have an attribute.
pub const NEEDS_ADMIN: &str = "can give access to the node, so it needs the role `admin`";
/// The advice for such an attribute.
pub const ADMIN_HINT: &str =
    "remove it, or ask an admin to deploy this service in a stack of its own";

/// The parts of an admitted spec that the state knows nothing about.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Unverified {
    /// The secrets, configs and bundles that are new to the stack. A digest alone must not unlock a content, so the user
    /// must have uploaded these.
    pub digests: BTreeSet<String>,
    /// The image names that are new to the stack. A node must check that anyone could pull them.
    pub images: BTreeSet<String>,
    /// The image ids that are new to the stack, each with the name that it must have on some node.
    pub image_ids: BTreeSet<(String, String)>,
    /// The services that differ from all that the stack has had, see [`StackSpec::check_well_formed`].
    pub services: BTreeSet<String>,
}

/// What remains to be done before the request of a user may enter the log.
#[derive(Debug, Default)]
pub struct Admitted {
    /// What the caller must check.
    pub unverified: Unverified,
    /// The change that the caller must then apply, which confines the stack and gives it its permissions.
    pub change: Option<Action>,
}

impl State {
    /// Checks and confines the request of a user who may deploy its stack.
    ///
    /// # Errors
    /// The request could give the user more than that stack.
    pub fn admit_stack(
        &self,
        caller: &Caller,
        user: &User,
        request: &mut ApplyStack,
    ) -> Result<Admitted, Refusal> {
        let stack = request.spec.name.clone();
        if matches!(request.note.origin, RevisionOrigin::Source { .. })
            || request
                .spec
                .services
                .values()
                .any(|spec| spec.one_off.is_some())
        {
            return Err(conflict(
                "the request is not one of `up` or `rollback`".to_owned(),
            ));
        }
        let (rights, unverified) = self.admit_for_user(caller, user, &request.spec)?;
        self.check_requested_rollback(caller, request)?;
        self.check_takeovers(user, &request.spec)?;
        let specs = request.spec.services.values().map(|spec| &**spec);
        let mut change = self.admission_change(&stack, &rights, specs);
        // The rollback of a Git-managed stack restores only what its source has deployed.
        change.take_if(|_| {
            self.owner_of(&stack).is_some()
                && !self.is_confined(&stack)
                && self.is_revision(&request.spec)
        });

        // An admin may make the stack privileged before the request is applied.
        let version = self.stacks.get(&stack).map(|stack| stack.version);
        request.expected.get_or_insert(version.unwrap_or_default());
        Ok(Admitted { unverified, change })
    }

    /// Returns whether a spec has the services and exactly the images of a revision that a source has deployed.
    fn is_revision(&self, spec: &StackSpec) -> bool {
        self.histories.get(&spec.name).is_some_and(|history| {
            history.revisions.iter().any(|revision| {
                let restored = history.restore(&spec.name, revision, Default::default());
                matches!(revision.note.origin, RevisionOrigin::Source { .. })
                    && restored.spec.services == spec.services
            })
        })
    }

    /// Returns the change that gives a stack these rights before it gets the code of a user, unless it has them.
    pub(super) fn admission_change<'a>(
        &'a self,
        stack: &StackName,
        rights: &StackRights,
        new_specs: impl Iterator<Item = &'a ServiceSpec>,
    ) -> Option<Action> {
        let old = self.rights_of(stack);
        let recreated = self.exposed_services(stack, new_specs);
        let is_needed = old != rights || !recreated.is_empty();
        let permits = rights.kept.difference(&old.kept).cloned().collect();
        let change = StackChange::Admit { permits, recreated };
        is_needed.then(|| Action::Stack {
            stack: stack.clone(),
            change,
        })
    }

    /// Does the same for the container of `orc run`. Also returns the spec as a stack with one service.
    ///
    /// # Errors
    /// The container could give the user more than its stack.
    pub fn admit_one_off(
        &self,
        caller: &Caller,
        user: &User,
        key: &ServiceKey,
        spec: ServiceSpec,
    ) -> Result<(StackSpec, Admitted), Refusal> {
        let mut alone = self.one_off_stack(key, Arc::new(spec));
        let (rights, unverified) = self.admit_for_user(caller, user, &alone)?;
        let specs = alone.services.values().map(|spec| &**spec);
        let mut change = self.admission_change(&key.stack, &rights, specs);
        // A one-off carries its own confinement, and so leaves an unconfined stack as it is.
        let joins_nothing = alone
            .services
            .values()
            .all(|spec| spec.joined_services().next().is_none());
        change.take_if(|_| joins_nothing && !self.is_confined(&key.stack));
        let has_host_access = rights.has(&Permit::host());
        for spec in alone.services.values_mut() {
            Arc::make_mut(spec).confine(crate::HostAccess::new(has_host_access));
        }
        Ok((alone, Admitted { unverified, change }))
    }

    /// Returns a stack that has only a one-off, and the networks and volumes that it uses.
    pub(crate) fn one_off_stack(&self, key: &ServiceKey, spec: Arc<ServiceSpec>) -> StackSpec {
        let mut alone = ApplyStack::empty(&key.stack).spec;
        if let Some(stack) = self.stacks.get(&key.stack) {
            alone.networks.clone_from(&stack.networks);
            alone.volumes.clone_from(&stack.volumes);
        }
        alone
            .networks
            .retain(|_, network| spec.networks.contains_key(&network.name));
        alone
            .volumes
            .retain(|_, volume| spec.volumes.values().any(|name| *name == volume.name));
        alone.services.insert(key.service.clone(), spec);
        alone
    }

    fn admit_for_user(
        &self,
        caller: &Caller,
        user: &User,
        spec: &StackSpec,
    ) -> Result<(StackRights, Unverified), Refusal> {
        let deployed = self.handover(&spec.name, &user.permits);
        let deployed = deployed.map_err(|privilege| privilege.refuse_user(&caller.name))?;
        let rights = self.admit(Deployer::User(user), spec)?;
        self.check_stack_unprivileged_despite(&deployed, caller, &spec.name)?;
        for (name, service) in &spec.services {
            self.check_unprivileged(&rights, caller, &ServiceKey::new(&spec.name, name), service)?;
        }
        Ok((rights, self.unverified(caller, spec)))
    }

    /// Refuses to move a route away from a stack that the user does not deploy.
    fn check_takeovers(&self, user: &User, spec: &StackSpec) -> Result<(), Refusal> {
        let routes = spec.services.values().flat_map(|service| service.routes());
        for claim in routes
            .filter(|route| route.takes_over)
            .map(|route| claim_of(&route))
        {
            let owners = self.claimed_routes().remove(&claim).unwrap_or_default();
            if owners.keys().any(|key| !user.deploys(&key.stack)) {
                let message = format!("the route `{claim}` belongs to another stack");
                return Err(conflict_with_hint(
                    message,
                    "`takeover` needs the role `deploy` on both stacks",
                ));
            }
        }
        Ok(())
    }

    fn unverified(&self, caller: &Caller, spec: &StackSpec) -> Unverified {
        let stack: &StackName = &spec.name;
        let known = Vec::from_iter(self.known_specs(stack));
        let known_digests = BTreeSet::from_iter(known.iter().flat_map(|spec| spec.digests()));
        let known_images = BTreeSet::from_iter(known.iter().flat_map(|spec| spec.images()));
        let known_ids = self.known_image_ids(stack);
        let mut unverified = Unverified::default();
        for (name, service) in &spec.services {
            let digests = service.digests().filter(|digest| !digest.contains('/'));
            let digests = digests.filter(|digest| !known_digests.contains(digest));
            unverified.digests.extend(digests.map(str::to_owned));
            let mut images = Vec::from_iter(service.images());
            for (name, pinned) in service.pinned_images() {
                for id in pinned.ids().filter(|id| !known_ids.contains(id)) {
                    if !id.contains('@') {
                        unverified
                            .image_ids
                            .insert((id.to_owned(), name.to_owned()));
                    } else if repository(id) != repository(name) {
                        images.push(id);
                    }
                }
            }
            images
                .retain(|image| !known_images.contains(image) && !self.is_built_for(caller, image));
            unverified
                .images
                .extend(images.into_iter().map(str::to_owned));
            if known
                .iter()
                .all(|old| (&old.compose, &old.marks) != (&service.compose, &service.marks))
            {
                unverified.services.insert(name.clone());
            }
        }
        unverified
    }
}
