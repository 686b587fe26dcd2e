//! Decides which stack an image name belongs to, and who may build it.
//!
//! All stacks share one namespace of images, and a task looks its image up by name. Whoever can build a name can
//! therefore put code into every stack that runs it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Action, Caller, Role, StackChange, User};
use crate::apply::conflict_with_hint;
use crate::source::permit::{ANY_TAG, Kind};
use crate::{Permit, Refusal, ServiceSpec, StackName, StackSpec, State, Timestamp};

/// A client's question about a stack that it is about to build or deploy.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct StackQuery {
    /// The name of the stack.
    pub stack: String,
    /// The names that the Compose file gives to the images that it builds.
    pub images: BTreeSet<String>,
    /// Whether the command builds them even if a registry has them.
    pub always_builds: bool,
    /// Whether the Compose file has nothing that a confined stack must not have.
    pub is_confinable: bool,
    /// Whether to leave the names unreserved.
    pub is_dry_run: bool,
    /// Whether to record only that the stack pulls these images, and to answer nothing.
    pub is_pull: bool,
}

/// The answer to a [`StackQuery`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct StackSettings {
    /// Whether the stack is confined.
    pub is_confined: bool,
    /// The names to use instead of those that are not the stack's own.
    pub private_names: BTreeMap<String, String>,
    /// Those of the replaced names that the caller may set as well, for example to push the image.
    pub free_names: BTreeSet<String>,
    /// Those that the stack still runs, because it was deployed before its confinement.
    pub running_names: BTreeSet<String>,
    /// When the stack itself last pulled each of the replaced names.
    pub pulled_at: BTreeMap<String, Timestamp>,
}

impl State {
    /// Returns the stack that has reserved an image name.
    pub(crate) fn owner_of_image(&self, name: &Permit) -> Option<&StackName> {
        let mut stacks = self.rights.iter();
        stacks.find_map(|(stack, rights)| {
            (rights.granted.contains(name) || rights.kept.contains(name)).then_some(stack)
        })
    }

    /// Returns the specs that run any tag of an image now, each with its stack.
    fn specs_running(&self, name: &Permit) -> Vec<(&StackName, &ServiceSpec)> {
        let stacks = self.stacks.keys().filter(|stack| !stack.is_copy());
        let specs = stacks.flat_map(|stack| {
            self.live_specs(stack)
                .into_iter()
                .map(move |(_, spec)| (stack, spec))
        });
        specs
            .filter(|(_, spec)| spec.images().any(|image| Permit::for_build(image) == *name))
            .collect()
    }

    /// Chooses the names of a stack's images. Also returns the change that reserves them.
    #[must_use]
    pub fn stack_settings(
        &self,
        caller: &Caller,
        query: &StackQuery,
    ) -> (StackSettings, Option<Action>) {
        let stack = StackName(query.stack.clone());
        if query.is_pull {
            return (StackSettings::default(), self.pull_record(stack, query));
        }
        let rights = self.rights_of(&stack);
        let mut settings = StackSettings {
            is_confined: rights.is_confined()
                || query.is_confinable && self.awaits_first_deployment(&stack),
            ..StackSettings::default()
        };
        let is_guarded = settings.is_confined || caller.limited().is_some();
        let mut reserved = BTreeSet::new();
        for image in &query.images {
            let name = Permit::for_build(image);
            let owner = self.owner_of_image(&name);
            let private = private_name(&stack, image);
            // The other stack may still run what it has built under this name.
            let is_shared = self.specs_running(&name).iter().any(|(other, spec)| {
                **other != stack && (owner.is_none() || spec.compose.build.is_some())
            });
            let is_own = owner == Some(&stack)
                || owner.is_none()
                    && (self.is_named_after(&stack, &name.name)
                        || caller.limited().is_some_and(|user| user.has(&name)));
            // `up` tries to pull a name with a registry or a namespace before it builds it.
            let is_built = query.always_builds || !name.name.contains('/');
            let is_private = rights.has(&Permit::for_build(&private))
                || owner.is_some_and(|owner| *owner != stack)
                || is_guarded && if is_own { is_shared } else { is_built };
            if is_private && !rights.granted.contains(&name) {
                let permit = Permit::for_build(&private);
                if let Some(time) = rights.pulled_at.get(&permit.name) {
                    settings.pulled_at.insert(image.clone(), *time);
                }
                reserved.insert(permit);
                settings.private_names.insert(image.clone(), private);
                let live = self.live_specs(&stack);
                if live
                    .iter()
                    .any(|(_, spec)| spec.images().any(|used| used == image))
                {
                    settings.running_names.insert(image.clone());
                }
                if owner.is_none() && caller.limited().is_none() && name.name.contains('/') {
                    settings.free_names.insert(image.clone());
                }
            } else if is_guarded && is_own {
                reserved.insert(name);
            }
        }
        reserved.retain(|name| self.owner_of_image(name).is_none());
        let change = StackChange::ReserveImages(reserved.clone());
        let is_needed = !reserved.is_empty() && !query.is_dry_run;
        (
            settings,
            is_needed.then_some(Action::Stack { stack, change }),
        )
    }

    /// Returns the change that records a pull, if the stack builds any of the images under a private name.
    fn pull_record(&self, stack: StackName, query: &StackQuery) -> Option<Action> {
        let private = query.images.iter().map(|image| private_name(&stack, image));
        let permits = private.map(|name| Permit::for_build(&name));
        let reserved = permits.filter(|permit| self.rights_of(&stack).has(permit));
        let names = BTreeSet::from_iter(reserved.map(|permit| permit.name));
        (!names.is_empty()).then_some(Action::Stack {
            stack,
            change: StackChange::RecordPulls(names),
        })
    }

    fn is_named_after(&self, stack: &StackName, name: &str) -> bool {
        let rest = name
            .strip_prefix(&stack.0)
            .filter(|rest| !rest.contains('/'));
        let longest = self.stack_in_name(name, &['-', '_']);
        rest.is_some_and(|rest| rest.starts_with(['-', '_']))
            && longest.is_none_or(|longest| longest.0.len() <= stack.0.len())
    }

    /// Returns the stack for which a user builds an image, unless only the user has a permission for its name.
    fn stack_of_build(&self, user: &User, name: &Permit) -> Option<StackName> {
        let reserved = self.owner_of_image(name).cloned();
        reserved.or_else(|| {
            self.stack_named_in(user, &name.name, &['-', '_'])
                .filter(|_| !name.name.contains('/'))
        })
    }

    /// Checks that a build may give an image this name. Returns the changes that must precede the build.
    ///
    /// # Errors
    /// The name belongs to none of the user's stacks, or a stack that the user must not influence runs the image.
    pub fn admit_build(&self, caller: &Caller, image: &str) -> Result<Vec<Action>, Refusal> {
        let Some(user) = caller.limited() else {
            return Ok(Vec::new());
        };
        let name = Permit::for_build(image);
        let owner = self.stack_of_build(user, &name);
        if owner.is_none() && !user.has(&name) {
            return Err(conflict_with_hint(
                format!(
                    "image `{}` is not named after a stack of user `{}`",
                    name.name, caller.name
                ),
                &format!(
                    "use `orc up --build`, start the name with the stack name and `-`, or ask an admin for `orc access grant {} {}`",
                    caller.name,
                    name.for_shell()
                ),
            ));
        }
        let running = self
            .specs_running(&name)
            .into_iter()
            .map(|(stack, _)| stack);
        let mut changes = Vec::new();
        for stack in BTreeSet::from_iter(running.chain(&owner)) {
            if !user.deploys(stack) {
                return Err(conflict_with_hint(
                    format!(
                        "image `{}` is used by a stack that user `{}` cannot deploy",
                        name.name, caller.name
                    ),
                    "choose another `image`",
                ));
            }
            let handover = self.handover(stack, &user.permits);
            let mut rights = handover.map_err(|privilege| privilege.refuse_user(&caller.name))?;
            self.check_stack_unprivileged_despite(&rights, caller, stack)?;
            rights.keep((owner.as_ref() == Some(stack)).then(|| name.clone()));
            changes.extend(self.admission_change(stack, &rights, std::iter::empty()));
        }
        Ok(changes)
    }

    /// Returns the users who can build an image, or `None` if no user can have built it.
    fn builders_of<'a>(&'a self, name: &Permit) -> Option<Vec<&'a String>> {
        if let Some(owner) = self.owner_of_image(name) {
            return Some(self.deployers_of(owner).collect());
        }
        let permitted = self.limited_users().filter(|(_, user)| user.has(name));
        Some(Vec::from_iter(permitted.map(|(name, _)| name))).filter(|users| !users.is_empty())
    }

    /// Returns whether a service runs exactly an image that its stack has run before, whatever has this name now.
    pub(super) fn pins_known_image(
        &self,
        stack: &StackName,
        service: &ServiceSpec,
        image: &str,
    ) -> bool {
        let is_main = service.compose.image.as_deref() == Some(image);
        let Some(ids) = service.image_id.as_ref().filter(|_| is_main) else {
            return false;
        };
        let known = self.known_image_ids(stack);
        ids.ids().all(|id| known.contains(id))
    }

    /// Refuses the image of another stack, unless the stack is confined and all who can build the image can deploy it.
    pub(super) fn check_image_sharing(
        &self,
        spec: &StackSpec,
        is_confined: bool,
    ) -> Result<(), Refusal> {
        if self.users.is_empty() && self.rights.is_empty() {
            return Ok(());
        }
        let stack = &spec.name;
        let live = self.live_specs(stack);
        for service in spec.services.values() {
            for image in service.images() {
                let name = Permit::for_build(image);
                let Some(builders) = self
                    .builders_of(&name)
                    .filter(|_| self.owner_of_image(&name) != Some(stack))
                else {
                    continue;
                };
                let is_running = live
                    .iter()
                    .any(|(_, spec)| spec.images().any(|used| used == image));
                let is_safe =
                    is_confined && builders.iter().all(|user| self.users[*user].deploys(stack));
                if !is_safe && !is_running && !self.pins_known_image(stack, service, image) {
                    let owner = match self.owner_of_image(&name) {
                        Some(owner) => format!("stack `{owner}`"),
                        None => format!(
                            "user `{}`",
                            builders.first().map_or("", |user| user.as_str())
                        ),
                    };
                    return Err(conflict_with_hint(
                        format!("the image name `{}` belongs to {owner}", name.name),
                        "choose another `image`, and build it or copy it with `orc image tag`",
                    ));
                }
            }
        }
        Ok(())
    }

    /// Returns whether the image with this name was built for the caller's stacks.
    pub(crate) fn is_built_for(&self, caller: &Caller, image: &str) -> bool {
        let name = Permit::for_build(image);
        match self.owner_of_image(&name) {
            Some(owner) => caller.can(Role::Deploy, Some(owner)),
            None => self.builders_of(&name).is_some() && self.admit_build(caller, image).is_ok(),
        }
    }

    /// Returns the images that a user may use without further checks, and those that others have built.
    #[must_use]
    pub fn image_lists(&self, caller: &Caller) -> (BTreeSet<String>, BTreeSet<String>) {
        let deploys = |stack: &StackName| caller.can(Role::Deploy, Some(stack));
        let of_stacks = self.rights.iter().filter(|(stack, _)| deploys(stack));
        let of_stacks = of_stacks.flat_map(|(_, rights)| rights.permits());
        let permits = caller.limited().into_iter().flat_map(|user| &user.permits);
        let mut given = BTreeSet::from_iter(
            permits
                .chain(of_stacks)
                .filter_map(Permit::image)
                .map(str::to_owned),
        );
        for stack in self
            .known_stacks()
            .into_iter()
            .filter(|stack| deploys(stack))
        {
            // Without a tag, a name would also cover the repositories below it.
            given.extend(
                self.known_specs(stack)
                    .flat_map(ServiceSpec::images)
                    .map(with_tag),
            );
        }
        let built = self
            .built_names()
            .filter(|name| self.is_built_for(caller, name));
        let foreign = self.images_built_outside(deploys);
        let shared = BTreeSet::from_iter(foreign.iter().map(|image| Permit::for_build(image).name));
        // Another stack may have built some tags before the name was reserved.
        given.extend(built.map(|name| match shared.contains(name) {
            true => with_tag(name),
            false => format!("{name}{ANY_TAG}"),
        }));
        (given, foreign.into_iter().map(str::to_owned).collect())
    }

    /// Returns the names of the base images that the revisions of a stack have recorded.
    #[must_use]
    pub fn recorded_bases(&self, stack: &StackName) -> BTreeSet<String> {
        let history = self.histories.get(stack).into_iter();
        let specs = history.flat_map(|history| history.specs.values());
        let names = specs.flat_map(|spec| spec.base_images.keys());
        names.cloned().collect()
    }

    /// Returns the names under which users may have built images.
    pub(super) fn built_names(&self) -> impl Iterator<Item = &str> {
        let of_users = self.users.values().flat_map(|user| &user.permits);
        let permits = of_users.chain(self.rights.values().flat_map(|rights| rights.permits()));
        permits
            .filter(|permit| permit.kind == Kind::Build)
            .map(|permit| permit.name.as_str())
    }
}

/// Returns `shop.app:1` for the image `app:1` of the stack `shop`. No stack has a dot in its name, so no other gets this one.
fn private_name(stack: &StackName, image: &str) -> String {
    let repository = Permit::for_build(image).name.replace(['/', ':'], "-");
    let last_part = image.rsplit('/').next().unwrap_or(image);
    let tag = last_part.find(':').map_or("", |start| &last_part[start..]);
    format!("{stack}.{repository}{tag}")
}

fn with_tag(name: &str) -> String {
    let last_part = name.rsplit('/').next().unwrap_or(name);
    match last_part.contains([':', '@']) {
        true => name.to_owned(),
        false => format!("{name}:latest"),
    }
}
