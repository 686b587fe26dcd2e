//! Up to release 0.5, an update went ahead without its backup if no container could make that. Release 0.5 recorded a
//! skipped run then, and later entries of its log count on the run numbers.

use crate::apply::{Step, conflict};
use crate::jobs::{Action, Cause, JobKey, NoBackup, WaitingUpdate};
use crate::{
    ApplyStack, ChangeKind, ClusterVersion, Refusal, ResourceAction, RevisionOrigin, State,
};

impl Step<'_> {
    /// Returns whether a replayed request begins its update without a backup.
    pub(crate) fn replays_skipped_backup(
        &mut self,
        key: &JobKey,
        request: &ApplyStack,
        update: &WaitingUpdate,
    ) -> bool {
        let state = &*self.state;
        if !state.is_replaying() || state.jobs.get(key).is_none_or(|job| job.update.is_some()) {
            return false;
        }
        let Err(reason) = state.source_before_update(&key.service) else {
            return false;
        };
        let history = state.histories.get(&key.service.stack);
        let revision = history.and_then(|history| history.revision(update.revision));
        if revision.is_some_and(|revision| revision.services.contains_key(&key.service.service))
            && request.note.origin != RevisionOrigin::Rollback
            && !state.is_drill()
            && state.brings_other_code(request, update)
        {
            self.record_skipped_backup(key, &reason);
        }
        true
    }

    /// Returns whether the replayed start of a backup lets its update continue instead.
    pub(crate) fn replays_abandoned_backup(&mut self, key: &JobKey) -> bool {
        if self.state.is_replaying()
            && !self.state.is_drill()
            && let Err(reason @ (NoBackup::NoContainer | NoBackup::AnonymousVolumes)) =
                self.state.source_before_update(&key.service)
            && let Some(job) = self.state.jobs.get_mut(key)
            && job.update.take().is_some()
        {
            self.record_skipped_backup(key, &reason);
            self.release_update(key, true);
            return true;
        }
        false
    }

    fn record_skipped_backup(&mut self, key: &JobKey, reason: &NoBackup) {
        if !self.state.predates(ClusterVersion::V0_5)
            && let Some(job) = self.state.jobs.get_mut(key)
        {
            let run = job.next_run(Cause::Update, self.at);
            job.record_skipped(run, reason.to_string());
        }
    }
}

impl State {
    /// A restore was refused while a backup of its service was running, instead of waiting for it.
    pub(super) fn check_no_backup(&self, kind: &ChangeKind) -> Result<(), Refusal> {
        if let ChangeKind::SetResource(ResourceAction::Jobs(action)) = kind
            && let Action::Start(key, Cause::Restore(..)) = &**action
            && self.is_being_saved(&key.service)
        {
            return Err(conflict("a backup of the service is running".to_owned()));
        }
        Ok(())
    }
}
