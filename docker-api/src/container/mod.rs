//! Requests for containers, and the lookup that they share.

mod change;
pub(crate) mod describe;
pub(crate) mod life;
pub(crate) mod list;
pub(crate) mod update;

use client::Client;
use cluster::TaskId;
use cluster::view::TaskView;

use crate::call::Call;
use crate::error::{Error, Result, no_such_container};
use crate::model::journal::Event;
use crate::model::{Container, View, ids};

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
                ids::container(view.task.id)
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
