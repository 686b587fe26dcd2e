//! Prepares the replacement of containers that Docker Compose created for the same project.
//!
//! The engine removes these containers when it applies the request. Everything that could fail comes first: the images
//! of their successors are pulled, and their anonymous volumes are copied to those of the stack.

use std::collections::{BTreeMap, BTreeSet};

use cluster::view::{Resources, StackView};
use cluster::{
    ApplyStack, ComposeLabels, Place, ResourceAction, RevisionOrigin, RunAction, StackName,
    VolumeName, anonymous_name,
};

use super::Up;
use crate::Reply;
use crate::failure::Outcome;
use crate::ops::volume;
use crate::pick::tasks_of;
use crate::report::Report;
use crate::status::compose_containers::{self, ComposeContainer};
use crate::status::watch::StackWatch;

/// The anonymous volumes of a displaced container, by their mount paths.
type Inherited<'a> = BTreeMap<&'a str, &'a VolumeName>;

/// The steps that [`Up::undo_take_over`] must reverse.
#[derive(Default)]
pub(super) struct Prepared {
    /// The standalone containers that were stopped for the copy.
    stopped: Vec<String>,
    copies: Vec<VolumeName>,
}

/// Returns the containers that a request replaces or removes.
fn displaced<'a>(standalone: Option<&'a StackView>, put: &ApplyStack) -> Vec<ComposeContainer<'a>> {
    let mut containers = compose_containers::of_project(standalone, &put.spec.name.0);
    containers.retain(|found| !found.view.removing && put.displaces(&found.labels));
    containers
}

impl Up {
    /// Returns whether Docker Compose has created containers for a service of the stack.
    pub fn has_compose_containers(&self, stack: &str, service: &str) -> bool {
        let containers = compose_containers::of_project(self.standalone.as_ref(), stack);
        containers.iter().any(|found| found.service() == service)
    }

    /// Tells the engine that the anonymous volumes of the displaced containers will have been copied.
    pub(super) fn promise_copies(&self, put: &mut ApplyStack) {
        for container in displaced(self.standalone.as_ref(), put) {
            let volumes = put.volumes_to_inherit(&container.view.spec).into_values();
            put.without_data.extend(volumes.cloned().map(Place::Volume));
        }
    }

    /// Prepares the replacement of the containers that a request displaces. A failure leaves them as they were.
    pub(super) async fn prepare_take_over(
        &mut self,
        put: &mut ApplyStack,
        output: &dyn Report,
    ) -> Outcome<Prepared> {
        let standalone = self.standalone.clone();
        let containers = displaced(standalone.as_ref(), put);
        // A Git source must not read the volumes of others. The engine refuses its request if there are any to copy.
        if containers.is_empty() || put.note.origin != RevisionOrigin::Up {
            return Ok(Prepared::default());
        }
        self.promise_copies(put);
        let doing = format!("cannot apply stack `{}`", put.spec.name);
        self.send(put, true).await.or_refused(&doing)?;
        let services = containers.iter().map(|found| found.service().to_owned());
        self.pull_missing(put, &services.collect(), output).await?;
        let names = Vec::from_iter(containers.iter().map(ComposeContainer::name));
        output.note(&format!(
            "replacing the containers that Docker Compose created: {}",
            names.join(", ")
        ));
        let mut prepared = Prepared::default();
        for container in &containers {
            let volumes = put.volumes_to_inherit(&container.view.spec);
            if volumes.is_empty() {
                continue;
            }
            let copied = self.inherit(container, &volumes, put, &mut prepared, output);
            if let Err(failure) = copied.await {
                self.undo_take_over(prepared, output).await;
                return Err(failure);
            }
        }
        Ok(prepared)
    }

    /// Stops a container, and copies its anonymous volumes to a new generation of its slot's.
    async fn inherit(
        &mut self,
        container: &ComposeContainer<'_>,
        volumes: &Inherited<'_>,
        put: &ApplyStack,
        prepared: &mut Prepared,
        output: &dyn Report,
    ) -> Outcome {
        let stack = StackName::standalone().0;
        let mut watch = StackWatch::open(&mut self.client, &stack).await?;
        if tasks_of(watch.view(), container.handle).any(|view| view.task.is_alive()) {
            prepared.stopped.push(container.handle.clone());
        }
        let stop = RunAction::Stop(put.stop_options.clone());
        let handles = std::slice::from_ref(container.handle);
        let version = self.client.set_run(&stack, handles, &stop).await?;
        watch.wait_for_version(version).await?;
        while !has_stopped(watch.view(), container.handle) {
            watch.changed().await?;
        }
        let ComposeLabels { service, slot, .. } = &container.labels;
        let generation = unused_generation(&self.client.resources().await?, &container.labels);
        for (target, source) in volumes {
            let copy = VolumeName(anonymous_name(service, *slot, generation, target));
            if volume::copy(&mut self.client, source, &copy, output).await? {
                prepared.copies.push(copy);
                output.note(&format!(
                    "copied the anonymous volume at `{target}` of {}; the original, `{source}`, is kept",
                    container.name()
                ));
            }
        }
        Ok(())
    }

    /// Starts the containers that were stopped for a request that then failed, and deletes the copies of their data.
    pub(super) async fn undo_take_over(&mut self, prepared: Prepared, output: &dyn Report) {
        for copy in prepared.copies {
            let doing = format!("cannot remove volume `{copy}`");
            let remove = ResourceAction::RemoveVolume(copy);
            if self.client.set_resource(&remove, &doing).await.is_err() {
                output.warning(&doing);
            }
        }
        if prepared.stopped.is_empty() {
            return;
        }
        let stack = StackName::standalone().0;
        let started = self
            .client
            .set_run(&stack, &prepared.stopped, &RunAction::Start);
        if started.await.is_err() {
            output
                .warning("the containers that Docker Compose created are stopped; run `orc start`");
        }
    }
}

/// Returns whether there is no reason to wait any longer. If the container's node is down, the copy fails instead.
fn has_stopped(standalone: Option<&StackView>, handle: &str) -> bool {
    tasks_of(standalone, handle).all(|view| view.task.is_fully_stopped() || view.is_node_down)
}

/// Returns a generation of anonymous volumes that a slot does not have yet.
fn unused_generation(resources: &Resources, labels: &ComposeLabels) -> u64 {
    let volumes = resources.volumes.iter();
    let owners = volumes.filter_map(|view| view.volume.tracking.owner.as_ref());
    let own = owners.filter(|owner| owner.service == labels.service && owner.slot == labels.slot);
    let used = BTreeSet::from_iter(own.map(|owner| owner.generation));
    used.last().map_or(0, |newest| newest + 1)
}
