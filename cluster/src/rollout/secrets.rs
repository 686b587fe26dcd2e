//! Keeps a user's rollback from undoing the rotation of a secret that comes from a file or a variable.
//!
//! An automatic rollback does restore those values, because a new one may be what has broken the revision.

use compose_spec::FileReference;

use super::release::Part;
use crate::routes::ERROR_PAGE_KEY;
use crate::{FileMount, History, Revision, ServiceSpec};

/// Returns whether a file of an unresolved spec is external. The engine looks up the present value of those.
fn is_external(digest: &str) -> bool {
    digest.contains('/')
}

impl ServiceSpec {
    fn secret(&self, name: &str) -> Option<(&FileReference, FileMount)> {
        let mut secrets = self.compose.secrets.iter().enumerate();
        let (index, reference) = secrets.find(|(_, reference)| reference.source == name)?;
        Some((reference, self.unresolved().files.into_iter().nth(index)?))
    }

    /// Returns the unresolved spec, with the value that each secret has in the first of `others` that uses it.
    fn with_secrets_of(&self, others: &[&Self]) -> Self {
        let mut spec = self.unresolved();
        for (reference, file) in self.compose.secrets.iter().zip(&mut spec.files) {
            let found = others
                .iter()
                .find_map(|other| Some((other, other.secret(&reference.source)?)));
            if let Some((other, (other_reference, new))) = found
                && !is_external(&file.digest)
                && file.digest != new.digest
            {
                spec.hash = crate::hash::mix(&spec.hash, &[&new.digest]);
                // The mode and the owner come from the new file, unless the service decides them.
                if reference == other_reference && self.compose.user == other.compose.user {
                    *file = new;
                } else {
                    (file.digest, file.path) = (new.digest, new.path);
                }
            }
        }
        for (name, digest) in spec.marks.route_secrets.iter_mut().flatten() {
            let found = others
                .iter()
                .find_map(|other| other.marks.route_secrets.as_ref()?.get(name));
            if let Some(new) = found
                && !is_external(digest)
                && name != ERROR_PAGE_KEY
            {
                digest.clone_from(new);
            }
        }
        spec
    }

    /// Returns whether a part of two specs differs at most in the values of secrets.
    pub(super) fn has_release_of(&self, other: &Self, part: Part) -> bool {
        let mut spec = self.with_secrets_of(&[other]);
        // The hash of a service with files also depends on how it got their contents.
        if !spec.files.is_empty() {
            other.hash_of_file().clone_into(&mut spec.hash);
        }
        spec.hash == other.hash_of_file() && part(&spec) == part(other)
    }
}

impl History {
    /// Returns a service's spec from a revision, with the last values that its secrets have had since.
    pub(super) fn with_present_secrets(
        &self,
        revision: &Revision,
        name: &str,
        spec: &ServiceSpec,
    ) -> ServiceSpec {
        let mut later_specs = Vec::new();
        let revisions = self.revisions.iter().rev();
        for later in revisions.take_while(|later| later.number > revision.number) {
            let mut services = Vec::from_iter(self.services(later));
            // The service may have been renamed or removed, so the others count after it.
            services.sort_by_key(|(other, ..)| *other != name);
            later_specs.extend(services.into_iter().map(|(_, spec, _)| &**spec));
        }
        let rotated = spec.with_secrets_of(&later_specs);
        match self.comparable_spec(revision, name) {
            // The present hash keeps the containers.
            Some(present) if spec.has_release_of(present, ServiceSpec::release) => ServiceSpec {
                hash: present.hash.clone(),
                files: present.files.clone(),
                external: present.external.clone(),
                ..rotated
            },
            _ if rotated == spec.unresolved() => spec.clone(),
            _ => rotated,
        }
    }

    /// Returns a service's spec in the newest revision, unless that defines a network or a volume differently.
    fn comparable_spec(&self, revision: &Revision, name: &str) -> Option<&ServiceSpec> {
        let newest = self.newest()?;
        let has_same_networks = (revision.networks.iter())
            .all(|(key, old)| newest.networks.get(key).is_none_or(|new| new == old));
        let has_same_volumes = (revision.volumes.iter())
            .all(|(key, old)| newest.volumes.get(key).is_none_or(|new| new == old));
        let spec = self.spec_in(newest, name)?;
        (has_same_networks && has_same_volumes).then_some(&**spec)
    }
}
