//! The state of a followed stack whose commit has been applied.

use super::sync::Status;
use super::{Followed, SyncState, short_commit};
use crate::{
    Guard, Revision, RevisionOrigin, Rollout, RolloutProgress, StackName, State, Timestamp,
};

impl State {
    /// Describes a service whose only containers are on nodes that are down. Their last statuses still say that they run.
    fn stranded_service(&self, name: &StackName) -> Option<String> {
        let mut services = self.services_of_revision(name);
        services.find_map(|(key, service)| {
            let mut tasks = self.tasks_to_start(&key, service).peekable();
            let node = self.name_of_node(tasks.peek()?.node)?;
            let is_stranded = tasks.all(|task| !self.is_up(task.node) && !self.has_completed(task));
            is_stranded.then(|| format!("`{}` is on node {node}, which is down", key.service))
        })
    }

    /// Describes a service that cannot start before a node returns, or its data is restored.
    fn service_without_data(&self, name: &StackName) -> Option<String> {
        let mut services = self.services_of_revision(name);
        services.find_map(|(key, service)| {
            let reason = self.data_wait(&key, service)?;
            let is_waiting = service.started_slots().count()
                > self
                    .tasks_to_start(&key, service)
                    .filter(|task| self.is_up(task.node) || self.has_completed(task))
                    .count();
            is_waiting.then_some(reason)
        })
    }

    /// Returns the state of a stack whose last reports all say that it is ready.
    fn status_when_ready(&self, name: &StackName, is_watched: bool, now: Timestamp) -> Status {
        if let Some(reason) = self.stranded_service(name) {
            return Status::new(SyncState::Unhealthy, reason);
        }
        if let Some((_, fault)) = self.route_fault(name).filter(|_| is_watched) {
            return Status::new(SyncState::Updating, fault);
        }
        let Some((reason, until)) = self.instability(name, now) else {
            return Status::new(SyncState::Healthy, "");
        };
        // The watch will tell a rough start from a bad release.
        let state = if is_watched {
            SyncState::Updating
        } else {
            SyncState::Unhealthy
        };
        Status {
            look_again: Some(until),
            ..Status::new(state, reason)
        }
    }

    /// Returns whether a rollback has undone the last commit that was applied to a stack, and it has not returned since.
    pub(super) fn has_undone_commit(&self, name: &StackName, stack: &Followed) -> bool {
        let (Some(applied), Some(history)) = (&stack.applied, self.histories.get(name)) else {
            return false;
        };
        let newest_first = history.revisions.iter().rev();
        let mut since_commit = newest_first.take_while(|revision| {
            revision.number > applied.revision
                && !history.has_content_of_commit(applied.revision, revision)
        });
        // A rollback to a manual change is itself only a manual change.
        let leads_behind_commit = |rollback: &Revision| {
            let earlier = (history.revisions.iter().rev()).filter(|it| it.number < rollback.number);
            let original = history.original_of(rollback, earlier);
            original.is_none_or(|original| original.number < applied.revision)
        };
        since_commit.any(|revision| {
            revision.note.origin == RevisionOrigin::Rollback && leads_behind_commit(revision)
        })
    }

    /// Returns the result of the last commit that was applied to a stack.
    pub(crate) fn rollout_status(
        &self,
        name: &StackName,
        stack: &Followed,
        now: Timestamp,
    ) -> Status {
        let history = self.histories.get(name);
        let newest = history.and_then(|history| history.newest());
        let (Some(applied), Some(history), Some(newest)) = (&stack.applied, history, newest) else {
            return Status::new(SyncState::Failed, "it does not exist");
        };
        let commit = short_commit(&applied.commit);
        let stalls_at = history.guard().and_then(Guard::stalls_at);
        if !history.has_content_of_commit(applied.revision, newest) {
            let note = &history.deployment().unwrap_or(newest).note;
            let mut detail = match &note.failure {
                Some(failure) => format!("{commit}: {failure}"),
                None => format!("{commit}: by {}", note.author),
            };
            if let Rollout::Failed(reason) = &newest.rollout {
                detail += &format!("; the rollback failed: {reason}");
            }
            if applied.has_waiting_variables {
                detail += "; the changed variables wait for a new commit, or for `orc git sync`, which retries this one";
            }
            return Status {
                is_progressing: history.guard().is_some() && stalls_at.is_none_or(|at| now < at),
                look_again: stalls_at.filter(|at| now < *at),
                ..Status::new(SyncState::RolledBack, detail)
            };
        }
        if let Rollout::Failed(reason) = &newest.rollout {
            return Status::new(SyncState::Failed, reason);
        }
        let is_guarded = history.guard().is_some();
        // A sync that only starts containers again has no rollout, and so no guard.
        let patience = applied.at.plus_ms(stack.definition.policy.timeout_ms);
        let mut progress = match is_guarded {
            true => self.judged_progress(name, now),
            false => self.rollout_progress(name, now),
        };
        if let RolloutProgress::Starting { .. } = progress
            && let Some(reason) = self.service_without_data(name)
        {
            progress = RolloutProgress::Blocked(reason);
        }
        match progress {
            RolloutProgress::Ready if is_guarded => Status::new(SyncState::Updating, ""),
            RolloutProgress::Ready => self.status_when_ready(name, history.is_watched(newest), now),
            RolloutProgress::Blocked(reason) if is_guarded => Status {
                is_progressing: false,
                ..Status::new(SyncState::Updating, reason)
            },
            progress if is_guarded => Status {
                is_progressing: stalls_at.is_none_or(|at| now < at),
                look_again: stalls_at.filter(|at| now < *at),
                ..Status::new(SyncState::Updating, progress.reason())
            },
            RolloutProgress::Starting { reason, look_again }
                if now < patience && history.excused().is_empty() =>
            {
                Status {
                    look_again: look_again.or(Some(patience)),
                    ..Status::new(SyncState::Updating, reason)
                }
            }
            // The watch starts them again, and then judges them.
            progress if self.victims(name, now).next().is_some() => {
                Status::new(SyncState::Updating, progress.reason())
            }
            progress => Status {
                look_again: progress.look_again(),
                ..Status::new(SyncState::Unhealthy, progress.reason())
            },
        }
    }
}

impl crate::History {
    /// Returns whether a revision equals the one that a commit has made. The rollback of an update returns to the same commit.
    fn has_content_of_commit(&self, applied: u64, revision: &crate::Revision) -> bool {
        let before_update = match self.updates.is_automatic(applied) {
            true => self.last_success_before(applied),
            false => None,
        };
        let mut of_commit = self.revision(applied).into_iter().chain(before_update);
        of_commit.any(|candidate| self.has_same_content(candidate, revision))
    }
}
