//! Turns a loaded project into a request, with the files of the commit that its containers need. A
//! service's hash depends on their content, and not on the commit.

mod adopt;
mod bases;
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
use client::project::stack_request::StackRequest;
use client::source::located;
use cluster::FailedBuild;
use cluster::compose_spec::{Code, Diagnostic, Files, Loaded, Project};

use super::files::CommitFiles;
use super::inputs::Recorder;
use super::limits::{FAILED_BUILD_BYTES, FAILED_BUILD_LINES};
use super::storage::Storage;
pub(crate) use bases::Deployed;
use build::Build;
pub(crate) use build::EarlierNames;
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
    /// The position of the build that has begun, but has not succeeded.
    unfinished_build: Option<usize>,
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
    earlier: &EarlierNames,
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
    let builds = build::replace(origin, &mut project, earlier)?;
    for service in project.services.values_mut() {
        // The loader has read these files already, and only development uses the paths of `develop`.
        (service.env_file, service.label_file, service.develop) = Default::default();
    }
    let mut request =
        StackRequest::new(site, loaded, &project, files).map_err(Failure::in_one_line)?;
    // A commit removes the services that it lacks. The checks must know that, or they take a renamed database for a second one.
    request.put.remove_orphans = true;
    let deployed = storage.builds.get(&project.name);
    request.put.update = deployed.and_then(|deployed| deployed.update.clone());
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
        unfinished_build: None,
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
            let advice = match (section, error.kind()) {
                ("secrets", std::io::ErrorKind::NotFound) => {
                    "; do not commit it, but see docs/guides/secrets.md#secrets-with-gitops"
                }
                _ => "",
            };
            return Err(origin.error(
                &[section, key, "file"],
                format!("cannot read `{path}`: {error}{advice}"),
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
        self.mounts
            .check_missing(&self.request.put.spec.name.0, client)
            .await?;
        for (index, build) in self.builds.iter().enumerate() {
            self.unfinished_build = Some(index);
            build.provide(&self.files, client).await?;
            self.unfinished_build = None;
        }
        Ok(())
    }

    /// Gives the request the images of its update, and the bases of the builds that the update has asked for.
    pub(super) async fn apply_update(&mut self, client: &mut Client) {
        let put = &mut self.request.put;
        if let Some(update) = put.update.clone() {
            update.apply_to(put);
        }
        // Such a build may have made the same image again, which keeps its name.
        for build in self.builds.iter().filter(|build| build.is_requested) {
            let bases = client.base_images(build.image.clone()).await;
            let built = put.spec.services.get(build.service());
            let image = built.and_then(|spec| spec.compose.image.clone());
            for spec in put.spec.services.values_mut() {
                if image.is_some() && spec.compose.image == image {
                    Arc::make_mut(spec).base_images.clone_from(&bases);
                }
            }
        }
    }

    /// Finds the builds whose images the stack knows already, as after a change to a file that no step reads.
    pub(super) async fn earlier_names(&self, client: &mut Client) -> Outcome<EarlierNames> {
        let mut names = EarlierNames::new();
        if self.builds.is_empty() {
            return Ok(names);
        }
        let history = client.history(&self.request.put.spec.name.0).await?;
        let history = history.unwrap_or_default();
        for build in &self.builds {
            let earlier = build.earlier_name(&history, client).await?;
            names.extend(earlier.map(|name| (build.image.clone(), name)));
        }
        Ok(names)
    }

    /// Describes the build at which [`Self::provide`] has failed or was canceled.
    pub(super) async fn failed_build(&self, client: &mut Client) -> Option<FailedBuild> {
        let build = &self.builds[self.unfinished_build?];
        let mut log = client.build_log(build.image.clone()).await.ok()?;
        let mut end = Vec::new();
        while let Some(part) = log.message().await.ok()? {
            end.extend(part.data);
            // A secret that is cut in half would not be masked, so much more is read than kept.
            end.drain(..end.len().saturating_sub(16 * FAILED_BUILD_BYTES));
        }
        let mut failed = FailedBuild::default();
        (failed.service, failed.image) = (build.service().to_owned(), build.image.clone());
        failed.last_lines = last_lines(&self.hidden.mask(&String::from_utf8_lossy(&end)));
        Some(failed)
    }

    /// Gives the engine the mounted files. This comes last: builds and pulls can take longer than it keeps unused blobs.
    pub(super) async fn upload(&mut self, client: &mut Client) -> Outcome {
        self.mounts.upload(&self.files, client).await
    }
}

/// Returns the end of a program's output, without its colors and other control sequences.
fn last_lines(output: &str) -> String {
    let plain = anstream::adapter::strip_str(output).to_string();
    let lines = plain
        .split(['\n', '\r'])
        .filter(|line| !line.trim().is_empty());
    let mut lines = Vec::from_iter(lines.rev().take(FAILED_BUILD_LINES));
    lines.reverse();
    let text = lines.join("\n");
    text[text.ceil_char_boundary(text.len().saturating_sub(FAILED_BUILD_BYTES))..].to_owned()
}
