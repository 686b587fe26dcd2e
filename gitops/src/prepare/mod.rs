//! Turns a loaded project into a request, with the files of the commit that its containers need. A
//! service's hash depends on their content, and not on the commit.

mod adopt;
mod build;
mod bundle;
mod layout;
mod mounts;
#[cfg(test)]
mod tests;

use std::path::Path;
use std::sync::Arc;

use api::limits::MAX_BLOB_BYTES;
use client::Client;
use client::failure::{Failure, Outcome};
use client::source::located;
use client::stack_request::StackRequest;
use cluster::compose_spec::{Code, Diagnostic, Files, Loaded, Project};

use super::files::CommitFiles;
use super::inputs::Recorder;
use super::storage::Storage;
use build::Build;
use mounts::Mounts;

/// A request, and the content that the engine must have before it.
pub(super) struct Prepared {
    pub(super) request: StackRequest,
    /// The warnings about its files.
    pub(super) warnings: Vec<String>,
    /// The texts that no message about it may have.
    pub(super) hidden: crate::sops::Hidden,
    files: CommitFiles,
    mounts: Mounts,
    builds: Vec<Build>,
}

/// The files that a project was loaded from.
#[derive(Clone, Copy)]
struct Origin<'a> {
    files: &'a Recorder<'a>,
    loaded: &'a Loaded,
    storage: &'a Storage,
}

impl Origin<'_> {
    /// Returns a message with the location of an attribute.
    fn error(&self, attribute: &[&str], message: String) -> String {
        let finding = Diagnostic::error(Code::Value, self.loaded.place_of(attribute), message);
        located(&finding, self.loaded, self.files.commit().root())
    }
}

/// Creates the request for a project. This blocks, and changes nothing.
pub(super) fn prepare(
    site: &client::Site,
    files: &Recorder<'_>,
    loaded: &Loaded,
    project: &Project,
    storage: &Storage,
) -> Result<Prepared, String> {
    let (origin, mut project) = (
        Origin {
            files,
            loaded,
            storage,
        },
        project.clone(),
    );
    check_secrets(origin, &project)?;
    let mounts = Mounts::replace(origin, &mut project)?;
    let builds = build::replace(origin, &mut project)?;
    for service in project.services.values_mut() {
        // The loader has read these files already, and only development uses the paths of `develop`.
        (service.env_file, service.label_file, service.develop) = Default::default();
    }
    let mut request =
        StackRequest::new_at(site, loaded, &project, files).map_err(Failure::in_one_line)?;
    for (service, bundle) in &mounts.bundles {
        if let Some(spec) = request.put.spec.services.get_mut(service) {
            Arc::make_mut(spec).add_bundle(bundle.clone());
        }
    }
    Ok(Prepared {
        request,
        warnings: Vec::new(),
        hidden: Default::default(),
        files: files.commit().clone(),
        mounts,
        builds,
    })
}

/// Reports a secret or config that cannot be read, with its location.
fn check_secrets(origin: Origin<'_>, project: &Project) -> Result<(), String> {
    let secrets = project
        .secrets
        .iter()
        .map(|(key, secret)| ("secrets", key, &secret.file));
    let configs = project
        .configs
        .iter()
        .map(|(key, config)| ("configs", key, &config.file));
    for (section, key, file) in secrets.chain(configs) {
        if let Some(path) = file.as_ref().map(Path::new)
            && let Err(error) = origin.files.read(path, MAX_BLOB_BYTES)
        {
            let path = path
                .strip_prefix(origin.files.commit().root())
                .unwrap_or(path)
                .display();
            return Err(origin.error(
                &[section, key, "file"],
                format!("cannot read `{path}`: {error}"),
            ));
        }
    }
    Ok(())
}

impl Prepared {
    /// Returns the names of the images that the commit builds.
    pub(super) fn built_images(&self) -> impl Iterator<Item = &String> {
        self.builds.iter().map(|build| &build.image)
    }

    /// Gives the engine the images that the request refers to.
    pub(super) async fn provide(&mut self, client: &mut Client) -> Outcome {
        self.release_unchanged(client).await?;
        self.mounts
            .check_missing(&self.request.put.spec.name.0, client)
            .await?;
        for build in &self.builds {
            build.provide(&self.files, client).await?;
        }
        Ok(())
    }

    /// Gives the engine the mounted files. This comes last: builds and pulls can take longer than it keeps unused blobs.
    pub(super) async fn upload(&mut self, client: &mut Client) -> Outcome {
        self.mounts.upload(&self.files, client).await
    }
}
