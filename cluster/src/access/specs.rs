//! Applies the rules of restricted sources to the specs that a user sends.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Caller, Guest, User};
use crate::apply::{conflict, conflict_with_hint};
use crate::attributes::{self, user_namespace};
use crate::routes::claim_of;
use crate::trust::repository;
use crate::{
    ApplyStack, Refusal, RevisionOrigin, ServiceKey, ServiceSpec, StackName, StackSpec, State,
    pinned,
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

/// Returns an attribute through which the containers of a service can reach their node.
pub(super) fn node_access(spec: &ServiceSpec) -> Option<String> {
    let found = attributes::of_service(&spec.compose).into_iter();
    found
        .filter(|found| !found.is_of_build())
        .map(|found| found.attribute())
        .next()
}

#[doc(hidden)]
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
    ) -> Result<Unverified, Refusal> {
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
        let guest = Guest::user(self, &caller.name, user);
        let unverified = self.admit_spec(caller, &guest, &mut request.spec)?;
        self.check_requested_rollback(caller, request)?;
        self.check_takeovers(user, &request.spec)?;
        guest.recreate_if_host_access_changes(request);
        // An admin may make the stack privileged before the request arrives in the log.
        let version = self.stacks.get(&stack).map(|stack| stack.version);
        request.expected.get_or_insert(version.unwrap_or_default());
        Ok(unverified)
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
    ) -> Result<(StackSpec, Unverified), Refusal> {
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
        alone.services.insert(key.service.clone(), Arc::new(spec));
        let unverified =
            self.admit_spec(caller, &Guest::user(self, &caller.name, user), &mut alone)?;
        Ok((alone, unverified))
    }

    fn admit_spec(
        &self,
        caller: &Caller,
        guest: &Guest<'_>,
        spec: &mut StackSpec,
    ) -> Result<Unverified, Refusal> {
        if let Some(found) = attributes::of_stack(spec)
            .iter()
            .find(|found| !found.is_of_build())
        {
            let message = format!("{}: `{}` {NEEDS_ADMIN}", found.object(), found.attribute());
            return Err(conflict_with_hint(message, ADMIN_HINT));
        }
        for (name, service) in &spec.services {
            if let Some(attribute) = user_namespace::obstacles(&service.compose).next() {
                let message = format!(
                    "service `{name}`: `{attribute}` needs the host's user namespace, and so the role `admin`"
                );
                return Err(conflict_with_hint(message, ADMIN_HINT));
            }
        }
        self.check_stack_unprivileged(caller, &spec.name)?;
        guest.check_objects(spec)?;
        for (name, service) in &mut spec.services {
            let key = ServiceKey::new(&spec.name, name);
            self.check_unprivileged(caller, &key, service)?;
            if !user_namespace::is_requested(&service.compose) {
                Arc::make_mut(service).compose.userns_mode =
                    Some(user_namespace::OPTIONAL.to_owned());
            }
            guest.mark_host_access(service);
        }
        Ok(self.unverified(caller, spec))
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
            let main_image = service.compose.image.clone().unwrap_or_default();
            let ids = service.image_id.iter().flat_map(|ids| pinned::images(ids));
            for id in ids.filter(|id| !known_ids.contains(id)) {
                if !id.contains('@') {
                    unverified
                        .image_ids
                        .insert((id.to_owned(), main_image.clone()));
                } else if repository(id) != repository(&main_image) {
                    images.push(id);
                }
            }
            images
                .retain(|image| !known_images.contains(image) && !self.is_built_for(caller, image));
            unverified
                .images
                .extend(images.into_iter().map(str::to_owned));
            if known.iter().all(|old| old.compose != service.compose) {
                unverified.services.insert(name.clone());
            }
        }
        unverified
    }
}
