//! Looks after a stack that stays on an earlier release, because the newest commit was rolled back or cannot be applied.
//!
//! Applying a commit also undoes manual changes and deploys new variables. Without one, a *refresh* does that for the
//! release that runs: the history undoes manual changes, and new variables need that release's commit to be loaded again.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::sync::Status;
use super::{Followed, HostFile, Rejection, Source, SourceSettings, SyncState, SyncStep};
use crate::{History, Revision, RevisionOrigin, Rollout, StackName, State, Timestamp, Version};

/// The changes that a stack's release must follow if no commit replaces it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Refresh {
    /// Whether a user has made the stack differ from its release.
    pub has_manual_changes: bool,
    /// Whether the source has other variables or host files than the release was loaded with.
    pub has_new_variables: bool,
    /// The last change of the variables.
    pub version: Version,
    /// The revision that has deployed that change.
    pub revision: Option<u64>,
    /// Why the last attempt has failed.
    pub rejection: Option<Rejection>,
}

impl Source {
    /// Returns whether the same commit can lead to other specs with these options.
    pub(super) fn has_other_variables(&self, new: &SourceSettings) -> bool {
        let old = &self.settings;
        new.env != old.env
            || new.secret_env != old.secret_env
            || new.credentials.age_key != old.credentials.age_key
    }

    /// Records the host files of a commit. Those with another content count as new variables.
    pub(super) fn set_host_files(&mut self, files: BTreeMap<String, HostFile>, version: Version) {
        let has_changed = |(path, new): (&String, &HostFile)| {
            (self.host_files.get(path)).is_some_and(|old| old.digest != new.digest)
        };
        if files.iter().any(has_changed) {
            self.note_new_variables(version);
        }
        self.host_files = files;
    }

    pub(super) fn note_new_variables(&mut self, version: Version) {
        for stack in self.stacks.values_mut() {
            stack.refresh = Refresh {
                has_manual_changes: stack.refresh.has_manual_changes,
                has_new_variables: stack.applied.is_some(),
                version,
                ..Refresh::default()
            };
        }
    }
}

impl History {
    /// Returns the newest revision that neither is a manual change nor restores one. The last commit has made `applied`.
    fn before_manual_changes(&self, applied: u64) -> Option<&Revision> {
        let is_by_hand = |revision: &Revision| {
            revision.number > applied && revision.note.origin == RevisionOrigin::Up
        };
        let revisions = self.revisions.iter().rev();
        let mut since_commit = revisions.take_while(|revision| revision.number >= applied);
        since_commit.find(|revision| match revision.note.origin {
            RevisionOrigin::Rollback => {
                let original = self.original_of(revision, self.revisions.iter());
                !original.is_some_and(is_by_hand)
            }
            _ => !is_by_hand(revision),
        })
    }
}

impl State {
    /// Returns the revision that a followed stack runs apart from manual changes, with its history.
    pub(super) fn release_of(
        &self,
        name: &StackName,
        stack: &Followed,
    ) -> Option<(&History, &Revision)> {
        let (applied, history) = (stack.applied.as_ref()?, self.histories.get(name)?);
        let release = match stack.refresh.has_manual_changes {
            true => history.before_manual_changes(applied.revision),
            false => history.newest(),
        };
        Some((history, release?))
    }

    /// Returns whether a rollback has undone the last commit that was applied to a stack.
    fn is_rolled_back(&self, name: &StackName, stack: &Followed) -> bool {
        let found = self.release_of(name, stack).zip(stack.applied.as_ref());
        found.is_some_and(|((history, release), applied)| {
            !history.has_content_of_commit(applied.revision, release)
        })
    }

    /// Returns whether a stack needs its last commit again to undo manual changes.
    pub(super) fn has_left_commit(&self, name: &StackName, stack: &Followed) -> bool {
        stack.refresh.has_manual_changes && !self.is_rolled_back(name, stack)
    }

    /// Returns whether a stack's definition was applied, and need not be applied again.
    pub(super) fn is_applied(&self, name: &StackName, stack: &Followed) -> bool {
        stack.has_applied(&stack.definition.inputs) && !self.has_left_commit(name, stack)
    }

    /// Ends the refresh of the stacks whose release the new variables do not affect, as their definitions show.
    pub(super) fn forget_unused_variables(&self, source: &mut Source) {
        for (name, stack) in &mut source.stacks {
            if stack.refresh.has_new_variables
                && stack.has_applied(&stack.definition.inputs)
                && !self.is_rolled_back(name, stack)
            {
                stack.refresh.has_new_variables = false;
            }
        }
    }

    /// Returns whether a sync may change the release of a stack now.
    pub(super) fn may_refresh(&self, source: &Source, name: &StackName, stack: &Followed) -> bool {
        stack.is_owned
            && stack.removal.is_none()
            && source.suspension_of(stack).is_none()
            && self.release_of(name, stack).is_some()
            && self.wait_for_restore(name, stack).is_none()
    }

    /// Returns whether a stack stays on its release although the newest commit has another one.
    fn is_held(&self, source: &Source, name: &StackName, stack: &Followed, now: Timestamp) -> bool {
        let status = self.commit_status(source, name, stack, now);
        let is_behind = match status.state {
            SyncState::Applying => return false,
            SyncState::Waiting => !status.is_progressing,
            SyncState::Rejected => !stack.has_applied(&stack.definition.inputs),
            _ => self.is_rolled_back(name, stack),
        };
        (is_behind || source.mistake.is_some()) && self.may_refresh(source, name, stack)
    }

    /// Returns the step that brings a held stack up to date, or the reason why that must wait.
    pub(super) fn next_refresh(
        &self,
        source: &Source,
        name: &StackName,
        stack: &Followed,
        now: Timestamp,
    ) -> Result<Option<SyncStep>, String> {
        let refresh = &stack.refresh;
        // The changes may prepare a commit that is still due, for example by moving data while its service is stopped.
        let undoes_changes = refresh.has_manual_changes && self.is_applied(name, stack);
        let is_pending = undoes_changes || refresh.has_new_variables;
        if !is_pending || !self.is_held(source, name, stack, now) {
            return Ok(None);
        }
        if let Some(rejection) = &refresh.rejection
            && now < rejection.retry_at
        {
            return Err(rejection.reason.clone());
        }
        if undoes_changes {
            return Ok(Some(SyncStep::UndoChanges(name.clone())));
        }
        let mut dependencies = stack.definition.depends_on.iter();
        if let Some(other) = dependencies.find(|other| !self.has_variables(source, other, now)) {
            return Err(format!("the changed variables wait for `{other}`"));
        }
        // The images of an update were chosen for the newest commit.
        let needs_commit = refresh.has_manual_changes || stack.update.is_some();
        let (Some((commit, _)), false) = (self.running_commit(name, stack), needs_commit) else {
            return Err("the changed variables wait for a new commit".to_owned());
        };
        Ok(Some(SyncStep::ApplyVariables {
            stack: name.clone(),
            commit,
            version: refresh.version,
        }))
    }

    /// Returns whether a stack works with the present variables. Its dependents may need the same password.
    fn has_variables(&self, source: &Source, name: &StackName, now: Timestamp) -> bool {
        let Some(stack) = source.stacks.get(name) else {
            return true;
        };
        if !self.is_held(source, name, stack, now) {
            return self.own_status(source, name, stack, now).state == SyncState::Healthy;
        }
        let result = self.result_of_variables(name, stack);
        matches!(result, Some(Rollout::Succeeded | Rollout::Replaced))
    }

    fn result_of_variables(&self, name: &StackName, stack: &Followed) -> Option<&Rollout> {
        let number = stack.refresh.revision?;
        Some(&self.histories.get(name)?.revision(number)?.rollout)
    }

    /// Returns the state of a followed stack.
    pub(crate) fn sync_status(
        &self,
        source: &Source,
        name: &StackName,
        stack: &Followed,
        now: Timestamp,
    ) -> Status {
        let mut status = self.commit_status(source, name, stack, now);
        let mut failure = None;
        match self.next_refresh(source, name, stack, now) {
            Ok(step) => status.is_progressing |= step.is_some(),
            Err(reason) => failure = Some(reason),
        }
        if let Some(result) = self.result_of_variables(name, stack)
            && let Some(history) = self.histories.get(name)
        {
            status.follow_rollout(history, now);
            if let Rollout::Failed(reason) | Rollout::RolledBack(reason) = result {
                failure = Some(format!("the changed variables failed: {reason}"));
            }
        }
        if let Some(failure) = failure {
            let separator = if status.detail.is_empty() { "" } else { "; " };
            status.detail.extend([separator, &failure]);
        }
        status
    }
}
