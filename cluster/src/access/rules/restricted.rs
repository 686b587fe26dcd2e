//! Keeps a restricted source to what it owns or has a permit for, and keeps other stacks out of what untrusted ones have created.

use std::collections::BTreeSet;

use crate::access::Guest;
use crate::apply::{conflict, conflict_with_hint};
use crate::source::permit::Kind;
use crate::{
    ApplyStack, NetworkSpec, Permit, Refusal, RevisionOrigin, ServiceKey, StackName, StackSpec,
    State, attributes, has_source_tag,
};

impl State {
    /// Checks the spec of a source.
    ///
    /// # Errors
    /// The source is restricted, and the spec has an attribute or an object that it must not use.
    pub fn check_restricted(&self, source: &str, spec: &StackSpec) -> Result<(), Refusal> {
        let Some(guest) = Guest::source(self, source) else {
            return Ok(());
        };
        let unpermitted = self.unpermitted_stack(spec);
        if let Some(found) = attributes::of_stack(&unpermitted).first() {
            return Err(conflict(found.refusal()));
        }
        for (name, service) in &unpermitted.services {
            if let Some(attribute) = attributes::user_namespace::obstacles(&service.compose).next()
            {
                return Err(conflict(format!(
                    "service `{name}`: `{attribute}` needs the host's user namespace, and the source is restricted"
                )));
            }
        }
        if let Some(preview) = guest.preview() {
            self.check_preview(preview, spec)?;
        }
        guest.check_objects(spec)
    }

    /// Like [`State::check_restricted`], for a network of `orc.yaml`, which belongs to no stack.
    ///
    /// # Errors
    /// The source is restricted, and lacks a permit for the network or its subnets.
    pub fn check_shared_network(&self, source: &str, spec: &NetworkSpec) -> Result<(), Refusal> {
        let mut stack = ApplyStack::empty(&StackName::standalone()).spec;
        stack.networks.insert(spec.name.0.clone(), spec.clone());
        self.check_restricted(source, &stack)
    }

    /// Returns the names of the images that the stacks of others build, or have built.
    #[must_use]
    pub fn images_built_by_others(&self, source: &str) -> BTreeSet<&str> {
        self.images_built_outside(|stack| {
            (self.owner_of(stack)).is_some_and(|(owner, ..)| owner == source)
        })
    }

    pub(crate) fn images_built_outside(
        &self,
        is_own: impl Fn(&StackName) -> bool,
    ) -> BTreeSet<&str> {
        let others = self.histories.iter().filter(|(stack, _)| !is_own(stack));
        let specs = others.flat_map(|(_, history)| history.specs.values());
        let built = specs.filter_map(|spec| {
            let image = spec.compose.image.as_deref()?;
            (spec.compose.build.is_some() || has_source_tag(image)).then_some(image)
        });
        built.collect()
    }

    /// Returns whether a stack has data that outlives it.
    pub(crate) fn has_leftovers(&self, stack: &StackName) -> bool {
        self.volumes.values().any(|volume| volume.stack == *stack)
    }

    /// Returns whether a new stack with this name would take over volumes, or containers that Docker Compose created.
    pub(crate) fn would_inherit(&self, stack: &StackName) -> bool {
        self.volumes.values().any(|volume| self.owns(stack, volume))
            || self.compose_containers(stack).next().is_some()
    }

    /// Refuses a file that declares a stack, network or volume as its own, while an untrusted stack has that name. With
    /// `external: true`, the user knows that it exists.
    pub(crate) fn check_not_planted(&self, request: &ApplyStack) -> Result<(), Refusal> {
        let (name, running) = (&request.spec.name, self.stacks.get(&request.spec.name));
        let own = match &request.note.origin {
            RevisionOrigin::Source { source, .. } => Some(source.as_str()),
            _ => (self.owner_of(name)).map(|(source, ..)| source.as_str()),
        };
        let sources = self
            .sources
            .keys()
            .filter(|source| Some(source.as_str()) != own);
        let sources = sources.filter_map(|source| Some((source, Guest::source(self, source)?)));
        let sources = Vec::from_iter(sources);
        let permit = Permit::new(Kind::Stack, &name.0);
        if let Some((source, _)) = sources
            .iter()
            .find(|(_, guest)| running.is_none() && guest.has(&permit))
        {
            return Err(conflict_with_hint(
                format!(
                    "stack `{name}` and its volumes belong to the restricted source `{source}`"
                ),
                &format!(
                    "choose another name, or take them over with `orc git revoke {source} {permit}`"
                ),
            ));
        }

        let users = self.users.iter().filter(|(_, user)| !user.deploys(name));
        let users = users.map(|(name, user)| Guest::user(self, name, user));
        let guests = Vec::from_iter(sources.into_iter().map(|(_, guest)| guest).chain(users));
        let check =
            |object, owner, users| self.check_trusted((name, &guests), object, owner, users);
        // A stack keeps what it uses already.
        for spec in request.spec.networks.values() {
            let is_used =
                running.is_some_and(|own| own.networks.values().any(|own| own.name == spec.name));
            let is_claimed = !is_used && !spec.compose.external && !spec.name.is_shared();
            if let Some(found) = self.networks.get(&spec.name).filter(|_| is_claimed) {
                let users = self.services_in(&spec.name).cloned().collect();
                check(format!("network `{}`", spec.name), &found.stack, users)?;
            }
        }
        for spec in request.spec.volumes.values() {
            let is_used =
                running.is_some_and(|own| own.volumes.values().any(|own| own.name == spec.name));
            if let Some(found) = self
                .volumes
                .get(&spec.name)
                .filter(|_| !is_used && !spec.compose.external)
            {
                check(
                    format!("volume `{}`", spec.name),
                    &found.stack,
                    self.users_of_volume(&spec.name),
                )?;
            }
        }
        Ok(())
    }

    /// Refuses an object to a stack if one of the guests owns it, or if a worker has brought one of its users.
    fn check_trusted(
        &self,
        (stack, guests): (&StackName, &[Guest<'_>]),
        object: String,
        owner: &StackName,
        users: Vec<ServiceKey>,
    ) -> Result<(), Refusal> {
        let is_brought = |key: &&ServiceKey| {
            key.stack != *stack
                && self
                    .service(key)
                    .is_some_and(|own| own.spec.brought_by().is_some())
        };
        let guest = guests
            .iter()
            .find(|guest| owner != stack && guest.owns(owner));
        let message = match (guest, users.iter().find(is_brought)) {
            (Some(guest), _) => format!("{object} belongs to {}", guest.describe()),
            (_, Some(user)) => format!("{object} serves `{user}`, which a worker has brought"),
            (None, None) => return Ok(()),
        };
        Err(conflict_with_hint(
            message,
            "choose another `name`, or add `external: true` to share it",
        ))
    }
}
