//! Changes of followed stacks: applies commits, and refuses manual changes.
//!
//! A commit is refused unless its stack is still due, so late or repeated requests are harmless.

use std::sync::Arc;

use compose_spec::manifest::ManualCommand;

use crate::access::{AuditResult, Deployer};
use crate::apply::{Step, conflict};
use crate::source::sync::Status;
use crate::{
    AppliedCommit, ApplyStack, ChangeKind, Definition, Event, Followed, Refusal, Revision,
    RevisionOrigin, RunAction, ServiceKey, Source, StackName, State, SyncState, Timestamp,
};

impl AppliedCommit {
    /// Returns whether the definition in a commit has the same files. Release 0.5 did not record them.
    fn has_files_of(&self, definition: &Definition, commit: &str) -> bool {
        !definition.files.is_empty()
            && (self.files == definition.files || self.files.is_empty() && self.commit == commit)
    }
}

impl State {
    /// Returns the suspended stacks that a request makes differ from their commit, with their sources.
    fn check_manual_change(&self, kind: &ChangeKind) -> Result<Vec<(String, StackName)>, Refusal> {
        let (stacks, command) = manual_change(self, kind);
        let mut changed = Vec::new();
        for name in stacks {
            if name.is_proxy() {
                return Err(conflict(
                    "the proxy belongs to the engine, and runs while a route exists".to_owned(),
                ));
            }
            if name.is_dashboard() {
                return Err(conflict(
                    "the dashboard belongs to the engine; `orc ui disable` stops it".to_owned(),
                ));
            }
            let Some((owner, source, stack)) = self.owner_of(name) else {
                continue;
            };
            if command.is_none_or(|command| !stack.definition.allow_manual.contains(&command)) {
                source.refusal_of_changes(owner, name).map_or(Ok(()), Err)?;
                changed.push((owner.clone(), name.clone()));
            }
        }
        Ok(changed)
    }

    /// Returns the stack of a source's request, if `status` says that it is still due with the same inputs.
    pub(crate) fn due_stack(
        &self,
        source: &str,
        request: &ApplyStack,
        now: Timestamp,
        status: fn(&Self, &Source, &StackName, &Followed, Timestamp) -> Status,
    ) -> Result<&Followed, Refusal> {
        let name = &request.spec.name;
        let due = self.sources.get(source).and_then(|source| {
            let stack = source.stacks.get(name)?;
            let is_due = stack.definition.inputs == request.inputs
                && status(self, source, name, stack, now).state == SyncState::Applying;
            is_due.then_some(stack)
        });
        due.ok_or_else(|| {
            conflict(format!(
                "stack `{name}` of source `{source}` has changed during the sync"
            ))
        })
    }

    /// Returns whether a rollback has rejected the files of a stack's commit, and only its variables are new. A rollback of
    /// a mere change of variables rejects no commit.
    fn has_rejected_files(&self, name: &StackName, stack: &Followed, commit: &str) -> bool {
        let applied = stack.standing_commit();
        let Some((history, applied)) = self.histories.get(name).zip(applied) else {
            return false;
        };
        let since = applied.files_since.unwrap_or(applied.revision);
        let runs = |revision: &Revision| {
            let is_commit = matches!(revision.note.origin, RevisionOrigin::Source { .. });
            let has_these_files = [since, applied.revision].contains(&revision.number)
                || is_commit && revision.number > since;
            has_these_files
                && history
                    .newest()
                    .is_some_and(|newest| history.has_same_content(revision, newest))
        };
        applied.has_files_of(&stack.definition, commit) && !history.revisions.iter().any(runs)
    }

    /// Returns whether a sync would only bring back the release that was rolled back, although nobody has asked for it.
    /// The inputs of a stack also change with variables and settings that do not affect its spec.
    fn repeats_rolled_back(&self, source: &str, stack: &Followed, request: &ApplyStack) -> bool {
        let name = &request.spec.name;
        let history = self.histories.get(name);
        let applied = stack.standing_commit();
        let Some((history, applied)) = history.zip(applied) else {
            return false;
        };
        let Some((undone, newest)) = history.revision(applied.revision).zip(history.newest())
        else {
            return false;
        };
        // A longer timeout may be the fix for a release that orc has rolled back.
        let has_more_time = history
            .deployment()
            .is_some_and(|revision| revision.note.failure.is_some())
            && (history.guard.as_ref())
                .is_some_and(|guard| guard.policy.timeout_ms < stack.definition.policy.timeout_ms);
        if history.has_same_content(undone, newest) || has_more_time {
            return false;
        }
        let mut request = request.clone();
        let rights = self.admit_request(Deployer::Source(source), &mut request);
        crate::network::rules::lan::drop_unreachable_ports(self, &mut request.spec);
        rights.is_ok_and(|rights| rights.is_confined() == self.rights_of(name).is_confined())
            && history.is_spec_of(undone, &request.spec)
    }
}

impl Step<'_> {
    /// Applies a change, unless a user would make a followed stack differ from its commit without a suspension.
    pub(crate) fn apply_protected(&mut self, kind: ChangeKind) -> Result<(), Refusal> {
        let changed = self.state.check_manual_change(&kind)?;
        self.apply_kind(kind)?;
        for (source, name) in changed {
            self.change_followed(source, &name, |stack| stack.is_outdated = true);
        }
        Ok(())
    }

    /// Applies a request for a stack. If it comes from a source, "this commit is applied" is part of the same change:
    /// with two changes, a crash in between would apply the commit twice or never.
    pub(crate) fn apply_request(&mut self, request: ApplyStack) -> Result<(), Refusal> {
        let RevisionOrigin::Source { source, commit } = request.note.origin.clone() else {
            return match request.is_automatic_update() {
                true => self.apply_stack(request, Deployer::Engine),
                false => self.apply_stack(request, Deployer::Admin),
            };
        };
        let (name, inputs) = (request.spec.name.clone(), request.inputs.clone());
        let stack = self
            .state
            .due_stack(&source, &request, self.at, State::sync_status)?;
        // Its run may have ended during the build.
        if request.is_automatic_update() && request.update != stack.update {
            return Ok(());
        }
        let is_unchanged = self.state.repeats_rolled_back(&source, stack, &request);
        if is_unchanged || self.state.has_rejected_files(&name, stack, &commit) {
            self.change_followed(source, &name, |stack| {
                (stack.rejection, stack.read_at) = (None, None);
                if let Some(applied) = &mut stack.applied {
                    (applied.inputs, applied.has_waiting_variables) = (inputs, !is_unchanged);
                }
            });
            return Ok(());
        }
        self.apply_commit(request, source, commit)
    }

    /// Applies the request of a source whose stack is due, and records its commit as applied.
    pub(crate) fn apply_commit(
        &mut self,
        mut request: ApplyStack,
        source: String,
        commit: String,
    ) -> Result<(), Refusal> {
        let (name, inputs) = (request.spec.name.clone(), request.inputs.clone());
        if let Some(stack) = self
            .state
            .sources
            .get(&source)
            .and_then(|source| source.stacks.get(&name))
        {
            self.complete_request(&mut request, stack);
        }
        let deployed_update = request.update.clone();
        let former_owner = self.state.owner_of(&name).map(|(owner, ..)| owner.clone());
        self.apply_stack(request, Deployer::Source(&source))?;
        self.audit_source(&source, "up", &name, AuditResult::Accepted);
        self.keep_across_reboots(&name);
        let former_owner = former_owner.filter(|owner| *owner != source);
        if let Some(other) = former_owner.and_then(|owner| self.state.sources.get_mut(&owner)) {
            other.stacks.remove(&name);
        }
        let newest = self
            .state
            .histories
            .get(&name)
            .and_then(|history| history.newest());
        let revision = newest.map_or(0, |newest| newest.number);
        let at = self.at;
        self.change_followed(source, &name, |stack| {
            let definition = std::mem::take(&mut stack.definition);
            let earlier = stack
                .applied
                .take_if(|old| old.has_files_of(&definition, &commit));
            let applied = Some(AppliedCommit {
                commit,
                inputs,
                revision,
                files: definition.files.clone(),
                files_since: earlier.map(|old| old.files_since.unwrap_or(old.revision)),
                has_waiting_variables: false,
                at,
            });
            *stack = Followed {
                definition,
                // A user may have asked for this one during the sync.
                update: (stack.update.take()).filter(|it| Some(it) != deployed_update.as_ref()),
                is_owned: true,
                applied,
                ..Followed::default()
            };
        });
        Ok(())
    }

    /// Makes the tasks that a source has adopted start after a reboot.
    fn keep_across_reboots(&mut self, name: &StackName) {
        let adopted = self
            .state
            .tasks
            .values()
            .filter(|task| task.service.stack == *name && !task.survives_reboots);
        let adopted: Vec<_> = adopted.map(|task| task.id).collect();
        for id in adopted {
            if let Some(task) = self.state.tasks.get_mut(&id) {
                task.survives_reboots = true;
            }
            self.mark_task_changed(id);
        }
    }

    /// Adds what the state knows about a followed stack to the request of a sync.
    fn complete_request(&self, request: &mut ApplyStack, stack: &Followed) {
        request.remove_orphans = true;
        let of_update = request.update.as_ref().and_then(|update| update.automatic);
        request.rollout = of_update.or(Some(stack.definition.policy));
        for (name, spec) in &mut request.spec.services {
            let old = self
                .state
                .service(&ServiceKey::new(&request.spec.name, name));
            let has_same_tag = old.is_some_and(|old| old.spec.compose.image == spec.compose.image);
            if let Some(id) = stack.images.get(name).filter(|_| has_same_tag) {
                Arc::make_mut(spec).image_id = Some(id.as_str().into());
                request.force_recreate.insert(name.clone());
                request.newer_images.insert(name.clone());
            }
        }
        let migrations = self.state.migrations_for_new_storage(&request.spec);
        request.force_recreate.extend(migrations);
        self.keep_manual_changes(request, |command| {
            stack.definition.allow_manual.contains(&command)
        });
    }

    /// Makes sources apply their commits again. An earlier release may have ignored keys that this one knows, and unchanged
    /// services keep their containers.
    pub(crate) fn reload_followed_stacks(&mut self) {
        let mut stacks = Vec::new();
        for (source_name, source) in &self.state.sources {
            for (name, stack) in source.stacks.iter().filter(|(_, stack)| stack.is_owned) {
                // A commit that has failed must not get another try just because of an upgrade.
                let state = self.state.rollout_status(name, stack, self.at).state;
                if !matches!(state, SyncState::RolledBack | SyncState::Failed) {
                    stacks.push((source_name.clone(), name.clone()));
                }
            }
        }
        for (source, name) in stacks {
            self.change_followed(source, &name, |stack| stack.is_outdated = true);
        }
    }

    pub(crate) fn change_followed(
        &mut self,
        source: String,
        name: &StackName,
        change: impl FnOnce(&mut Followed),
    ) {
        let found = self.state.sources.get_mut(&source);
        if let Some(stack) = found.and_then(|source| source.stacks.get_mut(name)) {
            change(stack);
            self.events.insert(Event::Source(source));
        }
    }
}

/// Returns the stacks whose spec a user's request changes, and the entry of `allow_manual` that permits it.
fn manual_change<'a>(
    state: &State,
    kind: &'a ChangeKind,
) -> (Vec<&'a StackName>, Option<ManualCommand>) {
    let (services, action): (Vec<&ServiceKey>, _) = match kind {
        ChangeKind::ApplyStack(request) if request.note.origin == RevisionOrigin::Up => {
            return (vec![&request.spec.name], None);
        }
        ChangeKind::RemoveStack { stack, .. } => return (vec![stack], None),
        ChangeKind::Scale { replicas } => {
            return (
                replicas.keys().map(|key| &key.stack).collect(),
                Some(ManualCommand::Scale),
            );
        }
        ChangeKind::SetRun { services, action } => (services.iter().collect(), action),
        ChangeKind::SetReplicaRun { replicas, action } => {
            (replicas.iter().map(|(key, _)| key).collect(), action)
        }
        _ => return (Vec::new(), None),
    };
    let command = match action {
        RunAction::Stop(options) if options.signal.is_none() => Some(ManualCommand::Stop),
        RunAction::Stop(_) | RunAction::Remove(_) => None,
        RunAction::Start | RunAction::Restart(_) | RunAction::RestartNoDeps(_) => {
            return (Vec::new(), None);
        }
    };
    let is_in_spec = |key: &&ServiceKey| {
        state
            .service(key)
            .is_some_and(|service| service.spec.one_off.is_none())
    };
    // No commit can end a migration that hangs, so a user must be able to.
    let ends_migration =
        |key: &&ServiceKey| matches!(action, RunAction::Stop(_)) && state.is_migrating(key);
    (
        services
            .into_iter()
            .filter(|key| is_in_spec(key) && !ends_migration(key))
            .map(|key| &key.stack)
            .collect(),
        command,
    )
}
