//! Decides whether a spec may run in a stack, whichever way it has come.
//!
//! A confined stack may use its own objects and those that it has a permission for. Deployers differ only in the
//! permissions that they can give to it. The stack keeps these, so the next deployer does not need them.

use std::collections::BTreeSet;

use super::privilege::Privilege;
use super::{ADMIN_HINT, Confinement, Guest, NEEDS_ADMIN, StackRights, User};
use crate::apply::{conflict, conflict_with_hint};
use crate::attributes;
use crate::source::permit::Kind;
use crate::{ApplyStack, Permit, Refusal, ServiceKey, StackName, StackSpec, State};

/// The origin of a spec.
#[derive(Clone, Copy)]
pub(crate) enum Deployer<'a> {
    /// An admin, who gives any permission except for host paths. A user's request counts as one when it is applied, because the
    /// stack has received all its permissions by then.
    Admin,
    /// A user, who gives their own permissions and the objects of their other stacks.
    User(&'a User),
    /// A source, which is like an admin unless it is restricted.
    Source(&'a str),
    /// A container of `orc run` or a job. An admin may mount a host path in it, which the stack does not keep.
    OneOff,
    /// An automatic rollback or a restore, which gives nothing.
    Engine,
}

impl State {
    /// Checks a spec. Returns the rights that its stack has afterward.
    pub(crate) fn admit(
        &self,
        deployer: Deployer<'_>,
        spec: &StackSpec,
    ) -> Result<StackRights, Refusal> {
        let stack = &spec.name;
        let mut rights = self.rights_of(stack).clone();
        // The engine derives these stacks from its settings, or from specs that it has admitted.
        if stack.is_system() || stack.is_copy() {
            return Ok(rights);
        }
        let source = match deployer {
            Deployer::Source(name) => Some(name),
            Deployer::Engine => self.owner_of(stack).map(|(name, ..)| name.as_str()),
            Deployer::Admin | Deployer::User(_) | Deployer::OneOff => None,
        };
        if let Some(source) = source.filter(|name| Guest::source(self, name).is_some()) {
            let admitted = self.admit_restricted(source, spec);
            if admitted.is_ok() || !matches!(deployer, Deployer::Engine) || !rights.is_confined() {
                return admitted;
            }
        }
        match deployer {
            Deployer::User(user) => rights = self.handover(stack, &user.permits)?,
            // The result of the first `up` must not depend on who runs it.
            Deployer::Admin if self.awaits_first_deployment(stack) => {
                let confined = self.handover(stack, &BTreeSet::new())?;
                if let Ok(confined) = self.admit_confined(deployer, confined, spec) {
                    return Ok(confined);
                }
            }
            _ => {}
        }
        match rights.is_confined() {
            true => self.admit_confined(deployer, rights, spec),
            false if matches!(deployer, Deployer::Engine) => Ok(rights),
            false => self.check_image_sharing(spec, false).map(|()| rights),
        }
    }

    /// Returns whether users can deploy a stack that is neither confined nor running.
    pub(super) fn awaits_first_deployment(&self, stack: &StackName) -> bool {
        self.rights_of(stack).confinement == Confinement::Off
            && !self.stacks.contains_key(stack)
            && self.deployers_of(stack).next().is_some()
    }

    /// The permissions of a restricted source apply to all its stacks, and a revocation must reach them.
    fn admit_restricted(&self, source: &str, spec: &StackSpec) -> Result<StackRights, Refusal> {
        let mut rights = self.rights_of(&spec.name).clone();
        self.check_restricted(source, spec)?;
        self.check_image_sharing(spec, true)?;
        self.check_nested_paths(mounted_paths(spec))?;
        if rights.confinement != Confinement::On {
            rights.confinement = Confinement::OfSource;
        }
        rights.kept.retain(|permit| permit.kind == Kind::Build);
        rights.keep(self.needs_of(spec));
        let host = Permit::host();
        rights.keep(
            Guest::source(self, source)
                .filter(|guest| guest.has(&host))
                .map(|_| host),
        );
        Ok(rights)
    }

    /// Returns whether a stack keeps the access to the host that its restricted source has lost, until it is deployed.
    pub(crate) fn has_revoked_host_access(&self, source: &str, stack: &StackName) -> bool {
        let host = Permit::host();
        self.rights_of(stack).kept.contains(&host)
            && Guest::source(self, source).is_some_and(|guest| !guest.has(&host))
    }

    fn admit_confined(
        &self,
        deployer: Deployer<'_>,
        mut rights: StackRights,
        spec: &StackSpec,
    ) -> Result<StackRights, Refusal> {
        let stack = &spec.name;
        let mut assumed = rights.clone();
        let mut missing = self.needs_of(spec);
        assumed.keep(missing.clone());
        self.check_confinable(deployer, &assumed, spec)?;
        missing.retain(|permit| !rights.has(permit));
        let mut given = missing.clone();
        match deployer {
            Deployer::Admin | Deployer::Source(_) => {
                missing.retain(|permit| permit.kind == Kind::Path);
                given.extend(implied_permits(spec));
            }
            Deployer::User(user) => {
                self.check_working_directory(spec, user)?;
                let foreign = Guest::user(self, "", user).needs(spec);
                missing.retain(|permit| foreign.contains(permit) && !user.has(permit));
                let images = spec.services.values().flat_map(|service| service.images());
                given.extend(images.filter_map(|image| {
                    let permits = [
                        Permit::for_repository(image)?,
                        Permit::new(Kind::Image, image),
                    ];
                    permits.into_iter().find(|permit| user.has(permit))
                }));
            }
            Deployer::OneOff => missing.clear(),
            // A failed change must not break what works, even if a permission was revoked in the meantime.
            Deployer::Engine => {
                let in_use = self.needs_of(&self.running_spec(stack));
                missing.retain(|permit| !in_use.contains(permit));
                given.clear();
            }
        }
        if !missing.is_empty() {
            return Err(lacks_permits(stack, &missing));
        }
        if !matches!(deployer, Deployer::Engine) {
            self.check_image_sharing(spec, true)?;
            self.check_nested_paths(mounted_paths(spec))?;
        }
        rights.keep(given);
        Ok(rights)
    }

    /// Refuses what no permission allows.
    fn check_confinable(
        &self,
        deployer: Deployer<'_>,
        rights: &StackRights,
        spec: &StackSpec,
    ) -> Result<(), Refusal> {
        let stack = &spec.name;
        let is_user = matches!(deployer, Deployer::User(_));
        let refuse = |reason: String| {
            let hint = format!(
                "remove it, or run `orc access unconfine {stack}` if you trust everyone who has deployed or built this stack"
            );
            conflict_with_hint(
                format!("stack `{stack}` is confined, but {reason}"),
                if is_user { ADMIN_HINT } else { &hint },
            )
        };
        let unpermitted = self.unpermitted_stack(spec);
        let found = attributes::of_stack(&unpermitted);
        if let Some(found) = found.iter().find(|found| !found.is_of_build()) {
            let (object, attribute) = (found.object(), found.attribute());
            return Err(match is_user {
                true => {
                    conflict_with_hint(format!("{object}: `{attribute}` {NEEDS_ADMIN}"), ADMIN_HINT)
                }
                false => refuse(format!(
                    "{object} has access to the node through `{attribute}`"
                )),
            });
        }
        let mut services = spec.services.iter();
        let obstacle = services.find_map(|(name, service)| {
            self.obstacle_to_confinement(rights, &ServiceKey::new(stack, name), service)
        });
        if let Some(obstacle) = obstacle {
            return Err(refuse(obstacle.to_string()));
        }
        crate::network::rules::lan::check_restricted(self, spec, "the stack is confined")
    }

    /// Returns the part of a spec that the attribute table decides on.
    pub(crate) fn unpermitted_stack(&self, spec: &StackSpec) -> StackSpec {
        let mut unpermitted = spec.clone();
        for service in unpermitted.services.values_mut() {
            let compose = attributes::permitted::without_permitted(&service.compose);
            std::sync::Arc::make_mut(service).compose = compose;
        }
        unpermitted
    }

    /// Returns the rights of a stack once it is confined. It keeps what it runs with, except for host paths, which only
    /// its own permissions and those in `given` allow.
    pub(crate) fn handover(
        &self,
        stack: &StackName,
        given: &BTreeSet<Permit>,
    ) -> Result<StackRights, Privilege> {
        let mut rights = self.rights_of(stack).clone();
        let live = self.live_specs(stack);
        let paths = live
            .iter()
            .flat_map(|(_, spec)| attributes::permitted::permits(&spec.compose));
        rights.keep(paths.filter(|path| given.iter().any(|permit| permit.covers(path))));
        let obstacles = live
            .iter()
            .filter_map(|(key, spec)| self.obstacle_to_confinement(&rights, key, spec));
        if let Some(obstacle) = obstacles.reduce(Privilege::and) {
            return Err(obstacle);
        }
        if !rights.is_confined() {
            let running = self.running_spec(stack);
            rights.keep(self.needs_of(&running));
            rights.keep(implied_permits(&running));
            // Nothing shows whether the containers connect to their host, and they could until now.
            let mut users = self.deployers_of(stack).map(|name| &self.users[name]);
            let has_host =
                !running.services.is_empty() || users.any(|user| user.has(&Permit::host()));
            rights.keep(has_host.then(Permit::host));
        }
        // The code of users must stay confined when their source stops being restricted.
        if !(rights.is_confined() && self.is_preview(stack)) {
            rights.confinement = Confinement::On;
        }
        Ok(rights)
    }

    /// Returns the services of a stack without its one-offs, and its networks and volumes.
    pub(crate) fn running_spec(&self, name: &StackName) -> StackSpec {
        let mut spec = ApplyStack::empty(name).spec;
        if let Some(stack) = self.stacks.get(name).filter(|stack| !stack.removing) {
            let services = stack.services.iter();
            let services =
                services.filter(|(_, service)| !service.removing && service.spec.one_off.is_none());
            spec.services
                .extend(services.map(|(name, service)| (name.clone(), service.spec.clone())));
            spec.networks.clone_from(&stack.networks);
            spec.volumes.clone_from(&stack.volumes);
        }
        spec
    }

    /// Returns the permissions for everything in a spec that is not its stack's own.
    pub(crate) fn needs_of(&self, spec: &StackSpec) -> BTreeSet<Permit> {
        let mut needs = Guest::stack(self, &spec.name).needs(spec);
        // The working directory of a source has the data of all its stacks, so no stack may keep a permission for it.
        needs.retain(|permit| !self.is_for_working_directory(permit, spec));
        needs
    }

    fn is_for_working_directory(&self, permit: &Permit, spec: &StackSpec) -> bool {
        let stored = self.volumes.get(&crate::VolumeName(permit.name.clone()));
        let mut volumes = stored
            .map(|volume| &volume.spec)
            .into_iter()
            .chain(spec.volumes.values());
        permit.kind == Kind::Volume
            && volumes.any(|volume| volume.name.0 == permit.name && volume.is_working_directory())
    }

    /// Lets a user mount only those paths of a working directory that the stack has mounted before.
    fn check_working_directory(&self, spec: &StackSpec, user: &User) -> Result<(), Refusal> {
        let known = BTreeSet::from_iter(
            self.known_specs(&spec.name)
                .flat_map(|known| known.volume_paths()),
        );
        let declared = spec
            .volumes
            .values()
            .filter(|volume| volume.is_working_directory());
        // Its label would make a new volume pass for the working directory of a source.
        let unknown = declared.filter(|volume| {
            !self
                .volumes
                .get(&volume.name)
                .is_some_and(|stored| stored.spec.is_working_directory())
        });
        let mounted = spec
            .services
            .values()
            .flat_map(|service| service.volume_paths());
        let new = mounted
            .filter(|path| !known.contains(path))
            .map(|(name, _)| name);
        for name in new.chain(unknown.map(|volume| &volume.name)) {
            let permit = Permit::new(Kind::Volume, &name.0);
            if self.is_for_working_directory(&permit, spec)
                && !user.has(&permit)
                && !self.rights_of(&spec.name).has(&permit)
            {
                return Err(conflict_with_hint(
                    format!(
                        "volume `{name}` has the files of a Git source, and stack `{}` has not mounted this part of it",
                        spec.name
                    ),
                    "add the mount to the stack in the repository",
                ));
            }
        }
        Ok(())
    }

    /// Refuses a host path inside one that a confined stack can write to, and the reverse. A container could replace the
    /// inner path with a link to any other.
    pub(crate) fn check_nested_paths(
        &self,
        permits: impl Iterator<Item = Permit>,
    ) -> Result<(), Refusal> {
        let mounted = Vec::from_iter(permits.filter(|permit| permit.kind == Kind::Path));
        for own in &mounted {
            let permitted = self.rights.values().flat_map(StackRights::permits);
            let mut others = mounted
                .iter()
                .chain(permitted.filter(|permit| permit.kind == Kind::Path));
            let can_redirect = |outer: &Permit, inner: &Permit| {
                let ((outer, is_read_only), (inner, _)) = (outer.path(), inner.path());
                !is_read_only && inner != outer && inner.starts_with(outer)
            };
            if let Some(other) =
                others.find(|other| can_redirect(own, other) || can_redirect(other, own))
            {
                return Err(conflict(format!(
                    "confined stacks cannot use both `{own}` and `{other}`, because a container could replace the inner path with a link; use separate directories"
                )));
            }
        }
        Ok(())
    }
}

impl crate::ServiceSpec {
    /// Returns the named volumes that a service mounts, each with its subpath.
    fn volume_paths(&self) -> impl Iterator<Item = (&crate::VolumeName, Option<&String>)> {
        let mounts = self.compose.volumes.iter();
        mounts
            .filter(|mount| mount.kind == compose_spec::MountKind::Volume)
            .filter_map(|mount| {
                let name = self.volumes.get(mount.source.as_ref()?)?;
                Some((
                    name,
                    mount
                        .volume
                        .as_ref()
                        .and_then(|options| options.subpath.as_ref()),
                ))
            })
    }

    /// Returns whether the service has a name for the address of its host.
    #[must_use]
    pub fn names_its_host(&self) -> bool {
        self.compose
            .extra_hosts
            .iter()
            .any(|entry| entry.ends_with("host-gateway"))
    }
}

/// Returns the permissions that a spec probably needs, although the state cannot tell: only a node knows whether an
/// image is private, and a container may never connect to its host.
fn implied_permits(spec: &StackSpec) -> impl Iterator<Item = Permit> {
    let services = spec.services.values();
    let images = services.clone().flat_map(|service| service.images());
    let host = { services }
        .any(|service| service.names_its_host())
        .then(Permit::host);
    images.filter_map(Permit::for_repository).chain(host)
}

fn mounted_paths(spec: &StackSpec) -> impl Iterator<Item = Permit> {
    spec.services
        .values()
        .flat_map(|service| attributes::permitted::permits(&service.compose))
}

fn lacks_permits(stack: &StackName, missing: &BTreeSet<Permit>) -> Refusal {
    let objects = Vec::from_iter(missing.iter().map(Permit::describe)).join(", ");
    let permits = Vec::from_iter(missing.iter().map(Permit::for_shell)).join(" ");
    conflict_with_hint(
        format!("stack `{stack}` is confined, and does not own {objects}"),
        &format!("an admin can allow it with `orc access grant --stack {stack} {permits}`"),
    )
}
