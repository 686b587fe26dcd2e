//! Gets the missing images that `up` and `run` need.

use std::collections::{BTreeMap, BTreeSet};

use api::node::ImageFromDockerRequest;
use compose_spec::{Loaded, Project, Service};

use super::build::build_services;
use super::transfer;
use crate::Client;
use crate::build::{BuildOptions, in_build_order, warn_of_live_data};
use crate::docker::daemon::Daemon;
use crate::failure::Outcome;
use crate::project::files::DiskFiles;
use crate::remote::Remote;
use crate::report::event::{Action, Object};
use crate::report::progress::{Board, Status};
use crate::report::{Messages, Report};
use crate::requests::image_names::Managers;
use crate::status::nodes::Nodes;

/// When to build the image of a service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BuildPolicy {
    #[default]
    Missing,
    Always,
    Never,
}

/// How to get the images of services.
#[derive(Clone, Debug, Default)]
pub struct ImageOptions {
    pub build: BuildPolicy,
    /// Hides the progress of builds.
    pub quiet_build: bool,
    /// Replaces the `pull_policy` of all services.
    pub pull: Option<String>,
}

/// The part of `build.platforms` that a command builds.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Platforms {
    Needed,
    All,
}

/// The ids that the builds of a command have returned, by image name and platform. Any other build can move the names.
pub(super) type BuiltImages = BTreeMap<String, String>;

/// The images that a command needs.
pub struct NeededImages<'a> {
    pub loaded: &'a Loaded,
    pub services: Vec<String>,
    pub options: &'a ImageOptions,
    /// Only show the steps that would run.
    pub dry_run: bool,
}

impl NeededImages<'_> {
    /// Takes each missing image from the first place that has it: Docker, the registry, the build. The engine itself pulls
    /// the images that cannot be built.
    pub async fn ensure(&self, client: &mut Client, output: &dyn Report) -> Outcome {
        self.ensure_for(Platforms::Needed, client, output).await?;
        Ok(())
    }

    pub(super) async fn ensure_for(
        &self,
        platforms: Platforms,
        client: &mut Client,
        output: &dyn Report,
    ) -> Outcome<BuiltImages> {
        let Some(project) = self.loaded.project_for_builds() else {
            return Ok(BuiltImages::new());
        };
        let mut project = project.clone();
        client.use_logins_of(&project.name);
        crate::build::link_builds(self.loaded, &mut project, &DiskFiles::default());
        let project = &project;
        let names = in_build_order(project, &self.services)?;
        let services = names
            .iter()
            .filter_map(|name| project.services.get_key_value(name));
        self.copy_from_docker(
            client,
            services.clone().map(|(_, service)| &**service),
            output,
        )
        .await?;
        let mut builds = Vec::new();
        for (name, service) in services.filter(|_| self.options.build != BuildPolicy::Never) {
            if service.build.is_none() {
                continue;
            }
            let image = crate::build::image_of(project, name, service);
            let private = client.site.private_image_name(&image);
            let may_pull = service.image.is_some() && private.is_none();
            let image = private.unwrap_or(image);
            let wanted = units::variant(&image, service.platform.as_deref());
            let is_forced = self.policy(service) == Some("build");
            if !is_forced && !client.images(Some(wanted.clone())).await?.is_empty() {
                continue;
            }
            let is_shared = !is_forced && platforms == Platforms::Needed;
            if is_shared && is_in_cluster(client, (&project.name, name), (&image, &wanted)).await? {
                continue;
            }
            if is_forced
                || !self
                    .try_pull(client, service, (&wanted, may_pull), output)
                    .await
            {
                let files = DiskFiles::default();
                let build = BuildOptions::of_service(self.loaded, project, name, &files)?;
                builds.extend(build.map(|build| (build, wanted)));
            }
        }
        for (build, _) in &mut builds {
            build.dry_run = self.dry_run;
            build.refreshes_bases = !self.dry_run && self.options.pull.as_deref() == Some("always");
            let own = project.services[&build.name].platform.as_deref();
            if platforms == Platforms::Needed || own.is_some() {
                build.keep_needed_platforms(own, client).await?;
            }
        }
        let built = self.build(client, builds, output).await?;
        if let Some(remote) = client.site.clone().remote() {
            self.pull_private(client, remote, project, output).await?;
        }
        Ok(built)
    }

    /// Runs builds. Each comes with the name under which its service looks the image up.
    async fn build(
        &self,
        client: &mut Client,
        builds: Vec<(BuildOptions, String)>,
        output: &dyn Report,
    ) -> Outcome<BuiltImages> {
        let mut ids = BuiltImages::new();
        if builds.is_empty() {
            return Ok(ids);
        }
        let (builds, images): (Vec<_>, Vec<_>) = builds.into_iter().unzip();
        let services = Vec::from_iter(builds.iter().map(|build| build.name.clone()));
        let images = BTreeMap::from_iter(services.iter().zip(images));
        let (results, _) = build_services(client, builds, self.options.quiet_build, output).await;
        for (names, built) in results?.into_iter().filter(|_| !self.dry_run) {
            let names = names.iter().filter_map(|name| images.get(name));
            ids.extend(names.map(|image| (image.clone(), built.result.id.clone())));
        }
        warn_of_live_data(client, self.loaded, &services, output).await?;
        Ok(ids)
    }

    /// Pulls the missing images that need a login of this host, which the engine would lack.
    async fn pull_private(
        &self,
        client: &mut Client,
        remote: &Remote,
        project: &Project,
        output: &dyn Report,
    ) -> Outcome {
        let services = self
            .services
            .iter()
            .filter_map(|name| project.services.get(name));
        let pulled = services.filter(|service| {
            service.build.is_none() && self.policy(service) != Some("never") && !self.dry_run
        });
        let (mut images, mut private) = (BTreeSet::new(), Vec::new());
        for (image, service) in pulled.filter_map(|own| Some((own.image.as_ref()?, own))) {
            images.insert(units::variant(image, service.platform.as_deref()));
        }
        for image in images {
            if remote.logins(&image).await.is_some()
                && client.images(Some(image.clone())).await?.is_empty()
            {
                private.push(image);
            }
        }
        transfer::pull(&Nodes::local(client), &private, false, output).await
    }

    fn policy<'a>(&'a self, service: &'a Service) -> Option<&'a str> {
        let is_forced = self.options.build == BuildPolicy::Always && service.build.is_some();
        is_forced
            .then_some("build")
            .or(self.options.pull.as_deref())
            .or(service.pull_policy.as_deref())
    }

    async fn copy_from_docker(
        &self,
        client: &mut Client,
        services: impl Iterator<Item = &Service>,
        output: &dyn Report,
    ) -> Outcome {
        let Some(daemon) = client
            .site
            .dirs()
            .and_then(Daemon::find)
            .filter(|_| !self.dry_run)
        else {
            return Ok(());
        };
        let services =
            services.filter(|service| !matches!(self.policy(service), Some("always" | "build")));
        let images: BTreeSet<&str> = services
            .filter_map(|service| service.image.as_deref())
            .collect();
        copy_from_docker(client, &daemon, &images, output).await
    }

    /// Returns whether the registry has provided an image that would otherwise be built.
    async fn try_pull(
        &self,
        client: &mut Client,
        service: &Service,
        (image, may_pull): (&str, bool),
        output: &dyn Report,
    ) -> bool {
        if !may_pull || self.policy(service) == Some("never") || self.dry_run {
            return false;
        }
        output.note(&format!(
            "pulling `{image}`; it is built if the registry does not have it"
        ));
        let (node, hidden) = (Nodes::local(client), Messages::default());
        transfer::pull(&node, &[image.to_owned()], false, &hidden)
            .await
            .is_ok()
    }
}

/// Returns whether another node has the image of a service. A build would replace that release with the user's files.
/// `variant` is the name of the image for the service's platform.
async fn is_in_cluster(
    client: &mut Client,
    (stack, service): (&str, &str),
    (image, variant): (&str, &str),
) -> Outcome<bool> {
    if !client.site.is_node() {
        return Ok(false);
    }
    let managers = Managers::of(client).await?;
    if managers.newest(variant).await?.is_some() {
        return Ok(true);
    }
    // The only manager that knows the name may be down.
    Ok(!managers.are_complete && client.runs_image(stack, service, image).await?)
}

/// Copies the images that only Docker has, or that Docker has replaced.
pub(crate) async fn copy_from_docker(
    client: &mut Client,
    daemon: &Daemon,
    images: &BTreeSet<&str>,
    output: &dyn Report,
) -> Outcome {
    let board = Board::new(output.progress_or_events(), images.iter().copied());
    for &image in images {
        let show = |text, note, status| board.show(image, text, note, status);
        let request = ImageFromDockerRequest {
            reference: image.to_owned(),
            socket: daemon.socket.display().to_string(),
        };
        let event = |status| Object::Image.event(image, Action::Pull, status);
        let begin = || show("copying from Docker", String::new(), Status::Working);
        match client.copy_from_docker(request, begin).await {
            Ok(false) => {}
            Ok(true) => {
                show("copied from Docker", String::new(), Status::Done);
                output.event(event(Status::Done).with_details("from Docker"));
            }
            // The service would otherwise run the build that Docker has replaced.
            Err(failure) if !client.images(Some(image.to_owned())).await?.is_empty() => {
                board.renderer().finish();
                return Err(failure);
            }
            // The registry or the build may still provide the image.
            Err(failure) => {
                let reason = failure.in_one_line();
                output.event(event(Status::Failed).with_details(&reason));
                show("not copied", reason, Status::Failed);
            }
        }
    }
    board.renderer().finish();
    Ok(())
}
