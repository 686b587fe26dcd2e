//! Adapts a project to the rights of its stack, so that the same file gives the same containers whoever deploys it.

use std::sync::{MutexGuard, PoisonError};

use cluster::access::{Role, StackQuery, StackSettings};
use cluster::attributes::{self, Kind};
use compose_spec::{Loaded, MountKind, Project};

use super::Site;
use crate::Client;
use crate::build::{BuildOptions, IMAGE_CONTEXT};
use crate::failure::{Failure, Outcome};
use crate::ops::images::{BuildPolicy, ImageOptions};
use crate::remote::mounts;
use crate::requests::image_names::Managers;

impl Site {
    /// Asks the engine how to build and deploy a project. Later requests and builds at this site follow the answer.
    /// Returns whether it changes them.
    pub async fn prepare_stack(
        &self,
        loaded: &Loaded,
        options: &ImageOptions,
        is_dry_run: bool,
    ) -> Outcome<bool> {
        let Some(project) = loaded.project_for_builds() else {
            return Ok(false);
        };
        let mut query = StackQuery::default();
        query.stack.clone_from(&project.name);
        (query.always_builds, query.is_dry_run) =
            (options.build == BuildPolicy::Always, is_dry_run);
        query.is_confinable = is_confinable(project, loaded);
        for (name, service) in project
            .services
            .iter()
            .filter(|(_, service)| service.build.is_some())
        {
            query.always_builds |= service.pull_policy.as_deref() == Some("build");
            query
                .images
                .insert(crate::build::image_of(project, name, service));
            let tags = service.build.iter().flat_map(|build| &build.tags);
            query.images.extend(tags.cloned());
        }
        let can_send_mounts =
            self.dirs().is_some() && mounts::can_all_be_sent(project, &loaded.project_directory);
        let has_engine = self.dirs().is_some() || self.remote().is_some();
        if !has_engine || query.images.is_empty() && !can_send_mounts {
            return Ok(false);
        }
        let mut client = self.connect().await?;
        let mut settings = client.stack_settings(&query).await?;
        if !query.always_builds && !settings.private_names.is_empty() {
            if options.pull.as_deref() == Some("always") && !is_dry_run {
                client.record_pulls(&project.name, &query.images).await?;
            }
            drop_outdated_names(&mut client, &mut settings, options).await?;
        }
        let has_effect =
            !settings.private_names.is_empty() || settings.is_confined && can_send_mounts;
        *self.stack_settings() = settings;
        Ok(has_effect)
    }

    fn stack_settings(&self) -> MutexGuard<'_, StackSettings> {
        self.stack.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether the project's own files reach its containers as copies, instead of as mounts of this host.
    pub(crate) fn sends_mounts(&self, project: &Project, loaded: &Loaded) -> bool {
        self.host().is_some()
            || self.stack_settings().is_confined
                && mounts::can_all_be_sent(project, &loaded.project_directory)
    }

    /// Returns the name under which the stack builds an image, if that is not the name in the Compose file.
    #[must_use]
    pub fn private_image_name(&self, image: &str) -> Option<String> {
        self.stack_settings().private_names.get(image).cloned()
    }

    /// Checks that builds set these image names, and not only private ones.
    pub fn check_pushable(&self, names: &[String]) -> Outcome {
        let settings = self.stack_settings();
        let is_taken = |name: &&String| {
            settings.private_names.contains_key(*name) && !settings.free_names.contains(*name)
        };
        names.iter().find(is_taken).map_or(Ok(()), |name| {
            Err(Failure::new(format!(
                "this stack cannot build and push the image name `{name}`"
            ))
            .hint("choose another `image`, or give the stack the permission `build:NAME`"))
        })
    }

    /// Gives the stack's current images these names from its file, so that a push uploads what `up` would run.
    pub async fn name_for_push(&self, loaded: &Loaded, names: &[String]) -> Outcome {
        let mut client = self.connect().await?;
        // Nobody else may push, and the refusal of the push itself says so.
        if !client.can(Role::Admin, None).await {
            return Ok(());
        }
        self.prepare_stack(loaded, &ImageOptions::default(), true)
            .await?;
        for name in names {
            let Some(private) = self.private_image_name(name) else {
                continue;
            };
            let Some((_, newest)) = Managers::of(&mut client).await?.newest(&private).await? else {
                continue;
            };
            self.check_pushable(std::slice::from_ref(name))?;
            // Only a name brings the other platforms along, and only an id makes this node copy the image.
            let here = client.images(Some(private.clone())).await?;
            let is_here = here.iter().any(|image| image.id == newest.id);
            let source = if is_here { &private } else { &newest.id };
            client.tag_image(source, name).await?;
        }
        Ok(())
    }

    /// Makes the services of a project use the stack's own image names.
    pub(crate) fn rename_images(&self, project: &mut Project) {
        for service in project.services.values_mut() {
            if let Some(private) = service
                .image
                .as_deref()
                .and_then(|image| self.private_image_name(image))
            {
                // No registry has an image with this name.
                (
                    service.image,
                    service.pull_policy,
                    service.pull_refresh_after,
                ) = (Some(private), None, None);
            }
            let steps = service
                .pre_start
                .iter_mut()
                .flat_map(|step| &mut step.image);
            let mounts = service
                .volumes
                .iter_mut()
                .filter(|mount| mount.kind == MountKind::Image);
            for image in steps.chain(mounts.flat_map(|mount| &mut mount.source)) {
                *image = self
                    .private_image_name(image)
                    .unwrap_or_else(|| image.clone());
            }
        }
    }

    /// Does the same for a build.
    pub(crate) fn rename_build(&self, build: &mut BuildOptions) {
        let free = build
            .names
            .iter()
            .filter(|name| self.stack_settings().free_names.contains(*name));
        let free = Vec::from_iter(free.cloned());
        for name in &mut build.names {
            *name = self
                .private_image_name(name)
                .unwrap_or_else(|| name.clone());
        }
        build.names.extend(free);
        for context in build.contexts.values_mut() {
            if let Some(private) = context
                .strip_prefix(IMAGE_CONTEXT)
                .and_then(|image| self.private_image_name(image))
            {
                *context = format!("{IMAGE_CONTEXT}{private}");
            }
        }
    }
}

impl Client {
    /// Tells the engine that a stack pulls these images, which then replace its earlier builds.
    pub async fn record_pulls(
        &mut self,
        stack: &str,
        images: impl IntoIterator<Item = &String>,
    ) -> Outcome {
        let query = StackQuery {
            stack: stack.to_owned(),
            images: images.into_iter().cloned().collect(),
            is_pull: true,
            ..StackQuery::default()
        };
        self.stack_settings(&query).await.map(drop)
    }
}

/// Keeps the name in the file for each image that this command pulls or expects to find, or that the stack has pulled
/// after its last build. A service has one current image, whichever name it has.
async fn drop_outdated_names(
    client: &mut Client,
    settings: &mut StackSettings,
    options: &ImageOptions,
) -> Outcome {
    let managers = Managers::of(client).await?;
    for (name, private) in settings.private_names.clone() {
        let (may_pull, is_running) = (name.contains('/'), settings.running_names.contains(&name));
        // All stacks share the name in the file, so its time may come from another stack's pull.
        let own_pull_ms = settings.pulled_at.get(&name).map_or(0, |time| time.0);
        let keeps_name = match managers.newest(&private).await? {
            None => may_pull || is_running || options.build == BuildPolicy::Never,
            Some(_) if !may_pull => false,
            Some(_) if options.pull.as_deref() == Some("always") => true,
            // Without a digest, the name in the file may belong to someone else's build.
            Some((_, built)) => managers.newest(&name).await?.is_some_and(|(_, pulled)| {
                match pulled.id == built.id {
                    // Another name for the same image would only replace the containers.
                    true => is_running,
                    false => {
                        !pulled.digests.is_empty()
                            && pulled.named_at_ms.min(own_pull_ms) > built.named_at_ms
                    }
                }
            }),
        };
        if keeps_name {
            settings.private_names.remove(&name);
        }
    }
    Ok(())
}

/// Returns whether a confined stack could run a project without a permission for a host path.
fn is_confinable(project: &Project, loaded: &Loaded) -> bool {
    let directory = &loaded.project_directory;
    let mut services = project.services.values();
    let has_host_paths = services.any(|service| attributes::permitted::needs_host_path(service));
    let unpermitted = super::findings::without_permitted(project);
    attributes::limits(&unpermitted, Kind::Restricted(Some(directory))).is_empty()
        && (!has_host_paths || mounts::can_all_be_sent(project, directory))
}
