//! Tasks as Docker's containers.

mod change;
pub(crate) mod config;
pub(crate) mod describe;
pub(crate) mod life;
pub(crate) mod list;

use std::collections::BTreeMap;

use client::Client;
use cluster::view::{ServiceView, TaskView};
use cluster::{ContainerState, ContainerStatus, DesiredState, Health, Phase, TaskId};

use crate::call::Call;
use crate::error::{Error, Result};
use crate::events::Event;
use crate::view::View;
use crate::{Object, hash_id, texts};

#[derive(Clone, Copy)]
pub(crate) struct Container<'a> {
    pub(crate) service: &'a ServiceView,
    pub(crate) view: &'a TaskView,
    pub(crate) status: &'a ContainerStatus,
}

/// Returns the id of a container. It begins with that of its task, so that prefixes work with `orc`, too.
pub(crate) fn id(task: TaskId) -> String {
    let own = task.to_string();
    format!("{own}{}", &hash_id(&own)[own.len()..])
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
        id(self.view.task.id)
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

impl View {
    pub(crate) fn files_of(&self, container: Container<'_>) -> &[String] {
        self.config_files
            .get(&container.view.task.service.stack)
            .map_or(&[], Vec::as_slice)
    }
}

impl Call {
    /// Finds a container by its id, its name, or the beginning of its id.
    pub(crate) fn find<'v>(&self, view: &'v View, text: &str) -> Result<Container<'v>> {
        let is_visible = |container: &Container<'_>| {
            self.node
                .is_none_or(|node| node == container.view.task.node)
        };
        let by_id = text
            .get(..16)
            .and_then(|task| view.container(task.parse().ok()?));
        if let Some(found) = by_id.filter(|found| is_visible(found) && found.id().starts_with(text))
        {
            return Ok(found);
        }
        let named = view
            .containers(self.node)
            .filter(|found| found.name() == text.strip_prefix('/').unwrap_or(text));
        if let Some(found) =
            named.max_by_key(|found| (found.view.current, found.view.task.created_at))
        {
            return Ok(found);
        }
        let mut matching = view
            .containers(self.node)
            .filter(|found| !text.is_empty() && found.view.task.id.to_string().starts_with(text));
        match (matching.next(), matching.next()) {
            (Some(found), None) => Ok(found),
            (Some(_), Some(_)) => Err(Error::invalid(format!(
                "multiple IDs found with provided prefix: {text}"
            ))),
            (None, _) => Err(no_such_container(text)),
        }
    }

    /// Returns the task of the container that the path names.
    pub(crate) fn task(&self) -> Result<TaskView> {
        Ok(self.find(&self.view(), &self.name)?.view.clone())
    }

    /// Does the same for a container that must run.
    pub(crate) fn running_task(&self) -> Result<TaskView> {
        let view = self.task()?;
        match view.task.is_alive() {
            true => Ok(view),
            false => Err(Error::conflict(format!(
                "container {} is not running",
                id(view.task.id)
            ))),
        }
    }

    /// Returns a client for the node of a task.
    pub(crate) async fn client_at(&self, view: &TaskView) -> Result<Client> {
        let config = &self.api.config;
        match view.task.node == config.node {
            true => Ok(self.client()),
            false if config.is_worker => Err(Error::forbidden(format!(
                "container {} is on node {}, and only managers reach the containers of other nodes",
                view.container_name, view.node
            ))),
            false => Ok(config.client.at(view).await?),
        }
    }

    /// Records an event of a container that does not show in the state.
    pub(crate) fn record(&self, task: TaskId, action: &str, attributes: &[(&str, &str)]) {
        let now = cluster::Timestamp(api::now_ms());
        let event = {
            let view = self.view();
            view.container(task)
                .map(|container| Event::of(container, view.files_of(container), action, now))
        };
        if let Some(event) = event {
            self.api.record(
                attributes
                    .iter()
                    .fold(event, |event, (name, value)| event.with(name, *value)),
            );
        }
    }
}

pub(crate) fn no_such_container(name: &str) -> Error {
    Error::not_found(format!("No such container: {name}"))
}
