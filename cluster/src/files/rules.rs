//! `orc secret`: secrets and configs for services that declare them as `external`.

use std::sync::Arc;

use crate::apply::{Step, conflict_with_hint};
use crate::hash::mix;
use crate::{
    ApplyStack, ClusterVersion, Event, ExternalFiles, FileKind, History, Refusal, RevisionNote,
    RevisionOrigin, ServiceKey, ServiceSpec, StackName, StackSpec, State, StoredFile,
};

impl Step<'_> {
    pub(crate) fn create_file(&mut self, key: String, mut file: StoredFile) -> Result<(), Refusal> {
        if self.state.files.contains_key(&key) {
            return Err(conflict_with_hint(
                format!("{} already exists", quoted(&key)),
                "`orc secret update` replaces its content",
            ));
        }
        file.created_at = self.at;
        self.state.files.insert(key, file);
        self.events.insert(Event::Files);
        Ok(())
    }

    /// Replaces a file, and updates the services that use it. Followed stacks take part, because their files stay the same.
    pub(crate) fn update_file(
        &mut self,
        key: &str,
        mut file: StoredFile,
        author: &str,
    ) -> Result<(), Refusal> {
        let old = self
            .state
            .files
            .get(key)
            .ok_or_else(|| missing(key))?
            .digest
            .clone();
        if old != file.digest {
            file.created_at = self.at;
            self.state.files.insert(key.to_owned(), file);
            if !self.state.lookup.routes.is_empty() {
                self.touch_routes();
            }
            self.events.insert(Event::Files);
        }
        for name in Vec::from_iter(self.state.stacks.keys().cloned()) {
            if let Some(mut request) = self.state.request_for_file(&name, key, &old) {
                request.note.author = author.to_owned();
                self.replace_specs(&request);
            }
        }
        Ok(())
    }

    /// Gives existing services new specs, and changes nothing else about them.
    fn replace_specs(&mut self, request: &ApplyStack) {
        let name = &request.spec.name;
        let stack_before = self.before_change(name, &request.note.origin);
        let migrations = self.state.migration_kinds(name);
        for (service, spec) in &request.spec.services {
            let key = ServiceKey::new(name, service);
            let before = self.state.service(&key).cloned();
            self.apply_service(&key, spec, request);
            if let Some((mut new, before)) = self.state.service(&key).cloned().zip(before) {
                if before.is_skipped() {
                    new.replicas = 0;
                }
                (new.run, new.orphan, new.has_migrated) =
                    (before.run, before.orphan, before.has_migrated);
                self.store_service(&key, new);
            }
        }
        let newest = |state: &State| {
            state
                .histories
                .get(name)
                .and_then(|history| Some(history.newest()?.number))
        };
        let before = newest(self.state);
        let policy = self.state.histories.get(name).and_then(History::policy);
        self.record_request(request, stack_before);
        // The new revision continues the release that the engine is supervising.
        if let Some(policy) = policy {
            self.guard_rollout(name, policy);
            if let Some(history) = self.state.histories.get_mut(name)
                && before.is_some_and(|number| history.updates.is_automatic(number))
            {
                history.mark_automatic_update();
            }
        }
        self.record_migrations(request, migrations);
        let owner = self.state.owner_of(name).map(|(source, ..)| source.clone());
        if let Some((source, revision)) = owner.zip(newest(self.state)) {
            // The stack still runs its commit.
            self.change_followed(source, name, |stack| {
                stack
                    .applied
                    .iter_mut()
                    .filter(|applied| Some(applied.revision) == before)
                    .for_each(|applied| applied.revision = revision);
            });
        }
        if let Some(stack) = self.state.stacks.get_mut(name) {
            stack.version = self.version;
        }
        self.touch_stack(name);
    }

    pub(crate) fn remove_file(&mut self, key: &str) -> Result<(), Refusal> {
        let Some(file) = self.state.files.get(key) else {
            let object = quoted(key);
            return Err(Refusal::NotFound { object });
        };
        let users = self.state.users_of_file(key, file);
        if let Some(user) = users.first() {
            return Err(conflict_with_hint(
                format!("service `{user}` uses {}", quoted(key)),
                "take its stack down first",
            ));
        }
        self.state.files.remove(key);
        self.events.insert(Event::Files);
        Ok(())
    }
}

impl State {
    /// Returns the services of a stack that use an outdated content of a file, with the current one. `old` is its former digest.
    fn request_for_file(&self, name: &StackName, key: &str, old: &str) -> Option<ApplyStack> {
        let stack = self.stacks.get(name).filter(|stack| !stack.removing)?;
        let mut request = ApplyStack::new(StackSpec {
            name: name.clone(),
            services: Default::default(),
            networks: stack.networks.clone(),
            volumes: stack.volumes.clone(),
        });
        for (service_name, service) in stack
            .services
            .iter()
            .filter(|(_, service)| !service.removing && service.spec.one_off.is_none())
        {
            let old = self.may_lack_keys(name, &service.spec).then_some(old);
            if let Some(mut spec) = unresolved(&service.spec, key, old)
                && self.resolve_files(&mut spec).is_ok()
                && spec.files != service.spec.files
            {
                request.spec.services.insert(service_name.clone(), spec);
                request
                    .scale
                    .insert(service_name.clone(), self.present_size(service));
            }
        }
        let origin = self
            .histories
            .get(name)
            .and_then(|history| Some(history.newest()?.note.origin.clone()));
        request.not_started = request.spec.services.keys().cloned().collect();
        request.note = RevisionNote {
            origin: origin
                .filter(|origin| *origin != RevisionOrigin::Rollback)
                .unwrap_or_default(),
            message: format!("update {}", quoted(key)),
            ..RevisionNote::default()
        };
        (!request.spec.services.is_empty()).then_some(request)
    }

    /// Returns whether the external files of this spec may be matched by content, because orc 0.1 stored no keys. Users
    /// and restricted sources are excluded, so that they cannot obtain a new secret by supplying its old value.
    pub(crate) fn may_lack_keys(&self, stack: &StackName, spec: &ServiceSpec) -> bool {
        !crate::attributes::user_namespace::is_requested(&spec.compose) && !self.is_confined(stack)
    }

    /// Replaces the names of external secrets and configs with the digests of their contents.
    pub(crate) fn resolve_files(&self, spec: &mut Arc<ServiceSpec>) -> Result<(), Refusal> {
        if spec.files.iter().all(|file| !file.digest.contains('/')) {
            return Ok(());
        }
        let spec = Arc::make_mut(spec);
        let mut external = ExternalFiles {
            hash: spec.hash.clone(),
            keys: Vec::new(),
        };
        for (index, file) in spec
            .files
            .iter_mut()
            .enumerate()
            .filter(|(_, file)| file.digest.contains('/'))
        {
            external.keys.push((index, file.digest.clone()));
            let found = self.files.get(&file.digest);
            let found = found.ok_or_else(|| missing(&file.digest))?;
            file.digest.clone_from(&found.digest);
            spec.hash = mix(&spec.hash, &[&found.digest]);
        }
        spec.external = (!self.predates(ClusterVersion::V0_2)).then(|| external.into());
        Ok(())
    }
}

/// Returns a spec with keys in place of the digests of external files, if it uses the one with this key and former digest.
fn unresolved(spec: &ServiceSpec, key: &str, old: Option<&str>) -> Option<Arc<ServiceSpec>> {
    // orc 0.1 has kept no keys. There, a file with the same name and content is meant.
    let guess = || {
        let secrets = spec
            .compose
            .secrets
            .iter()
            .map(|used| FileKind::Secret.key(&used.source));
        let configs = spec
            .compose
            .configs
            .iter()
            .map(|used| FileKind::Config.key(&used.source));
        let is_named = secrets.chain(configs).any(|own| own == key);
        let same = spec
            .files
            .iter()
            .enumerate()
            .filter(move |(_, file)| is_named && Some(file.digest.as_str()) == old);
        same.map(move |(index, _)| (index, key.to_owned()))
    };
    let external = spec.external.iter();
    let is_known = external
        .flat_map(|external| &external.keys)
        .any(|(_, used)| used == key);
    let mut unresolved = spec.unresolved();
    if !is_known {
        guess().next()?;
        for (index, key) in guess() {
            unresolved.files.get_mut(index)?.digest = key;
        }
    }
    Some(Arc::new(unresolved))
}

pub(crate) fn missing(key: &str) -> Refusal {
    let name = key.split_once('/').map_or(key, |(_, name)| name);
    let flag = match FileKind::Config.name_in(key) {
        Some(_) => " --config",
        None => "",
    };
    conflict_with_hint(
        format!("external {} does not exist", quoted(key)),
        &format!("create it with `orc secret create{flag} {name} FILE`"),
    )
}

/// Returns a key for messages: ``secret `password` ``.
fn quoted(key: &str) -> String {
    match key.split_once('/') {
        Some((kind, name)) => format!("{kind} `{name}`"),
        None => key.to_owned(),
    }
}
