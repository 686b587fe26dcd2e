//! Chooses the revisions that rollbacks restore.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::{History, Revision, Rollout, ServiceSpec, StackSpec};

/// Returns a release without the paths of the deployer's machine, and without the confinement that orc 0.4 stored in it.
fn portable(spec: &ServiceSpec) -> ServiceSpec {
    let mut spec = Arc::new(spec.release());
    ServiceSpec::remove_confinement(&mut spec);
    let mut spec = Arc::unwrap_or_clone(spec);
    let compose = &mut spec.compose;
    (compose.build, compose.develop) = (None, None);
    (compose.env_file, compose.label_file) = Default::default();
    spec
}

impl History {
    /// Returns the number of the revision that first had the content of the newest one, if that is a rollback.
    #[must_use]
    pub fn restored_revision(&self) -> Option<u64> {
        let is_rollback =
            |revision: &&Revision| revision.note.origin == crate::RevisionOrigin::Rollback;
        let newest = self.newest().filter(is_rollback)?;
        let earlier = self.revisions.iter().rev();
        let deployments = earlier.filter(|revision| !is_rollback(revision));
        Some(self.original_of(newest, deployments)?.number)
    }

    /// Returns the revision to restore if the user names none: the newest successful one that differs from what runs in
    /// more than its secrets. If the stack was removed, nothing runs.
    #[must_use]
    pub fn rollback_target(&self) -> Option<&Revision> {
        let newest = self.newest()?;
        let runs = self.removed_at.is_none();
        let is_equal = |old: &ServiceSpec, new: &ServiceSpec| old.has_release_of(new, portable);
        let mut successful = self.revisions.iter().rev().filter(|revision| {
            revision.rollout == Rollout::Succeeded
                && !(runs && self.has_same_parts(revision, newest, is_equal))
        });
        successful.next().or((!runs).then_some(newest))
    }

    /// Returns the revision to restore after the one with this number has failed.
    #[must_use]
    pub fn last_success_before(&self, number: u64) -> Option<&Revision> {
        let mut earlier = self.revisions.iter().rev();
        earlier.find(|revision| revision.number < number && revision.rollout == Rollout::Succeeded)
    }

    /// Returns whether a requested spec is the one that has led to a revision. External secrets count by name.
    pub(crate) fn is_spec_of(&self, revision: &Revision, requested: &StackSpec) -> bool {
        let is_requested =
            |(name, old, image): (&String, &Arc<ServiceSpec>, Option<&crate::PinnedImage>)| {
                requested.services.get(name).is_some_and(|new| {
                    let images = image.zip(new.image_id.as_ref());
                    images.is_none_or(|(old, new)| old == new)
                        && super::history::is_same_spec(&Arc::new(old.unresolved()), new)
                })
            };
        revision.services.len() == requested.services.len()
            && self.services(revision).all(is_requested)
            && (revision.networks.iter()).all(|(key, old)| requested.networks.get(key) == Some(old))
            && (revision.volumes.iter()).all(|(key, old)| requested.volumes.get(key) == Some(old))
    }

    /// Returns the revision that an automatic rollback restores, unless that would change nothing.
    pub(crate) fn automatic_target(&self) -> Option<&Revision> {
        let newest = self.newest()?;
        let target = self.last_success_before(newest.number);
        target.filter(|target| !self.has_same_content(target, newest))
    }

    /// Returns the unproven revisions that have the same content as the newest one.
    pub(crate) fn unproven_twins(&self) -> BTreeSet<u64> {
        let is_twin = |number: &u64| {
            let pair = self.revision(*number).zip(self.newest());
            pair.is_some_and(|(other, newest)| self.has_same_content(other, newest))
        };
        let unproven = self.assessment.unproven.iter().copied();
        unproven.filter(is_twin).collect()
    }

    /// Returns the revisions that a chain of automatic rollbacks can restore. A restored revision is rolled back in turn
    /// if it has never passed its watch, so the chain ends at the newest revision that has.
    pub(crate) fn reachable_by_rollback(&self) -> Vec<&Revision> {
        let mut reachable = Vec::new();
        let revisions = self.revisions.iter().rev();
        for revision in revisions.filter(|revision| revision.rollout == Rollout::Succeeded) {
            reachable.push(revision);
            if !self.is_watched(revision) && !self.assessment.unproven.contains(&revision.number) {
                break;
            }
        }
        reachable
    }

    /// Returns whether a failure of the newest revision would start an automatic rollback.
    pub(crate) fn may_roll_back(&self) -> bool {
        self.policy().is_some_and(|policy| policy.rolls_back)
    }

    /// Returns the revision that an automatic rollback may still restore.
    #[must_use]
    pub fn pending_fallback(&self) -> Option<&Revision> {
        self.automatic_target().filter(|_| self.may_roll_back())
    }

    /// Returns the rules for the newest revision while the engine supervises it.
    pub(crate) fn policy(&self) -> Option<crate::RolloutPolicy> {
        let of_rollout = self.guard().map(|guard| guard.policy);
        let of_watch = self
            .assessment
            .watch
            .as_ref()
            .and_then(|watch| watch.policy);
        of_rollout.or(of_watch)
    }

    /// Returns the oldest revision to which a chain of automatic rollbacks could still lead.
    fn fallback(&self) -> Option<&Revision> {
        let newest = self.newest().filter(|_| self.may_roll_back())?;
        let oldest = self.reachable_by_rollback().pop()?;
        (oldest.number < newest.number).then_some(oldest)
    }

    /// Returns whether the newest revision has another version of a service than `old`.
    pub(super) fn has_changed_since(&self, old: &Revision, service: &str) -> bool {
        let new = self
            .newest()
            .and_then(|newest| newest.services.get(service));
        let both = old.services.get(service).zip(new);
        !both.is_some_and(|(old, new)| self.is_same_service(old, new))
    }

    /// Returns whether a change is responsible for a service: the service has changed since the last success, or a change
    /// that may still be rolled back has changed it or, if `may_be_victim` says so, could have broken it.
    pub(super) fn is_on_trial(&self, service: &str, may_be_victim: bool) -> bool {
        let has_changed = |old: &Revision| self.has_changed_since(old, service);
        let last_success = (self.revisions.iter())
            .rfind(|revision| revision.rollout == Rollout::Succeeded && !self.is_watched(revision));
        !self.assessment.excused.contains(service)
            && (last_success.is_some_and(has_changed)
                || (self.fallback()).is_some_and(|old| may_be_victim || has_changed(old)))
    }
}
