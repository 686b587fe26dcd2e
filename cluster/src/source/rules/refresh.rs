//! Performs the steps of a refresh, see [`crate::Refresh`].

use crate::access::{AuditResult, Deployer, ENGINE};
use crate::apply::{Step, conflict};
use crate::{
    ApplyStack, Followed, Refresh, Refusal, Rejection, RevisionNote, RevisionOrigin, ServiceKey,
    StackName, State, Version,
};

impl State {
    /// Returns a stack of a source, if a sync may change its release now.
    fn refreshable(&self, source: &str, name: &StackName) -> Option<&Followed> {
        let source = self.sources.get(source)?;
        let stack = source.stacks.get(name)?;
        self.may_refresh(source, name, stack).then_some(stack)
    }
}

impl Step<'_> {
    /// Restores the release that a stack ran before a user changed it.
    pub(super) fn undo_changes(&mut self, source: String, name: &StackName) {
        let Some(stack) = self.state.refreshable(&source, name) else {
            return;
        };
        let release = self.state.release_of(name, stack);
        let (Some((history, release)), true) = (release, stack.refresh.has_manual_changes) else {
            return;
        };
        // With the note of a user's rollback, the secrets of the manual changes would stay.
        let mut request = history.restore(name, release, RevisionNote::default());
        request.note = RevisionNote {
            author: ENGINE.to_owned(),
            origin: RevisionOrigin::Rollback,
            message: "undo manual changes".to_owned(),
            failure: None,
        };
        request.refresh = Some(stack.refresh.version);
        request.rollout = Some(stack.definition.policy);
        self.keep_manual_changes(&mut request, |command| {
            stack.definition.allow_manual.contains(&command)
        });
        let (result, at) = (self.apply_stack(request, Deployer::Engine), self.at);
        let verdict = match result {
            Ok(()) => AuditResult::Accepted,
            Err(_) => AuditResult::Failed,
        };
        self.audit_source(&source, "up", name, verdict);
        self.change_followed(source, name, |stack| {
            let refresh = &mut stack.refresh;
            refresh.has_manual_changes = result.is_err();
            refresh.rejection = result.err().map(|refusal| {
                let reason = format!("cannot undo the manual changes: {}", refusal.with_hint());
                Rejection::after(refresh.rejection.as_ref(), reason, at)
            });
        });
    }

    /// Applies the commit that a stack runs, which was loaded with the variables of `version`.
    pub(super) fn apply_variables(
        &mut self,
        mut request: ApplyStack,
        (source, commit): (String, String),
        version: Version,
    ) -> Result<(), Refusal> {
        let name = request.spec.name.clone();
        let is_due = |stack: &&Followed| {
            let running = self.state.running_commit(&name, stack);
            stack.refresh.has_new_variables
                && stack.refresh.version == version
                && !stack.refresh.has_manual_changes
                && running.is_some_and(|(running, _)| running == commit)
        };
        let Some(stack) = self.state.refreshable(&source, &name).filter(is_due) else {
            return Err(conflict(format!(
                "stack `{name}` of source `{source}` has changed during the sync"
            )));
        };
        let runs_applied_files = self.state.runs_applied_files(&name, stack);
        if !runs_applied_files {
            // The rollback has kept the rules of a later commit.
            for (service, spec) in &mut request.spec.services {
                let key = ServiceKey::new(&name, service);
                self.state.keep_backup_rule(&key, spec, true);
            }
        }
        self.complete_request(&mut request, stack);
        self.apply_stack(request, Deployer::Source(&source))?;
        self.audit_source(&source, "up", &name, AuditResult::Accepted);
        let revision = self.newest_revision(&name);
        self.change_followed(source, &name, |stack| {
            stack.refresh = Refresh {
                revision: Some(revision),
                ..Refresh::default()
            };
            if runs_applied_files && let Some(applied) = &mut stack.applied {
                applied.files_since.get_or_insert(applied.revision);
                applied.revision = revision;
                // No definition has led to this revision.
                applied.inputs.clear();
            }
        });
        Ok(())
    }
}
