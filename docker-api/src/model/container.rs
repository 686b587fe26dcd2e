//! Tasks as Docker's containers.

use std::collections::BTreeMap;

use cluster::view::{ServiceView, TaskView};
use cluster::{ContainerState, ContainerStatus, DesiredState, Health, Phase};

use super::ids;
use crate::json::{Object, texts};

#[derive(Clone, Copy)]
pub(crate) struct Container<'a> {
    pub(crate) service: &'a ServiceView,
    pub(crate) view: &'a TaskView,
    pub(crate) status: &'a ContainerStatus,
}

impl<'a> Container<'a> {
    /// Returns the container of a task. That of a successor is hidden until it takes over the name and the addresses.
    pub(crate) fn new(service: &'a ServiceView, view: &'a TaskView) -> Option<Self> {
        let status = view
            .task
            .container()
            .filter(|_| view.task.status.phase != Phase::Removed && !view.task.is_successor())?;
        Some(Self {
            service,
            view,
            status,
        })
    }

    pub(crate) fn id(self) -> String {
        ids::container(self.view.task.id)
    }

    pub(crate) fn name(self) -> &'a str {
        &self.view.container_name
    }

    pub(crate) fn image(self) -> &'a str {
        self.view
            .task
            .spec
            .compose
            .image
            .as_deref()
            .unwrap_or_default()
    }

    pub(crate) fn is_standalone(self) -> bool {
        self.view.task.spec.standalone().is_some()
    }

    pub(crate) fn state(self) -> &'static str {
        let is_leaving = matches!(self.view.task.desired, DesiredState::Remove(_));
        match self.status.state {
            _ if self.view.is_node_down => "dead",
            _ if is_leaving && !(self.is_standalone() && self.status.is_alive()) => "removing",
            ContainerState::Created => "created",
            ContainerState::Running | ContainerState::Stopping => "running",
            ContainerState::Paused => "paused",
            ContainerState::Restarting { .. } => "restarting",
            ContainerState::Exited => "exited",
        }
    }

    pub(crate) fn is_running(self) -> bool {
        matches!(self.state(), "running" | "paused" | "restarting")
    }

    pub(crate) fn health(self) -> &'static str {
        match self.status.health {
            Health::None => "none",
            Health::Starting => "starting",
            Health::Healthy => "healthy",
            Health::Unhealthy { .. } => "unhealthy",
        }
    }

    /// Returns the code of the last exit; 0 while the container runs.
    pub(crate) fn exit_code(self) -> i32 {
        self.status
            .exit
            .as_ref()
            .filter(|_| !self.status.is_alive())
            .map_or(0, |exit| exit.code)
    }

    /// Returns the labels, with those of the image's `config`. `files` are the Compose files of the stack.
    pub(crate) fn labels(
        self,
        image: Option<&Object>,
        files: &[String],
    ) -> BTreeMap<String, String> {
        let task = &self.view.task;
        let mut labels = texts(image.and_then(|config| config.get("Labels")));
        labels.extend(task.spec.compose.labels.clone());
        if !self.is_standalone() {
            labels.extend(client::docker::container::compose_labels(task, files));
        }
        labels
    }
}
