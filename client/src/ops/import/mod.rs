//! `orc import docker`: takes a Compose project over from Docker, with its images and its volumes.

mod plan;
mod source;

use std::collections::{BTreeMap, BTreeSet};

use cluster::VolumeName;
use compose_spec::{LoadRequest, Loaded};

use super::images::{NeededImages, copy_from_docker};
use super::up::{self, MovedTags, Up};
use super::{down, volume};
use crate::Client;
use crate::docker::daemon::Daemon;
use crate::engine::dirs::Dirs;
use crate::failure::{Failure, Outcome};
use crate::limits::IMPORT_WAIT;
use crate::project::stack_request::StackRequest;
use crate::report::Report;
use crate::report::progress::{Board, Status};
use source::Source;

/// An import that has passed its checks. Docker's containers still run.
struct Import<'a> {
    client: Client,
    source: Source,
    request: StackRequest,
    /// The volumes to create, each with its source in Docker.
    copies: BTreeMap<VolumeName, String>,
    /// Whether it may overwrite volumes of orc.
    replaces: bool,
    /// The volumes that orc had before.
    existing: BTreeSet<VolumeName>,
    output: &'a dyn Report,
    /// Whether a service may have written to the copies.
    has_started: bool,
    /// The number of running containers whose stop has begun.
    stopped: usize,
    /// The restart policies that were replaced, by the position of their container.
    policies: Vec<(usize, bollard::models::RestartPolicy)>,
}

/// Moves the project. After a failure, or when `interrupted` ends, its old containers run again.
pub async fn from_docker(
    dirs: &Dirs,
    to_load: &LoadRequest,
    replaces: bool,
    interrupted: impl Future<Output = ()>,
    output: &dyn Report,
) -> Outcome {
    let site = crate::Site::local(dirs.clone());
    let (request, loaded) =
        up::load(&site, to_load, &up::Options::default(), |_| Ok(()), output).await?;
    let source = Source::find(Daemon::connect(dirs).await?, &request.put.spec.name.0).await?;
    let mut client = site.connect().await?;
    client.restart_if_outdated(output).await?;
    let volumes = client.resources().await?.volumes;
    let mut import = Import {
        replaces,
        existing: volumes
            .into_iter()
            .map(|view| view.volume.spec.name)
            .collect(),
        client,
        source,
        request,
        copies: BTreeMap::new(),
        output,
        has_started: false,
        stopped: 0,
        policies: Vec::new(),
    };
    import.plan().await?;
    import.get_images(&loaded).await?;
    import.compare_images().await?;
    let result = tokio::select! {
        biased;
        () = interrupted => Err(Failure::new("the import was interrupted")),
        result = import.take_over() => result,
    };
    import.source.remove_helper().await;
    match result {
        Ok(()) => {
            output.note("nothing in Docker was deleted; `orc down` and Docker's own `docker compose up -d` bring the old project back");
            Ok(())
        }
        Err(failure) => Err(import.undo(failure).await),
    }
}

impl Import<'_> {
    /// Does the slow work while the old containers still run.
    async fn get_images(&mut self, loaded: &Loaded) -> Outcome {
        let services = &self.request.put.spec.services;
        let images = services
            .values()
            .filter_map(|spec| spec.compose.image.as_deref())
            .collect();
        copy_from_docker(&mut self.client, &self.source.daemon, &images, self.output).await?;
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
        for (position, container) in source.containers.iter().enumerate() {
            if let Some(policy) = source.reviving_policy(container).await? {
                self.policies.push((position, policy.clone()));
                source.keep_stopped(container, &policy).await?;
            }
        }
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
                    self.stopped += 1;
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
                self.replaces,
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

    /// Gives the old containers their restart policies back, and starts them. Returns what failed.
    async fn restore(&self) -> Vec<String> {
        let (source, mut results) = (&self.source, Vec::new());
        for (position, policy) in &self.policies {
            results.push(
                source
                    .set_policy(&source.containers[*position], policy.clone())
                    .await,
            );
        }
        let running = source
            .containers
            .iter()
            .filter(|container| container.is_running);
        for container in Vec::from_iter(running.take(self.stopped)).into_iter().rev() {
            // Docker finishes an interrupted stop, and ignores a start until then.
            results.push(source.stop(container).await);
            results.push(source.start(container).await);
        }
        results
            .into_iter()
            .filter_map(Result::err)
            .map(Failure::in_one_line)
            .collect()
    }

    /// Removes the stack, and starts the old containers. Returns the failure with the outcome of that.
    async fn undo(mut self, failure: Failure) -> Failure {
        let stack = self.request.put.spec.name.0.clone();
        self.has_started &= self
            .client
            .stack(&stack)
            .await
            .map_or(true, |view| view.is_some());
        if self.has_started {
            // Without the providers, whose resources the old containers need.
            let found = crate::project::Stack {
                name: stack,
                ..Default::default()
            };
            let options = down::Options {
                remove_orphans: true,
                ..Default::default()
            };
            if let Err(second) = down::down(&self.client.site, found, &options, self.output).await {
                // Two copies of a database must not share a bind mount.
                return failure
                    .causes([second.in_one_line()])
                    .hint("run `orc down`, and then `docker compose start`");
            }
        } else {
            for name in self
                .copies
                .keys()
                .filter(|name| !self.existing.contains(name))
            {
                // The copy may not exist yet.
                let _ = self
                    .client
                    .set_resource(&cluster::ResourceAction::RemoveVolume(name.clone()), "")
                    .await;
            }
        }
        let problems = self.restore().await;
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
