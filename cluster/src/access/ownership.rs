//! Decides which secrets and images belong to a user's stacks, and which containers only an admin may touch.

use std::collections::BTreeSet;

use super::specs::node_access;
use super::{Caller, Role, User};
use crate::apply::conflict_with_hint;
use crate::source::permit::Kind;
use crate::{
    FileKind, Permit, Refusal, ServiceKey, ServiceSpec, StackName, State, Volume, VolumeName,
    pinned,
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

#[doc(hidden)]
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
        let recorded = services.filter_map(|service| service.image.as_deref());
        let pinned = self
            .known_specs(stack)
            .filter_map(|spec| spec.image_id.as_deref());
        let tasks = self
            .tasks
            .values()
            .filter(|task| task.service.stack == *stack);
        let running = tasks.filter_map(|task| Some(task.container()?.image.as_str()));
        let all = recorded.chain(pinned).chain(running);
        all.flat_map(pinned::images).collect()
    }

    /// Returns what makes control over a service as good as root, as the end of a sentence.
    pub(crate) fn privilege(&self, key: &ServiceKey, spec: &ServiceSpec) -> Option<String> {
        if let Some(attribute) = node_access(spec) {
            return Some(format!("has access to the node through `{attribute}`"));
        }
        let mut volumes = spec.volumes.values().filter_map(|name| {
            let declared = self.stacks.get(&key.stack).into_iter();
            let mut declared = declared.flat_map(|stack| stack.volumes.values());
            let stored = self.volumes.get(name).map(|volume| &volume.spec);
            stored.or_else(|| declared.find(|volume| volume.name == *name))
        });
        if volumes.any(|volume| !volume.compose.driver_opts.is_empty()) {
            return Some("has access to the node through the `driver_opts` of a volume".to_owned());
        }
        let mut networks = spec
            .networks
            .keys()
            .filter_map(|name| self.networks.get(name));
        if networks.any(|network| network.spec.is_lan()) {
            return Some("has direct access to the node's LAN".to_owned());
        }
        (self.dashboard_login_service() == Some(key))
            .then(|| "signs users in to the dashboard".to_owned())
    }

    fn shares_volume_with_privileged(&self, spec: &ServiceSpec) -> bool {
        let mut users = spec
            .volumes
            .values()
            .flat_map(|name| self.users_of_volume(name));
        users.any(|key| {
            let service = self.service(&key);
            service.is_some_and(|service| self.privilege(&key, &service.spec).is_some())
        })
    }

    /// Refuses the use of a stack's containers and data while it has a privileged service, which may trust the others.
    ///
    /// # Errors
    /// The stack has such a service, or an automatic rollback could restore one.
    pub fn check_stack_unprivileged(
        &self,
        caller: &Caller,
        stack: &StackName,
    ) -> Result<(), Refusal> {
        if let Some(key) = self
            .dashboard_login_service()
            .filter(|key| key.stack == *stack)
        {
            return Err(needs_admin(caller, key, "signs users in to the dashboard"));
        }
        for (key, spec) in self.live_specs(stack) {
            self.check_unprivileged(caller, &key, spec)?;
        }
        self.check_pending_rollback(caller, stack)
    }

    pub(super) fn check_unprivileged(
        &self,
        caller: &Caller,
        key: &ServiceKey,
        spec: &ServiceSpec,
    ) -> Result<(), Refusal> {
        if let Some(reason) = self.privilege(key, spec) {
            return Err(needs_admin(caller, key, &reason));
        }
        match self.shares_volume_with_privileged(spec) {
            true => Err(needs_admin(
                caller,
                key,
                "shares a volume with a privileged service",
            )),
            false => Ok(()),
        }
    }

    /// Returns whether a name starts with the name of one of the user's stacks and a separator.
    pub(super) fn is_named_after_stack(
        &self,
        user: &User,
        name: &str,
        separators: &[char],
    ) -> bool {
        match self.stack_in_name(name, separators) {
            Some(longest) => user.deploys(longest),
            None => prefixes(name, separators).any(|stack| user.deploys(&stack)),
        }
    }

    /// Returns the known stack that an object is named after: `shop_admin_key` belongs to `shop_admin` if that exists, and
    /// not to `shop`.
    pub(super) fn stack_in_name(&self, name: &str, separators: &[char]) -> Option<&StackName> {
        let known = self.known_stacks();
        prefixes(name, separators)
            .filter_map(|stack| known.get(&stack).copied())
            .last()
    }

    /// Returns the stack of a volume. The data that a restore has replaced belongs to the stack of the restored volume.
    pub(super) fn owner_of_volume<'a>(&'a self, volume: &'a Volume) -> &'a StackName {
        let replaced = volume
            .spec
            .name
            .0
            .rsplit_once("-before-")
            .filter(|_| volume.tracking.is_undeclared);
        let restored =
            replaced.and_then(|(name, _)| self.volumes.get(&VolumeName(name.to_owned())));
        // A later volume with that name may be someone else's.
        let restored = restored.filter(|restored| restored.created_at <= volume.created_at);
        &restored.unwrap_or(volume).stack
    }

    /// Returns the stacks with a spec for which `uses` is true, in use or in the history.
    fn stacks_using(&self, uses: impl Fn(&ServiceSpec) -> bool) -> Vec<&StackName> {
        let stacks = self.known_stacks().into_iter();
        stacks
            .filter(|stack| self.known_specs(stack).any(&uses))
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
        let stacks = self.stacks_using(|spec| spec.external_keys().any(|used| used == key));
        // A permit lets the user's stacks read a secret, but does not make it theirs.
        let is_permitted = self
            .users
            .values()
            .any(|user| user.has(&Permit::for_file(key)));
        let is_running = |stack: &&StackName| {
            let specs = self.live_specs(stack);
            specs
                .iter()
                .any(|(_, spec)| spec.external_keys().any(|used| used == key))
        };
        stacks.iter().all(|stack| user.deploys(stack))
            && (self.is_named_after_stack(user, name, &['_'])
                || !is_permitted && stacks.iter().any(is_running))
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
            return Err(conflict_with_hint(
                format!(
                    "{} `{}` does not belong to a stack of user `{}`",
                    kind.escape_debug(),
                    name.escape_debug(),
                    caller.name
                ),
                "start its name with the name of your stack and `_`, or ask an admin",
            ));
        }
        let stacks = self.stacks_using(|spec| spec.external_keys().any(|used| used == key));
        stacks
            .into_iter()
            .try_for_each(|stack| self.check_stack_unprivileged(caller, stack))
    }

    /// Checks that a build may give an image this name. Returns the permit that must record the name first, if it is new.
    ///
    /// # Errors
    /// The name is not the user's, or a stack uses it that the user must not influence.
    pub fn check_image_name(&self, caller: &Caller, name: &str) -> Result<Option<Permit>, Refusal> {
        let Some(user) = caller.limited() else {
            return Ok(None);
        };
        let permit = Permit::for_build(name);
        let is_permitted = user.has(&permit);
        let stacks = self.stacks_using(|spec| {
            spec.images()
                .any(|used| permit.covers(&Permit::for_build(used)))
        });
        let is_named_after_stack = !permit.name.contains('/')
            && self.is_named_after_stack(user, &permit.name, &['-', '_']);
        if !(is_permitted || is_named_after_stack && stacks.iter().all(|stack| user.deploys(stack)))
        {
            return Err(caller.lacks(
                &format!("a permission to build image `{}`, which is not named after one of their stacks", permit.name),
                &permit.for_shell(),
            ));
        }
        for (key, spec) in stacks.into_iter().flat_map(|stack| self.live_specs(stack)) {
            let uses_image = spec
                .images()
                .any(|used| permit.covers(&Permit::for_build(used)));
            if uses_image && self.privilege(&key, spec).is_some() {
                let grant = format!(
                    "the role `admin`, because a privileged service runs image `{}`",
                    permit.name
                );
                return Err(caller.lacks(&grant, "admin"));
            }
        }
        Ok((!is_permitted).then_some(permit))
    }

    /// Returns whether the image with this name was built for the caller's stacks, by any user.
    pub(crate) fn is_built_for(&self, caller: &Caller, name: &str) -> bool {
        let permit = Permit::for_build(name);
        self.users.values().any(|user| user.has(&permit))
            && self.check_image_name(caller, name).is_ok()
    }

    /// Returns the images that a user may use without further checks, and those that others have built.
    #[must_use]
    pub fn image_lists(&self, caller: &Caller) -> (BTreeSet<String>, BTreeSet<String>) {
        let permits = caller.limited().into_iter().flat_map(|user| &user.permits);
        let mut given = BTreeSet::from_iter(permits.filter_map(Permit::image).map(str::to_owned));
        let deploys = |stack: &StackName| caller.can(Role::Deploy, Some(stack));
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
        given.extend(built.map(with_tag));
        let foreign = self.images_built_outside(deploys).into_iter();
        (given, foreign.map(str::to_owned).collect())
    }

    /// Returns the names under which users may have built images.
    pub(super) fn built_names(&self) -> impl Iterator<Item = &str> {
        let permits = self.users.values().flat_map(|user| &user.permits);
        permits
            .filter(|permit| permit.kind == Kind::Build)
            .map(|permit| permit.name.as_str())
    }

    /// Checks that the caller's stacks use a backup target, or may use it.
    ///
    /// # Errors
    /// The caller lacks the permit.
    pub fn check_backup_target(&self, caller: &Caller, target: &str) -> Result<(), Refusal> {
        let permit = Permit::new(Kind::Target, target);
        let stacks = self.stacks_using(|spec| spec.backup().is_some_and(|rule| rule.to == target));
        match caller.limited().is_none_or(|user| user.has(&permit))
            || stacks.iter().any(|stack| caller.sees(stack))
        {
            true => Ok(()),
            false => Err(caller.lacks(&format!("the permission `{permit}`"), &permit.for_shell())),
        }
    }
}

fn prefixes(name: &str, separators: &[char]) -> impl Iterator<Item = StackName> {
    let ends = name.match_indices(separators);
    ends.map(|(end, _)| StackName(name[..end].to_owned()))
}

fn with_tag(name: &str) -> String {
    let last_part = name.rsplit('/').next().unwrap_or(name);
    match last_part.contains([':', '@']) {
        true => name.to_owned(),
        false => format!("{name}:latest"),
    }
}

pub(super) fn needs_admin(caller: &Caller, key: &ServiceKey, reason: &str) -> Refusal {
    conflict_with_hint(
        format!(
            "user `{}` needs the role `admin`, because service `{}` {reason}",
            caller.name, key.service
        ),
        "the deployed version counts, too; ask an admin to run this command, or to deploy the stack without that access",
    )
}
