//! The images that may run, and those that a restricted source or a user may run, mount and build on.

use api::node::Restriction;
use dockerfile::{Diagnostic, Location};
use images::{Credentials, Digest, Reference};

use super::log::record_path;
use super::{Build, Builder, CACHE};
use crate::chain;
use crate::peers::COPY;
use crate::pull::on_own_thread;

impl Builder {
    /// Refuses an image of this node that lacks the signature that its name needs. Only a manager can check that.
    pub(crate) async fn check_signature(
        &self,
        name: &str,
        id: String,
        architecture: &str,
    ) -> Result<(), tonic::Status> {
        let Some(signatures) = &self.signatures else {
            return Ok(());
        };
        let found = self.images.get(&id).ok().flatten();
        let request = api::dispatch::SignatureRequest {
            name: name.to_owned(),
            id,
            digest: found.and_then(|image| image.digest).unwrap_or_default(),
            architecture: architecture.to_owned(),
        };
        signatures.check(request).await
    }

    /// Allows the source's own and given images, those that were loaded from a file, and those that everybody can pull.
    pub(crate) async fn check_image(
        &self,
        restriction: &Restriction,
        name: &str,
        credentials: &Credentials,
    ) -> Result<(), String> {
        let (subject, grant) = (restriction.subject(), restriction.grant_command());
        let refuse = |reason: &str| {
            Err(format!(
                "{subject}, and image `{name}` {reason}; to allow it, run `{grant} image:{}`",
                without_tag(name)
            ))
        };
        let is_given =
            |name: &str| (restriction.given.iter()).any(|own| cluster::is_below(name, own));
        if is_given(name) {
            return Ok(());
        }
        if name.parse::<Digest>().is_ok() {
            return refuse("is an id");
        }
        let reference: Reference = name.parse().map_err(|error| chain(&error))?;
        let (full, short) = (reference.to_string(), reference.familiar());
        if is_given(&full) || is_given(&short) || images::is_demo(&reference) {
            return Ok(());
        }
        let stored = self.images.get(&full).ok().flatten();
        let is_local = stored.is_some_and(|image| image.digest.is_none());
        let may_be_built =
            cluster::has_source_tag(name) || record_path(&self.directory, "logs", name).exists();
        let is_same = |other: &String| {
            other
                .parse::<Reference>()
                .is_ok_and(|other| other == reference)
        };
        if restriction.foreign.iter().any(is_same)
            || [CACHE, COPY].iter().any(|own| full.starts_with(own))
            || is_local && may_be_built
        {
            return refuse("was built by others");
        }
        let is_loaded = is_local || !may_be_built && self.images.is_loaded(&full);
        // In a cluster, an image without a digest may be the copy of a private one.
        if is_loaded && (!self.is_node || reference.registry() == "localhost") {
            return Ok(());
        }
        if reference.is_loopback() {
            return refuse("comes from a registry on the host");
        }
        let anonymous = Credentials {
            docker_certs: credentials.docker_certs.clone(),
            docker_daemon: credentials.docker_daemon.clone(),
            node_name: credentials.node_name.clone(),
            ..Credentials::default()
        };
        match on_own_thread(async move || images::check_access(reference, &anonymous).await).await {
            Ok(()) => Ok(()),
            // The registry may only be out of reach. The sync is tried again.
            Err(error) => Err(format!(
                "{subject}, and image `{name}` cannot be pulled without a login ({}); if it is private, run `{grant} image:{}`",
                chain(&error),
                without_tag(name),
            )),
        }
    }
}

impl Build {
    /// Refuses an image that this build must not read.
    pub(super) async fn check_base(
        &self,
        name: &str,
        location: Location,
    ) -> Result<(), Diagnostic> {
        let Some(restriction) = &self.restriction else {
            return Ok(());
        };
        let checked = self
            .builder
            .check_image(restriction, name, &self.credentials);
        (checked.await).map_err(|reason| Diagnostic::error(location, reason))
    }

    /// Returns a name in the cache. The steps and cache mounts of a restricted source are apart from all others.
    pub(super) fn scoped(&self, name: &str) -> String {
        match &self.restriction {
            Some(restriction) => super::key(&["restricted", &restriction.cache, name]),
            None => name.to_owned(),
        }
    }
}

/// A permission for one tag would not cover the next release.
fn without_tag(name: &str) -> &str {
    let (repository, tag) = name.rsplit_once(':').unwrap_or((name, ""));
    if tag.contains('/') || name.contains('@') {
        name
    } else {
        repository
    }
}
