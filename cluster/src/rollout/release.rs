//! Separates a release from what belongs to the operator: the contents of external secrets, and backup rules.

use serde_json::Value;

use crate::{History, Revision, RevisionService, ServiceSpec};

const BACKUP: &str = "x-backup";

impl ServiceSpec {
    /// Returns the spec as its file describes it, with the keys of external secrets and configs in place of their digests.
    #[must_use]
    pub fn unresolved(&self) -> Self {
        let mut spec = self.clone();
        if let Some(external) = spec.external.take() {
            spec.hash = external.hash;
            for (index, key) in external.keys {
                if let Some(file) = spec.files.get_mut(index) {
                    file.digest = key;
                }
            }
        }
        spec
    }

    /// Returns the value of `x-backup`, if it counts.
    pub(crate) fn backup_rule(&self) -> Option<&Value> {
        self.backup().and(self.compose.extensions.0.get(BACKUP))
    }

    /// Returns the spec with another value of `x-backup`.
    pub(crate) fn with_backup_rule(mut self, rule: Option<&Value>) -> Self {
        let has_jobs = self.has_jobs() && self.compose.jobs().is_ok_and(|jobs| !jobs.is_empty());
        self.marks.has_jobs = has_jobs || self.update_rule().is_some() || rule.is_some();
        let extensions = &mut self.compose.extensions.0;
        extensions.remove(BACKUP);
        extensions.extend(rule.map(|rule| (BACKUP.to_owned(), rule.clone())));
        self
    }

    /// Returns the part of the spec that a rollback restores. Flags of `orc up` can change the pull policy.
    pub(super) fn release(&self) -> Self {
        let mut spec = self.unresolved().with_backup_rule(None);
        (spec.image_id, spec.compose.pull_policy) = (None, None);
        spec.base_images.clear();
        spec
    }

    fn has_content_of(&self, other: &Self) -> bool {
        self.hash_of_file() == other.hash_of_file() && Self::release(self) == Self::release(other)
    }
}

impl History {
    /// Returns whether two revisions have the same release of a service. An unknown image is equal to all others.
    #[must_use]
    pub fn is_same_service(&self, a: &RevisionService, b: &RevisionService) -> bool {
        self.is_same_part(a, b, ServiceSpec::has_content_of)
    }

    /// Returns whether two revisions have the same releases of all services, and the same networks and volumes.
    #[must_use]
    pub fn has_same_content(&self, a: &Revision, b: &Revision) -> bool {
        self.has_same_parts(a, b, ServiceSpec::has_content_of)
    }

    /// Like [`History::has_same_content`], but `newer` may have rotated any secret.
    #[must_use]
    pub fn has_same_release(&self, older: &Revision, newer: &Revision) -> bool {
        self.has_same_parts(older, newer, |older, newer| {
            older.has_release_of(newer, ServiceSpec::release)
        })
    }

    /// Returns the revision that a rollback has restored: the first candidate with its content, or else with its release.
    pub(crate) fn original_of<'a>(
        &self,
        rollback: &Revision,
        mut candidates: impl Iterator<Item = &'a Revision> + Clone,
    ) -> Option<&'a Revision> {
        let exact = (candidates.clone()).find(|other| self.has_same_content(other, rollback));
        exact.or_else(|| candidates.find(|other| self.has_same_release(other, rollback)))
    }

    /// Like [`History::has_same_content`], but with another comparison of specs.
    pub(super) fn has_same_parts(&self, a: &Revision, b: &Revision, is_equal: Comparison) -> bool {
        let is_same = |(name, a): (&String, &RevisionService)| {
            let other = b.services.get(name);
            other.is_some_and(|b| self.is_same_part(a, b, is_equal))
        };
        a.services.len() == b.services.len()
            && a.services.iter().all(is_same)
            && (&a.networks, &a.volumes) == (&b.networks, &b.volumes)
    }

    fn is_same_part(&self, a: &RevisionService, b: &RevisionService, is_equal: Comparison) -> bool {
        let images = a.image.as_ref().zip(b.image.as_ref());
        if images.is_some_and(|(a, b)| a != b) {
            return false;
        }
        let specs = self.specs.get(&a.spec).zip(self.specs.get(&b.spec));
        a.spec == b.spec || specs.is_some_and(|(a, b)| is_equal(a, b))
    }

    /// Returns the revision that deployed or restored the newest release. Later ones have only updated secrets or backups.
    pub(crate) fn deployment(&self) -> Option<&Revision> {
        let newest = self.newest()?;
        let revisions = self.revisions.iter().rev();
        revisions
            .take_while(|revision| self.has_same_content(revision, newest))
            .last()
    }
}

pub(super) type Part = fn(&ServiceSpec) -> ServiceSpec;
type Comparison = fn(&ServiceSpec, &ServiceSpec) -> bool;
