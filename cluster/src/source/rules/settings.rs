//! Changes sources: their options, the stacks that their newest commit defines, and their suspensions.

use std::collections::BTreeSet;

use super::preview::action_for_preview;
use crate::access::AuditResult;
use crate::apply::{Step, check_version, conflict, conflict_with_hint};
use crate::source::permit::Kind;
use crate::updates::ImageUpdate;
use crate::{
    Definitions, Event, FailedBuild, Followed, Permit, Refusal, Rejection, Removal, Retry, Source,
    SourceAction, SourceSettings, StackName, StopOptions, SyncState, Timestamp, limits,
};

impl Step<'_> {
    #[expect(clippy::too_many_lines, reason = "one arm for each action")]
    pub(crate) fn change_source(
        &mut self,
        name: String,
        action: SourceAction,
    ) -> Result<(), Refusal> {
        let mut source = self.source_for(&name, &action)?;
        let action = match &source.preview {
            Some(preview) => action_for_preview(&source, preview, action)?,
            None => action,
        };
        self.events
            .extend(drops_blobs(&source, &action).then_some(Event::Files));
        source.retry_resumed(&action);
        match action {
            SourceAction::Follow(settings) => self.set_options(&name, &mut source, settings),
            SourceAction::Rename(new) => return self.rename_source(name, Some(new)),
            SourceAction::Unfollow if source.preview.is_some() => {
                self.remove_preview(source);
                return Ok(());
            }
            SourceAction::Unfollow => return self.rename_source(name, None),
            SourceAction::Suspend(None, suspension) => source.suspension = Some(suspension),
            SourceAction::Suspend(Some(stack), suspension) => {
                find(&mut source, &name, &stack)?.suspension = Some(suspension)
            }
            SourceAction::Resume(stack) => {
                self.keep_rollbacks(&name, &mut source);
                resume(&mut source, &name, stack.as_ref())?;
            }
            SourceAction::EndSuspensions => {
                self.keep_rollbacks(&name, &mut source);
                end_suspensions(&mut source, |until| until.is_some_and(|at| at <= self.at));
            }
            SourceAction::Retry(retry) => self.retry(&mut source, &name, retry)?,
            SourceAction::Permit(permits, is_given) => {
                permit(&mut source, &name, permits, is_given)?
            }
            SourceAction::Read {
                version,
                commit,
                stacks,
            } => {
                check_version(|| format!("source `{name}`"), version, source.version)?;
                source.commit = Some(commit);
                source.mistake = stacks.map(|stacks| self.define(&mut source, stacks)).err();
            }
            SourceAction::Reject {
                stack,
                inputs,
                reason,
            } => {
                self.reject(
                    find(&mut source, &name, &stack)?,
                    (&stack, &inputs),
                    reason,
                    None,
                );
                self.audit_source(&name, "up", &stack, AuditResult::Failed);
            }
            SourceAction::RejectBuild {
                stack,
                inputs,
                reason,
                build,
            } => {
                self.reject(
                    find(&mut source, &name, &stack)?,
                    (&stack, &inputs),
                    reason,
                    Some(build),
                );
                self.audit_source(&name, "build", &stack, AuditResult::Failed);
            }
            SourceAction::Prune(stack) => self.prune(&name, &mut source, &stack)?,
            SourceAction::SetPreviews(settings) => {
                check_permit_count(&settings.permits)?;
                source.preview_settings = settings;
            }
            SourceAction::Branches {
                version,
                commits,
                at,
            } => {
                check_version(|| format!("source `{name}`"), version, source.version)?;
                self.record_branches(&mut source, commits, at);
            }
            SourceAction::UpdatePreviews => {}
        }
        if self.state.sources.get(&name) != Some(&source) {
            self.state.sources.insert(name.clone(), source);
            self.events.insert(Event::Source(name.clone()));
        }
        self.update_previews(&name);
        Ok(())
    }

    /// Returns a copy of the source that an action changes or adds.
    fn source_for(&self, name: &str, action: &SourceAction) -> Result<Source, Refusal> {
        match (self.state.sources.get(name), action) {
            (Some(source), _) => Ok(source.clone()),
            (None, SourceAction::Follow(_)) => self.new_source(name),
            (None, _) => Err(Refusal::NotFound {
                object: format!("source `{name}`"),
            }),
        }
    }

    fn set_options(&mut self, name: &str, source: &mut Source, settings: SourceSettings) {
        // A branch that another repository lacks was not deleted, so its volumes must stay.
        if settings.url != source.settings.url {
            source.branches.clear();
            self.move_previews(name, None);
        }
        if source.settings.restricted && !settings.restricted {
            let owned = source.stacks.iter().filter(|(_, stack)| stack.is_owned);
            self.unconfine_stacks_of_source(owned.map(|(name, _)| name.clone()).collect());
        }
        let is_mapped = settings.restricted;
        if (&settings, is_mapped) != (&source.settings, source.has_user_namespaces) {
            (source.settings, source.version) = (settings, self.version);
            source.has_user_namespaces = is_mapped;
        }
    }

    fn new_source(&self, name: &str) -> Result<Source, Refusal> {
        let mut sources = self.state.sources.iter();
        let count = sources
            .clone()
            .filter(|(_, it)| it.preview.is_none())
            .count();
        if count >= limits::SOURCES {
            return Err(conflict(format!(
                "there are {} sources, which is the limit",
                limits::SOURCES
            )));
        }
        match sources.find(|(_, other)| other.first_name == name) {
            Some((other, _)) => Err(conflict_with_hint(
                format!(
                    "the working directory `{name}` belongs to source `{other}`, which had this name"
                ),
                "choose another name with `--name`",
            )),
            None => Ok(Source {
                first_name: name.to_owned(),
                ..Source::default()
            }),
        }
    }

    /// Stores a source under another name, or removes it.
    fn rename_source(&mut self, old: String, new: Option<String>) -> Result<(), Refusal> {
        if let Some(new) = new
            .as_ref()
            .filter(|new| **new != old && self.state.sources.contains_key(*new))
        {
            return Err(conflict(format!("source `{new}` exists already")));
        }
        self.move_previews(&old, new.as_ref());
        let source = self.state.sources.remove(&old);
        self.state.sources.extend(new.zip(source));
        self.events.insert(Event::Source(old));
        Ok(())
    }

    /// Records the stacks of a commit, and decides about those that it lacks.
    fn define(&self, source: &mut Source, stacks: Definitions) {
        let Definitions {
            changed,
            removed,
            prune,
            host_files,
        } = stacks;
        source.host_files = host_files;
        source
            .stacks
            .retain(|name, stack| stack.applied.is_some() || !removed.contains(name));
        // New stacks do not count: a commit that replaces all stacks removes all stacks.
        let is_kept =
            |stack: &Followed| stack.applied.is_some() && stack.removal != Some(Removal::Due);
        let all = source
            .stacks
            .values()
            .filter(|stack| is_kept(stack))
            .count();
        let missing = source
            .stacks
            .iter_mut()
            .filter(|(name, stack)| removed.contains(name) && is_kept(stack));
        let missing: Vec<&mut Followed> = missing.map(|(_, stack)| stack).collect();
        // A later commit must not answer the question in place of the user.
        let is_asked = missing
            .iter()
            .any(|stack| stack.removal == Some(Removal::Unconfirmed));
        let removal = match prune {
            false => Removal::Orphaned,
            true if is_asked || missing.len() * 2 > all => Removal::Unconfirmed,
            true => Removal::Due,
        };
        missing
            .into_iter()
            .for_each(|stack| stack.removal = Some(removal));
        for (name, definition) in changed {
            let is_free =
                self.state.owner_of(&name).is_none() && !self.state.stacks.contains_key(&name);
            let stack = source.stacks.entry(name).or_default();
            stack.is_owned |= is_free;
            stack.forget_rejection();
            // If a commit and an update failed together, neither would be known to be at fault.
            stack.update.take_if(|update| update.automatic.is_some());
            (stack.definition, stack.removal) = (definition, None);
            stack.read_at = (!stack.has_applied(&stack.definition.inputs)).then_some(self.at);
        }
    }

    /// Resuming undoes manual changes by applying the commit again, but one that was rolled back returns only on request.
    fn keep_rollbacks(&self, source_name: &str, source: &mut Source) {
        let is_suspended = source.suspension.is_some();
        for (name, stack) in &mut source.stacks {
            if (is_suspended || stack.suspension.is_some())
                && self.state.has_undone_commit(name, stack)
                && !self.state.has_revoked_host_access(source_name, name)
            {
                stack.is_outdated = false;
            }
        }
    }

    fn retry(&self, source: &mut Source, name: &str, mut retry: Retry) -> Result<(), Refusal> {
        if let Some(only) = &retry.stack {
            find(source, name, only)?;
        }
        let is_suspended = source.suspension.is_some();
        for (name, stack) in &mut source.stacks {
            if is_suspended
                || stack.suspension.is_some()
                || retry.stack.as_ref().is_some_and(|only| only != name)
            {
                continue;
            }
            if retry.prune && stack.removal.is_some() {
                stack.removal = Some(Removal::Due);
            }
            let result = self.state.rollout_status(name, stack, self.at).state;
            let has_failed = stack.has_applied(&stack.definition.inputs)
                && (matches!(
                    result,
                    SyncState::RolledBack | SyncState::Failed | SyncState::Unhealthy
                ) || self.state.has_lost_build(name, false));
            stack
                .images
                .extend(retry.images.remove(name).unwrap_or_default());
            // A commit that is still due may have the content that was rolled back, which returns only on request.
            let may_return = result == SyncState::RolledBack;
            stack.is_outdated |= has_failed || may_return || !stack.images.is_empty();
            stack.forget_rejection();
            if let Some(update) = retry.updates.remove(name) {
                stack.update = Some(Box::new(ImageUpdate {
                    at: self.at,
                    automatic: None,
                    ..update
                }));
            }
        }
        Ok(())
    }

    fn reject(
        &mut self,
        stack: &mut Followed,
        (name, inputs): (&StackName, &str),
        reason: String,
        build: Option<FailedBuild>,
    ) {
        if stack.definition.inputs != inputs || stack.has_applied(inputs) {
            return;
        }
        // The commit is not at fault, and the next scheduled run tries again.
        if stack.update.take_if(|it| it.automatic.is_some()).is_some() {
            return self.fail_update(name, &reason);
        }
        let before = stack
            .rejection
            .as_ref()
            .map_or(0, |rejection| rejection.attempts);
        let delay_ms = limits::APPLY_RETRY_MS << before.min(limits::APPLY_RETRY_DOUBLINGS);
        stack.rejection = Some(Rejection {
            reason,
            attempts: before.saturating_add(1),
            retry_at: self.at.plus_ms(delay_ms),
            build,
        });
    }

    fn prune(
        &mut self,
        source_name: &str,
        source: &mut Source,
        name: &StackName,
    ) -> Result<(), Refusal> {
        if !self.state.can_prune(source, name) {
            return Ok(());
        }
        match source
            .stacks
            .get_mut(name)
            .filter(|_| self.state.stacks.contains_key(name))
        {
            Some(stack) => {
                // A later commit may bring back the same files.
                stack.is_outdated = true;
                let options = StopOptions {
                    grace_ms: source.preview.is_some().then_some(limits::PREVIEW_STOP_MS),
                    ..StopOptions::default()
                };
                self.remove_stack(name, false, None, &options)?;
                self.audit_source(source_name, "down", name, AuditResult::Accepted);
            }
            None => {
                source.stacks.remove(name);
                // A later commit may bring the stack back to its data.
                let keeps_data = source.settings.restricted
                    && source.permits.len() < limits::PERMITS
                    && self.state.has_leftovers(name);
                (source.permits).extend(keeps_data.then(|| Permit::new(Kind::Stack, &name.0)));
            }
        }
        Ok(())
    }
}

/// Returns whether an action may leave blobs that nothing refers to.
fn drops_blobs(source: &Source, action: &SourceAction) -> bool {
    match action {
        SourceAction::Follow(new) => {
            new.credentials != source.settings.credentials
                || new.secret_env != source.settings.secret_env
        }
        SourceAction::Read {
            stacks: Ok(read), ..
        } => read.host_files != source.host_files,
        SourceAction::Unfollow | SourceAction::SetPreviews(_) => true,
        _ => false,
    }
}

fn permit(
    source: &mut Source,
    name: &str,
    permits: BTreeSet<Permit>,
    is_given: bool,
) -> Result<(), Refusal> {
    // This permit is stored in each service's spec, so the stacks must be deployed again.
    if permits.contains(&Permit::host()) && is_given != source.permits.contains(&Permit::host()) {
        for stack in source.stacks.values_mut() {
            stack.is_outdated |= stack.is_owned;
        }
    }
    if is_given {
        source.permits.extend(permits);
        for stack in source.stacks.values_mut() {
            stack.rejection = None;
        }
    } else if let Some(missing) = permits.iter().find(|own| !source.permits.remove(own)) {
        return Err(conflict_with_hint(
            format!("source `{name}` has no permission `{missing}`"),
            &format!("`orc git grant {name}` lists its permissions"),
        ));
    }
    check_permit_count(&source.permits)
}

fn check_permit_count(permits: &BTreeSet<Permit>) -> Result<(), Refusal> {
    match permits.len() > limits::PERMITS {
        true => Err(conflict(format!(
            "the limit is {} permissions",
            limits::PERMITS
        ))),
        false => Ok(()),
    }
}

fn find<'a>(
    source: &'a mut Source,
    name: &str,
    stack: &StackName,
) -> Result<&'a mut Followed, Refusal> {
    source.stacks.get_mut(stack).ok_or_else(|| {
        conflict_with_hint(
            format!("source `{name}` has no stack `{stack}`"),
            &format!("see `orc git ls {name}`"),
        )
    })
}

fn resume(source: &mut Source, name: &str, stack: Option<&StackName>) -> Result<(), Refusal> {
    let Some(stack) = stack else {
        end_suspensions(source, |_| true);
        return Ok(());
    };
    find(source, name, stack)?.suspension = None;
    match source.suspension {
        None => Ok(()),
        Some(_) => Err(conflict_with_hint(
            format!("cannot resume stack `{stack}`: its whole source is suspended"),
            &format!("run `orc git resume {name}`"),
        )),
    }
}

fn end_suspensions(source: &mut Source, is_over: impl Fn(Option<Timestamp>) -> bool) {
    let stacks = source
        .stacks
        .values_mut()
        .map(|stack| &mut stack.suspension);
    for suspension in stacks.chain([&mut source.suspension]) {
        suspension.take_if(|suspension| is_over(suspension.until));
    }
}
