//! Gets the missing images that `up` and `run` need, and mentions sources that are newer than their image.

use std::collections::BTreeSet;
use std::time::Instant;

use client::Client;
use client::api::node::{ImageFromDockerRequest, ImagePullRequest, NewerFilesRequest};
use client::build::{BuildOptions, image_name, in_build_order};
use client::failure::{Context, Outcome};
use client::files::DiskFiles;
use compose_spec::{Build, Loaded, Service};

use super::build_all;
use crate::limits::NEWER_FILES_PATIENCE;
use crate::output::Output;
use crate::output::progress::{Status, Step, Widths};
use crate::project;

/// Flags of the commands that build images before they create containers.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct BuildFlags {
    /// Build images, even if they exist
    #[arg(long, conflicts_with = "no_build")]
    build: bool,
    /// Do not build images, even if they are missing
    #[arg(long)]
    no_build: bool,
    /// Do not show the progress of builds
    #[arg(long)]
    quiet_build: bool,
}

/// The images that a command needs.
pub(crate) struct NeededImages<'a> {
    pub(crate) loaded: &'a Loaded,
    pub(crate) services: Vec<String>,
    pub(crate) flags: &'a BuildFlags,
    /// Replaces the `pull_policy` of all services.
    pub(crate) pull: Option<&'a str>,
    /// Only show the steps that would run.
    pub(crate) dry_run: bool,
}

impl NeededImages<'_> {
    /// Takes each missing image from the first place that has it: Docker, the registry, the build. The engine itself pulls
    /// the images that cannot be built.
    pub(crate) async fn ensure(&self, client: &mut Client, output: &Output) -> Outcome {
        let Some(project) = self.loaded.project_for_builds() else {
            return Ok(());
        };
        let names = in_build_order(project, &self.services)?;
        let services = names
            .iter()
            .filter_map(|name| project.services.get_key_value(name));
        self.copy_from_docker(
            client,
            services.clone().map(|(_, service)| &**service),
            output,
        )
        .await;
        let (mut builds, mut kept) = (Vec::new(), Vec::new());
        for (name, service) in services.filter(|_| !self.flags.no_build) {
            let Some(build) = &service.build else {
                continue;
            };
            let image = service
                .image
                .clone()
                .unwrap_or_else(|| image_name(&project.name, name));
            if self.needs_build(client, service, &image, output).await? {
                builds.extend(BuildOptions::of_service(
                    self.loaded,
                    project,
                    name,
                    &DiskFiles::default(),
                )?);
            } else {
                kept.push((name, image, &**build));
            }
        }
        if !builds.is_empty() {
            builds
                .iter_mut()
                .for_each(|build| build.dry_run = self.dry_run);
            build_all(client, builds, &output.quiet_if(self.flags.quiet_build)).await?;
        }
        self.mention_newer_files(client, kept, output).await
    }

    fn policy<'a>(&'a self, service: &'a Service) -> Option<&'a str> {
        let is_forced = self.flags.build && service.build.is_some();
        is_forced
            .then_some("build")
            .or(self.pull)
            .or(service.pull_policy.as_deref())
    }

    async fn copy_from_docker(
        &self,
        client: &mut Client,
        services: impl Iterator<Item = &Service>,
        output: &Output,
    ) {
        let Some(socket) = client::project::docker_socket().filter(|_| !self.dry_run) else {
            return;
        };
        let services =
            services.filter(|service| !matches!(self.policy(service), Some("always" | "build")));
        let images: BTreeSet<&str> = services
            .filter_map(|service| service.image.as_deref())
            .collect();
        let mut renderer = output.progress();
        renderer.reserve(Widths::of(images.iter().copied(), std::iter::empty()));
        for image in images {
            let mut show = |text: &str, note: String, status| {
                renderer.update(
                    image,
                    Step {
                        status,
                        ..Step::done(image, text, note)
                    },
                )
            };
            let request = ImageFromDockerRequest {
                reference: image.to_owned(),
                socket: socket.clone(),
            };
            let begin = || show("copying from Docker", String::new(), Status::Working);
            match client.copy_from_docker(request, begin).await {
                Ok(false) => {}
                Ok(true) => show("copied from Docker", String::new(), Status::Done),
                // The registry or the build may still provide the image.
                Err(failure) => show("not copied", failure.in_one_line(), Status::Failed),
            }
        }
        renderer.finish();
    }

    async fn needs_build(
        &self,
        client: &mut Client,
        service: &Service,
        image: &str,
        output: &Output,
    ) -> Outcome<bool> {
        let policy = self.policy(service);
        if policy == Some("build") {
            return Ok(true);
        }
        if !client.images(Some(image.to_owned())).await?.is_empty() {
            return Ok(false);
        }
        if service.image.is_none() || policy == Some("never") || self.dry_run {
            return Ok(true);
        }
        output.note(&format!(
            "pulling `{image}`; it is built if the registry does not have it"
        ));
        Ok(pull_silently(client, image).await.is_err())
    }

    /// Names the services whose sources are newer than their image, because existing images are not built again.
    async fn mention_newer_files(
        &self,
        client: &mut Client,
        services: Vec<(&String, String, &Build)>,
        output: &Output,
    ) -> Outcome {
        let until = Instant::now() + NEWER_FILES_PATIENCE;
        for (left, (service, name, build)) in (1..=services.len() as u128).rev().zip(services) {
            let context = self
                .loaded
                .project_directory
                .join(build.context.as_deref().unwrap_or("."));
            let dockerfile = context.join(build.dockerfile.as_deref().unwrap_or("Dockerfile"));
            let patience = until
                .saturating_duration_since(Instant::now())
                .as_millis()
                .div_ceil(left);
            let request = NewerFilesRequest {
                name,
                context: context.display().to_string(),
                dockerfile: dockerfile.display().to_string(),
                patience_ms: patience.try_into().unwrap_or_default(),
            };
            let (files, them) = match client.count_newer_files(request).await? {
                0 => continue,
                1 => ("1 file is".to_owned(), "it"),
                count => (format!("{count} files are"), "them"),
            };
            output.note(&format!(
                "`{service}`: {files} newer than its image; run `orc up --build` to use {them}"
            ));
        }
        Ok(())
    }
}

async fn pull_silently(client: &mut Client, image: &str) -> Outcome {
    let config = project::docker_config();
    let request = ImagePullRequest {
        reference: image.to_owned(),
        always: false,
        docker_config: config.map_or_else(String::new, |path| path.display().to_string()),
    };
    let mut progress = client.pull(request).await?;
    while progress
        .message()
        .await
        .doing(|| format!("cannot pull `{image}`"))?
        .is_some()
    {}
    Ok(())
}
