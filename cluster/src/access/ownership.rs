//! Decides which secrets, volumes and other objects belong to a user's stacks.

use std::collections::BTreeSet;

use super::{Caller, Role, User};
use crate::apply::conflict_with_hint;
use crate::source::permit::Kind;
use crate::{
    FileKind, NetworkName, Permit, Refusal, ServiceKey, ServiceSpec, StackName, State, Volume,
    VolumeName,
};

impl ServiceSpec {
    /// Returns the keys of the external secrets and configs, before or after their lookup.
    pub(crate) fn external_keys(&self) -> impl Iterator<Item = &str> {
        let resolved = self.external.iter().flat_map(|external| &external.keys);
        let mounted = self.files.iter().map(|file| file.digest.as_str());
        let unresolved = mounted.chain(self.route_files());
        unresolved
            .filter(|key| key.contains('/'))
            .chain(resolved.map(|(_, key)| key.as_str()))
    }
}

impl Volume {
    /// Returns the start of the name, if the rest says that a restore has replaced this data.
    fn restored_name(&self) -> Option<&str> {
        let name = &self.spec.name.0;
        let (name, _) = name
            .rsplit_once("-before-")
            .or(name.rsplit_once("-rejected-"))?;
        self.tracking.is_undeclared.then_some(name)
    }
}

impl State {
    /// Returns the specs that a stack runs, or that an update may return to.
    pub(crate) fn live_specs(&self, stack: &StackName) -> Vec<(ServiceKey, &ServiceSpec)> {
        let mut specs = Vec::new();
        for (name, service) in self
            .stacks
            .get(stack)
            .iter()
            .flat_map(|stack| &stack.services)
        {
            let key = ServiceKey::new(stack, name);
            let of_tasks = self.tasks_of(&key).map(|task| &task.spec);
            let mut all = Vec::from_iter(service.specs().chain(of_tasks));
            all.dedup_by(|a, b| std::sync::Arc::ptr_eq(a, b));
            specs.extend(all.into_iter().map(|spec| (key.clone(), &**spec)));
        }
        specs
    }

    /// Returns those specs and the ones in the stack's history.
    pub(crate) fn known_specs(&self, stack: &StackName) -> impl Iterator<Item = &ServiceSpec> {
        let history = self.histories.get(stack).into_iter();
        let earlier = history.flat_map(|history| history.specs.values().map(|spec| &**spec));
        let live = self.live_specs(stack).into_iter().map(|(_, spec)| spec);
        live.chain(earlier)
    }

    /// Returns the stacks that exist or have a history, except for the copies that test backups.
    pub(crate) fn known_stacks(&self) -> BTreeSet<&StackName> {
        let all = self.stacks.keys().chain(self.histories.keys());
        all.filter(|stack| !stack.is_copy()).collect()
    }

    /// Returns the ids of the images that a stack runs or has run.
    pub(super) fn known_image_ids(&self, stack: &StackName) -> BTreeSet<&str> {
        let history = self.histories.get(stack).into_iter();
        let revisions = history.flat_map(|history| &history.revisions);
        let services = revisions.flat_map(|revision| revision.services.values());
        let recorded = services.filter_map(|service| service.image.as_ref());
        let pinned = self
            .known_specs(stack)
            .flat_map(|spec| spec.pinned_images().map(|(_, image)| image));
        let tasks = self
            .tasks
            .values()
            .filter(|task| task.service.stack == *stack);
        let running = tasks.filter_map(|task| Some(task.container()?.image.as_str()));
        let pinned = recorded.chain(pinned).flat_map(crate::PinnedImage::ids);
        pinned.chain(running).collect()
    }

    /// Returns the stack whose name, followed by a separator, starts the name of an object. If no such stack is known,
    /// this is one that the user could create.
    pub(crate) fn stack_named_in(
        &self,
        user: &User,
        name: &str,
        separators: &[char],
    ) -> Option<StackName> {
        let known = self.stack_in_name(name, separators).cloned();
        known.or_else(|| prefixes(name, separators).find(|stack| user.deploys(stack)))
    }

    /// Returns whether an object is named after one of the user's stacks.
    pub(super) fn is_named_after_stack(
        &self,
        user: &User,
        name: &str,
        separators: &[char],
    ) -> bool {
        let stack = self.stack_named_in(user, name, separators);
        stack.is_some_and(|stack| user.deploys(&stack))
    }

    /// Returns the known stack that an object is named after: `shop_admin_key` belongs to `shop_admin` if that exists, and
    /// not to `shop`.
    pub(super) fn stack_in_name(&self, name: &str, separators: &[char]) -> Option<&StackName> {
        let known = self.known_stacks();
        prefixes(name, separators)
            .filter_map(|stack| known.get(&stack).copied())
            .last()
    }

    /// Returns whether a secret or config is named after one of the user's stacks. A stack that a role names counts
    /// before its first deployment, which may need the secret.
    fn is_file_named_after_stack(&self, user: &User, name: &str) -> bool {
        let patterns = || self.users.values().flat_map(|user| user.roles.keys());
        let granted = prefixes(name, &['_'])
            .filter(|stack| patterns().any(|pattern| pattern.trim_end_matches('*') == stack.0));
        let stacks = granted.chain(self.stack_named_in(user, name, &['_']));
        let longest = stacks.max_by_key(|stack| stack.0.len());
        longest.is_some_and(|stack| user.deploys(&stack))
    }

    /// Records the stack of a volume that a node has found, if a restore has left it. The volume then stays the stack's
    /// when `down -v` removes the restored one.
    pub(crate) fn mark_replaced_data(&mut self, volume: &Volume) {
        let Some(name) = volume.restored_name() else {
            return;
        };
        // The restore of a dump names the volume after the service.
        let keys = self.services().map(|(key, _)| key);
        let keys = keys.filter(|key| format!("{}_{}", key.stack, key.service) == name);
        let stack = match (self.owner_of_volume(volume), &Vec::from_iter(keys)[..]) {
            (stack, _) if !stack.is_standalone() => stack.clone(),
            (_, [key]) => key.stack.clone(),
            _ => return,
        };
        self.mark_volume(&volume.spec.name, |marks| marks.left_by = Some(stack));
    }

    /// Returns the stack of a volume. The data that a restore has replaced belongs to the stack of the restored volume.
    pub(crate) fn owner_of_volume<'a>(&'a self, volume: &'a Volume) -> &'a StackName {
        if let Some(stack) = self.left_by(&volume.spec.name) {
            return stack;
        }
        let replaced = volume.restored_name();
        let restored = replaced.and_then(|name| self.volumes.get(&VolumeName(name.to_owned())));
        // A later volume with that name may be someone else's.
        let restored = restored.filter(|restored| restored.created_at <= volume.created_at);
        let volume = restored.unwrap_or(volume);
        // A preview has only one stack, so its working directory belongs to that stack.
        let source = volume
            .spec
            .name
            .0
            .strip_prefix("git.")
            .filter(|_| volume.spec.is_working_directory());
        source
            .and_then(|name| self.stack_of_preview(name))
            .unwrap_or(&volume.stack)
    }

    /// Returns the stacks with a spec for which `uses` is true, in use or in the history.
    fn stacks_using(&self, uses: impl Fn(&ServiceSpec) -> bool) -> Vec<&StackName> {
        let stacks = self.known_stacks().into_iter();
        stacks
            .filter(|stack| self.known_specs(stack).any(&uses))
            .collect()
    }

    /// Returns the stacks whose containers use a secret or config now.
    fn stacks_running_file(&self, key: &str) -> Vec<&StackName> {
        let uses = |(_, spec): &(_, &ServiceSpec)| spec.external_keys().any(|used| used == key);
        let stacks = self.known_stacks().into_iter();
        stacks
            .filter(|stack| self.live_specs(stack).iter().any(uses))
            .collect()
    }

    /// Returns whether a secret or config is named after a stack of the user, or was given only to such stacks by an admin.
    pub(crate) fn owns_file(&self, user: &User, key: &str) -> bool {
        let name = FileKind::Secret
            .name_in(key)
            .or(FileKind::Config.name_in(key));
        let Some(name) = name.filter(|name| *name != self.routing.settings.acme.eab_secret) else {
            return false;
        };
        let deploys = |stack: &&StackName| user.deploys(stack);
        let all = self.stacks_using(|spec| spec.external_keys().any(|used| used == key));
        let running = self.stacks_running_file(key);
        if self.is_file_named_after_stack(user, name) {
            // If only others have used it, the name is a coincidence.
            return running.iter().all(deploys) && (all.is_empty() || all.iter().any(deploys));
        }
        // A permission lets a stack read a secret, but does not make it its own.
        let of_users = self.users.values().flat_map(|user| &user.permits);
        let mut granted = of_users.chain(self.rights.values().flat_map(|rights| &rights.granted));
        let wanted = Permit::for_file(key);
        !running.is_empty() && all.iter().all(deploys) && !granted.any(|permit| *permit == wanted)
    }

    /// Returns whether the object of a permission belongs to one of the user's stacks.
    pub(crate) fn owns_object(&self, user: &User, permit: &Permit) -> bool {
        let name = permit.name.clone();
        let owner = match permit.kind {
            Kind::Secret | Kind::Config => {
                return self.owns_file(user, &format!("{}/{name}", permit.kind));
            }
            Kind::Volume => self
                .volumes
                .get(&VolumeName(name))
                .map(|volume| volume.stack.clone()),
            Kind::Network => self
                .networks
                .get(&NetworkName(name))
                .map(|network| network.stack.clone()),
            Kind::Image => self.owner_of_image(&Permit::for_build(&name)).cloned(),
            Kind::Login => name.parse::<ServiceKey>().ok().map(|key| key.stack),
            _ => None,
        };
        owner.is_some_and(|owner| user.deploys(&owner))
    }

    pub(super) fn check_file_change(
        &self,
        caller: &Caller,
        user: &User,
        key: &str,
    ) -> Result<(), Refusal> {
        caller.require(Role::Deploy, None)?;
        let (kind, name) = key.split_once('/').unwrap_or_default();
        if !super::well_formed::is_plain_name(name) || !self.owns_file(user, key) {
            let hint = match self.is_file_named_after_stack(user, name) {
                true => "another stack uses it, so ask an admin",
                false => "start its name with the name of your stack and `_`, or ask an admin",
            };
            return Err(conflict_with_hint(
                format!(
                    "{} `{}` does not belong to a stack of user `{}`",
                    kind.escape_debug(),
                    name.escape_debug(),
                    caller.name
                ),
                hint,
            ));
        }
        let stacks = self.stacks_using(|spec| spec.external_keys().any(|used| used == key));
        stacks
            .into_iter()
            .filter(|stack| user.deploys(stack))
            .try_for_each(|stack| self.check_stack_unprivileged(caller, stack))
    }

    /// Returns whether a user or one of their stacks has a permission.
    pub(super) fn has_permit_anywhere(&self, user: &User, permit: &Permit) -> bool {
        let mut stacks = self.rights.iter();
        user.has(permit) || stacks.any(|(stack, rights)| user.deploys(stack) && rights.has(permit))
    }

    /// Checks that the caller's stacks use a backup target, or may use it.
    ///
    /// # Errors
    /// The caller lacks the permit.
    pub fn check_backup_target(&self, caller: &Caller, target: &str) -> Result<(), Refusal> {
        let permit = Permit::new(Kind::Target, target);
        let stacks = self.stacks_using(|spec| spec.backup().is_some_and(|rule| rule.to == target));
        match caller
            .limited()
            .is_none_or(|user| self.has_permit_anywhere(user, &permit))
            || stacks.iter().any(|stack| caller.sees(stack))
        {
            true => Ok(()),
            false => Err(conflict_with_hint(
                format!(
                    "no stack of user `{}` has the permission `{permit}`",
                    caller.name
                ),
                &format!(
                    "an admin can allow it with `{} {}`",
                    self.grant_command(caller),
                    permit.for_shell()
                ),
            )),
        }
    }

    /// Returns the start of the command that gives a permission for a request that does not name its stack.
    #[must_use]
    pub fn grant_command(&self, caller: &Caller) -> String {
        let roles = caller.limited().into_iter().flat_map(|user| &user.roles);
        match Vec::from_iter(roles.filter(|(_, role)| **role == Role::Deploy))[..] {
            [(stack, _)] if !stack.contains('*') => {
                format!("orc access grant --stack {stack}")
            }
            _ => format!("orc access grant {}", caller.name),
        }
    }
}

fn prefixes(name: &str, separators: &[char]) -> impl Iterator<Item = StackName> {
    let ends = name.match_indices(separators);
    ends.map(|(end, _)| StackName(name[..end].to_owned()))
}
