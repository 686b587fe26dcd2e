//! Makes a rollback keep what belongs to the operator, see [`crate::rollout::release`].

use std::sync::Arc;

use crate::apply::Step;
use crate::{ApplyStack, Refusal, RevisionOrigin, ServiceKey, ServiceSpec, State};

impl Step<'_> {
    /// Gives the specs of a rollback the present secrets and backup rules, and decides which one-time work it repeats.
    pub(crate) fn complete_rollback(&self, request: &mut ApplyStack) -> Result<(), Refusal> {
        let state = &*self.state;
        if request.note.origin != RevisionOrigin::Rollback || state.is_replaying() {
            return Ok(());
        }
        let mut services = request.spec.services.clone();
        for (name, spec) in &mut services {
            if request.selects(name) {
                let key = ServiceKey::new(&request.spec.name, name);
                if let Some(note) =
                    state.keep_operator_state(&key, spec, request.note.failure.is_some())?
                {
                    request.note.add_note(&note);
                }
            }
        }
        request.spec.services = services;
        if let Some(history) = state.histories.get(&request.spec.name) {
            let names = request.spec.services.keys().cloned();
            request.repeated = names
                .filter(|name| history.repeats_on_rollback(&request.spec, name))
                .collect();
            request.finds_data = history.removed_at.is_some() && state.has_data_for(&request.spec);
        }
        Ok(())
    }
}

impl State {
    /// Does the same for one restored spec. Returns a note for the user if the backup rule does not fit it.
    ///
    /// # Errors
    /// One of its external secrets no longer exists.
    pub(crate) fn keep_operator_state(
        &self,
        key: &ServiceKey,
        restored: &mut Arc<ServiceSpec>,
        is_automatic: bool,
    ) -> Result<Option<String>, Refusal> {
        let mut resolved = Arc::new(restored.unresolved());
        self.resolve_files(&mut resolved)?;
        if resolved.files != restored.files {
            *restored = resolved;
        }
        let Some(present) = self.last_spec(key) else {
            return Ok(None);
        };
        // A release that has failed must not end the backups.
        let has_target = restored
            .backup()
            .is_some_and(|rule| self.targets.contains_key(&rule.to));
        let resumes = is_automatic && has_target && present.backup_rule().is_none();
        if resumes || present.backup_rule() == restored.backup_rule() {
            return Ok(None);
        }
        let adapted = ServiceSpec::clone(restored).with_backup_rule(present.backup_rule());
        if let Err(reason) = adapted.check_backup() {
            let name = &key.service;
            let note = format!("`{name}` cannot keep its backup rule: {reason}");
            return Ok(Some(note.replace("; ", ", ")));
        }
        *restored = Arc::new(adapted);
        Ok(None)
    }

    /// Returns a service's spec in the newest revision, which outlasts `orc down`.
    fn last_spec(&self, key: &ServiceKey) -> Option<&Arc<ServiceSpec>> {
        let history = self.histories.get(&key.stack)?;
        let service = history.newest()?.services.get(&key.service)?;
        history.specs.get(&service.spec)
    }
}
