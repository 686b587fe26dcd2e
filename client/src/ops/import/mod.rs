//! `orc import docker`: takes a Compose project over from Docker, with its images and its volumes.

mod source;

use std::collections::{BTreeMap, BTreeSet};

use cluster::{ApplyStack, ServiceKey, StopOptions, VolumeName, anonymous_name};
use compose_spec::{LoadRequest, Loaded, MountKind};

use super::images::{NeededImages, copy_from_docker};
use super::up::{self, MovedTags, Up};
use super::{down, volume};
use crate::Client;
use crate::docker::daemon::Daemon;
use crate::engine::dirs::Dirs;
use crate::failure::{Failure, Outcome};
use crate::limits::IMPORT_WAIT;
use crate::progress::{Board, Status};
use crate::report::Report;
use crate::stack_request::StackRequest;
use source::Source;

/// An import that has passed its checks. Docker's containers still run.
struct Import<'a> {
    client: Client,
    source: Source,
    request: StackRequest,
    /// The volumes to create, each with its source in Docker.
    copies: BTreeMap<VolumeName, String>,
    output: &'a dyn Report,
    /// Whether a service may have written to the copies.
    has_started: bool,
}

/// Moves the project. After a failure, or when `interrupted` ends, its old containers run again.
pub async fn from_docker(
    dirs: &Dirs,
    to_load: &LoadRequest,
    interrupted: impl Future<Output = ()>,
    output: &dyn Report,
) -> Outcome {
    let (request, loaded) = up::load(to_load, &up::Options::default(), |_| Ok(()), output).await?;
    let source = Source::find(Daemon::connect(dirs).await?, &request.put.spec.name.0).await?;
    let mut client = Client::connect(dirs).await?;
    client.restart_if_outdated(output).await?;
    let mut import = Import {
        client,
        source,
        request,
        copies: BTreeMap::new(),
        output,
        has_started: false,
    };
    import.plan().await?;
    import.get_images(&loaded).await?;
    let result = tokio::select! {
        biased;
        () = interrupted => Err(Failure::new("the import was interrupted")),
        result = import.take_over() => result,
    };
    import.source.remove_helper().await;
    match result {
        Ok(()) => {
            output.note("Docker still has the stopped containers and their volumes; `orc down` and `docker compose start` bring them back");
            Ok(())
        }
        Err(failure) => Err(import.undo(failure, &loaded).await),
    }
}

/// Returns whether the file mounts something with a name of its own at a path of a service.
fn has_source(put: &ApplyStack, service: &str, target: &str) -> bool {
    let mut mounts = put
        .spec
        .services
        .get(service)
        .into_iter()
        .flat_map(|spec| &spec.compose.volumes);
    mounts.any(|mount| {
        mount.target.trim_end_matches('/') == target
            && (mount.source.is_some() || mount.kind != MountKind::Volume)
    })
}

/// Adds the anonymous volumes of a container to `copies`, and makes room for it among the replicas.
fn plan_container(
    container: &source::Container,
    put: &mut ApplyStack,
    copies: &mut BTreeMap<VolumeName, String>,
) -> Outcome {
    let Some(spec) = put.spec.services.get(&container.service) else {
        let message = format!(
            "Docker has container `{}`, but the file has no active service `{}`",
            container.name, container.service
        );
        return Err(Failure::new(message).hint("enable its profile with `--profile`, name the same files with `-f`, or remove the container"));
    };
    for (target, name) in &container.volumes {
        if !has_source(put, &container.service, target) {
            let own = anonymous_name(
                &ServiceKey::new(&put.spec.name, &container.service),
                container.number,
                0,
                target,
            );
            copies.insert(VolumeName(own), name.clone());
        } else if spec.volumes.values().all(|own| own.0 != *name) {
            let message = format!(
                "`{}` has volume `{name}` at `{target}`, but the file mounts something else there",
                container.name
            );
            return Err(Failure::new(message)
                .hint("run `docker compose up -d` first, so that the containers match the file"));
        }
    }
    // `docker compose up --scale` may have added replicas, which have their own volumes.
    if !spec.is_global()
        && container.number
            > put
                .scale
                .get(&container.service)
                .copied()
                .unwrap_or(spec.replicas())
    {
        put.scale
            .insert(container.service.clone(), container.number);
    }
    Ok(())
}

impl Import<'_> {
    /// Finds the volumes to copy. Refuses if any data would be overwritten or left behind.
    async fn plan(&mut self) -> Outcome {
        let (put, source) = (&mut self.request.put, &self.source);
        let stack = put.spec.name.clone();
        if self.client.stack(&stack.0).await?.is_some() {
            return Err(Failure::new(format!("stack `{stack}` exists in orc already")).hint("choose the data to keep: after `orc down`, the import says which volumes are in its way"));
        }
        let existing = BTreeSet::from_iter(
            self.client
                .resources()
                .await?
                .volumes
                .into_iter()
                .map(|view| view.volume.spec.name),
        );
        // The data of a volume with `driver_opts` is elsewhere. An external one may have come with another project.
        let named = put.spec.volumes.values().filter(|spec| {
            spec.compose.driver_opts.is_empty()
                && !(spec.compose.external && existing.contains(&spec.name))
        });
        for name in named.map(|spec| &spec.name) {
            self.copies.extend(
                source
                    .has_volume(&name.0)
                    .await?
                    .then(|| (name.clone(), name.0.clone())),
            );
        }
        for container in source
            .containers
            .iter()
            .filter(|container| !container.service.is_empty())
        {
            plan_container(container, put, &mut self.copies)?;
        }
        if source.containers.is_empty() && self.copies.is_empty() {
            return Err(Failure::new(format!(
                "Docker has no containers and no volumes of project `{stack}`"
            ))
            .hint("`docker compose ls -a` lists its projects; name one with `-p`"));
        }
        if let Some(name) = self.copies.keys().find(|name| existing.contains(name)) {
            return Err(Failure::new(format!("volume `{name}` exists in orc already, and the import would replace its data"))
                .hint(format!("`orc volume export {name}` saves that data; the import works once orc has no volume of this name")));
        }
        for name in self.copies.values() {
            source.refuse_other_users(name).await?;
        }
        Ok(())
    }

    /// Does the slow work while the old containers still run.
    async fn get_images(&mut self, loaded: &Loaded) -> Outcome {
        let services = &self.request.put.spec.services;
        let images = services
            .values()
            .filter_map(|spec| spec.compose.image.as_deref())
            .collect();
        copy_from_docker(&mut self.client, &self.source.daemon, &images, self.output).await;
        let needed = NeededImages {
            loaded,
            services: services.keys().cloned().collect(),
            options: &Default::default(),
            dry_run: false,
        };
        needed.ensure(&mut self.client, self.output).await
    }

    async fn take_over(&mut self) -> Outcome {
        let (source, output) = (&self.source, self.output);
        let running = || {
            source
                .containers
                .iter()
                .filter(|container| container.is_running)
        };
        let board = Board::new(
            output.progress(),
            running().map(|container| container.name.as_str()),
        );
        board
            .during(async {
                for container in running() {
                    board.show(
                        &container.name,
                        "stopping in Docker",
                        String::new(),
                        Status::Working,
                    );
                    source.stop(container).await?;
                    board.show(
                        &container.name,
                        "stopped in Docker",
                        String::new(),
                        Status::Done,
                    );
                }
                Outcome::Ok(())
            })
            .await?;
        for (name, in_docker) in &self.copies {
            volume::import(
                &mut self.client,
                &name.0,
                None,
                false,
                source.read(in_docker).await?,
                output,
            )
            .await?;
        }
        let mut up = Up::check(self.client.clone(), &self.request, output).await?;
        up.resolve_images(&mut self.request.put, MovedTags::Apply, output)
            .await?;
        self.has_started = true;
        up.apply(&self.request, output).await?;
        let options = up::Options {
            wait: true,
            wait_timeout: Some(IMPORT_WAIT.as_secs()),
            ..Default::default()
        };
        up.wait(&up.condition(&self.request.put, &options), output)
            .await
    }

    /// Removes the stack, and starts the old containers. Returns the failure with the outcome of that.
    async fn undo(mut self, failure: Failure, loaded: &Loaded) -> Failure {
        let (stack, mut problems) = (self.request.put.spec.name.0.clone(), Vec::new());
        self.has_started &= self
            .client
            .stack(&stack)
            .await
            .map_or(true, |view| view.is_some());
        if self.has_started {
            let found = crate::project::Stack {
                name: stack,
                providers: crate::provider::Providers::of(loaded),
                ..Default::default()
            };
            let options = down::Options {
                services: Vec::new(),
                volumes: false,
                images: None,
                stop: StopOptions::default(),
                dry_run: false,
            };
            if let Err(second) = down::down(&self.client.dirs, found, &options, self.output).await {
                // Two copies of a database must not share a bind mount.
                return failure
                    .causes([second.in_one_line()])
                    .hint("run `orc down`, and then `docker compose start`");
            }
        } else {
            for name in self.copies.keys() {
                // The copy may not exist yet.
                let _ = self
                    .client
                    .set_resource(&cluster::ResourceAction::RemoveVolume(name.clone()), "")
                    .await;
            }
        }
        for container in self
            .source
            .containers
            .iter()
            .rev()
            .filter(|container| container.is_running)
        {
            problems.extend(
                self.source
                    .start(container)
                    .await
                    .err()
                    .map(Failure::in_one_line),
            );
        }
        let old = if problems.is_empty() {
            "the old containers run again in Docker"
        } else {
            "run `docker compose start`"
        };
        self.output.note(&match self.has_started {
            true => format!(
                "{old}; orc keeps its copies of the volumes, which its services may have changed"
            ),
            false => old.to_owned(),
        });
        failure.causes(problems)
    }
}
