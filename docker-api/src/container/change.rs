//! Asks the engine to change a container, and waits until the copy of the state shows the result.

use api::control::{Replica, SetRunRequest};
use api::node::{CheckPortsRequest, Port};
use cluster::view::{PortChoice, TaskView, port_choice};
use cluster::{
    Attachment, ContainerAction, ContainerState, DesiredState, NetworkName, ResourceAction,
    RunAction, RunState, StopOptions, TaskId,
};

use crate::call::Call;
use crate::error::{Error, Result, cannot_execute, no_such_container};
use crate::model::{Container, View, ids};

pub(super) const SIGKILL: i32 = 9;

pub(super) fn at_once() -> StopOptions {
    StopOptions {
        signal: Some(SIGKILL.to_string()),
        grace_ms: Some(0),
    }
}

impl Call {
    pub(super) async fn set_run(&self, view: &TaskView, action: RunAction) -> Result {
        let (task, (action, stop_options)) = (&view.task, api::convert::run_action_to(action));
        let service = task.service.service.clone();
        let replica = task.spec.one_off.is_none().then(|| Replica {
            service: service.clone(),
            slot: task.slot,
        });
        let request = SetRunRequest {
            stack: task.service.stack.0.clone(),
            services: vec![service],
            action: action.into(),
            stop_options,
            replicas: Vec::from_iter(replica),
        };
        let accepted = self.client().control.set_run(request).await?;
        self.wait_for_version(accepted.get_ref().version).await
    }

    /// Waits until `is_done` holds for a container, or the container is gone. Fails if its node is down.
    pub(super) async fn wait_until(
        &self,
        task: TaskId,
        is_done: impl Fn(Container<'_>) -> bool,
    ) -> Result {
        let look = |view: &View| match view.container(task) {
            Some(found) if found.view.is_node_down => Some(Err(Error::failed(format!(
                "node {} is down",
                found.view.node
            )))),
            found => found.is_none_or(&is_done).then_some(Ok(())),
        };
        self.api.until(look).await
    }

    pub(super) async fn stop_task(&self, view: &TaskView, options: StopOptions) -> Result {
        self.set_run(view, RunAction::Stop(options)).await?;
        let is_started_again = |found: Container<'_>| {
            *found.service.run_of(found.view.task.slot) == RunState::Started
                && !found.service.removing
        };
        self.wait_until(view.task.id, |found| {
            found.view.task.is_fully_stopped() || is_started_again(found)
        })
        .await
    }

    /// Starts a container. As in Docker, one that cannot start is not tried again.
    pub(super) async fn start_task(&self, view: &TaskView, action: RunAction) -> Result {
        if !view.task.is_alive() {
            self.check_host_ports(view).await?;
        }
        self.set_run(view, action).await?;
        // The grace period of the previous run can be longer than the time limit for the start.
        let previous_start = view.task.container().and_then(|status| status.started_at);
        let is_stopping = |found: Container<'_>| {
            let task = &found.view.task;
            found.status.is_alive()
                && found.status.started_at == previous_start
                && found.status.generation < task.generation
                && task.problem().is_none()
                && found.view.waits.is_none()
        };
        self.wait_until(view.task.id, |found| !is_stopping(found))
            .await?;
        let started = self.soon(|state| start_result(state, view.task.id)).await;
        if started.is_err() && view.task.spec.standalone().is_some() {
            // Both fail if `--rm` has removed the container already.
            let _ = match view
                .task
                .spec
                .one_off
                .as_ref()
                .is_some_and(|one_off| one_off.auto_remove)
            {
                true => self.set_run(view, RunAction::Remove(at_once())).await,
                false => self.stop_task(view, at_once()).await,
            };
        }
        started
    }

    pub(super) async fn check_host_ports(&self, view: &TaskView) -> Result {
        let fixed = |port: &compose_spec::Port| match port_choice(port) {
            PortChoice::Fixed(number) => Some(Port {
                host_ip: port.host_ip.clone().unwrap_or_default(),
                port: number.into(),
                protocol: port.protocol.clone().unwrap_or_else(|| "tcp".to_owned()),
            }),
            PortChoice::Any | PortChoice::Range(..) => None,
        };
        let ports = Vec::from_iter(view.task.spec.compose.ports.iter().filter_map(fixed));
        if ports.is_empty() {
            return Ok(());
        }
        let mut client = self.client_at(view).await?;
        let reply = client
            .node
            .check_ports(client.request(CheckPortsRequest { ports }))
            .await?;
        reply.get_ref().taken.first().map_or(Ok(()), |taken| {
            let port = taken.port.clone().unwrap_or_default().port;
            Err(Error::failed(format!(
                "Bind for port {port} failed: port is already allocated by `{}` (pid {})",
                taken.command, taken.pid
            )))
        })
    }

    pub(super) fn stop_options(&self) -> Result<StopOptions> {
        self.signal()?;
        // A negative time means no limit.
        let grace_ms = self.parsed::<i64>("t")?.map(|seconds| {
            u64::try_from(seconds)
                .unwrap_or(u32::MAX.into())
                .saturating_mul(1000)
        });
        Ok(StopOptions {
            signal: self.text("signal").map(str::to_owned),
            grace_ms,
        })
    }

    pub(super) fn signal(&self) -> Result<Option<i32>> {
        let number = |name| {
            compose_spec::signal_number(name)
                .ok_or_else(|| Error::invalid(format!("invalid signal: {name}")))
        };
        self.text("signal").map(number).transpose()
    }

    /// Changes a standalone container. `attribute` is what a Compose file would change.
    pub(crate) async fn change_container(
        &self,
        view: &TaskView,
        action: ContainerAction,
        attribute: &str,
    ) -> Result {
        let key = &view.task.service;
        if view.task.spec.standalone().is_none() {
            let (name, stack) = (&view.container_name, &key.stack);
            return Err(Error::conflict(format!(
                "container {name} belongs to stack `{stack}`; change {attribute} in its Compose file, and run `orc up`"
            )));
        }
        self.change(&ResourceAction::Container(key.service.clone(), action))
            .await
    }

    /// Connects a container to a network. For a container of a stack, that lasts until the container is replaced.
    pub(crate) async fn connect(
        &self,
        view: &TaskView,
        network: &NetworkName,
        settings: Attachment,
        links: Vec<String>,
    ) -> Result {
        let settings = Box::new(settings);
        if view.task.spec.standalone().is_none() && links.is_empty() {
            return self.connect_task(view, network, Some(settings)).await;
        }
        let action = ContainerAction::Connect(network.clone(), settings, links);
        self.change_container(view, action, "`links`").await
    }

    /// Reverses [`Call::connect`].
    pub(crate) async fn disconnect(&self, view: &TaskView, network: &NetworkName) -> Result {
        if view.task.spec.standalone().is_none() {
            return self.connect_task(view, network, None).await;
        }
        let action = ContainerAction::Disconnect(network.clone());
        self.change_container(view, action, "`networks`").await
    }

    async fn connect_task(
        &self,
        view: &TaskView,
        network: &NetworkName,
        attachment: Option<Box<Attachment>>,
    ) -> Result {
        self.change(&ResourceAction::ConnectTask {
            task: view.task.id,
            network: network.clone(),
            attachment,
        })
        .await
    }

    pub(crate) async fn remove_task(&self, view: &TaskView) -> Result {
        if view.task.spec.one_off.is_none() && !view.task.is_fully_stopped() {
            self.stop_task(view, at_once()).await?;
        }
        self.set_run(view, RunAction::Remove(at_once())).await?;
        self.wait_until(view.task.id, |_| false).await
    }
}

/// Returns the result of the last requested start, once there is one.
fn start_result(view: &View, id: TaskId) -> Option<Result> {
    let Some(TaskView { task, waits, .. }) = view.task(id) else {
        return Some(Err(no_such_container(&ids::container(id))));
    };
    let answered = task.container().filter(|status| {
        status.generation >= task.generation && status.state != ContainerState::Created
    });
    if let Some(status) = answered {
        let exit = status.exit.as_ref().filter(|_| !status.is_alive());
        return Some(
            exit.and_then(|exit| Some(cannot_execute(exit.code, exit.error.as_ref()?)))
                .map_or(Ok(()), |text| Err(Error::invalid(text))),
        );
    }
    let blocker = waits
        .as_ref()
        .filter(|_| task.spec.standalone().is_some())
        .map(|wait| wait.reason.as_str());
    let removed =
        matches!(task.desired, DesiredState::Remove(_)).then_some("the container is being removed");
    let reason = task
        .problem()
        .map(|problem| problem.message.as_str())
        .or(blocker)
        .or(removed)?;
    Some(Err(Error::failed(format!(
        "cannot start the container: {reason}"
    ))))
}
