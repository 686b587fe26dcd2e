//! Starts, stops, renames and removes containers, and waits for them.

use api::control::{Replica, SetRunRequest};
use api::node::{CheckPortsRequest, PauseRequest, Port, SignalRequest};
use cluster::view::{PortChoice, TaskView, port_choice};
use cluster::{
    ContainerAction, ContainerState, DesiredState, ResourceAction, RunAction, RunState,
    StopOptions, TaskId,
};
use http::StatusCode;
use serde_json::json;

use super::{Container, id, no_such_container};
use crate::call::{Call, json_stream, no_content, ok, status};
use crate::error::{Answer, Error, Result};
use crate::view::View;

const SIGKILL: i32 = 9;

fn at_once() -> StopOptions {
    StopOptions {
        signal: Some(SIGKILL.to_string()),
        grace_ms: Some(0),
    }
}

impl Call {
    async fn set_run(&self, view: &TaskView, action: RunAction) -> Result {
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
    async fn wait_until(&self, task: TaskId, is_done: impl Fn(Container<'_>) -> bool) -> Result {
        let look = |view: &View| match view.container(task) {
            Some(found) if found.view.is_node_down => Some(Err(Error::failed(format!(
                "node {} is down",
                found.view.node
            )))),
            found => found.is_none_or(&is_done).then_some(Ok(())),
        };
        self.api.until(look).await
    }

    async fn stop_task(&self, view: &TaskView, options: StopOptions) -> Result {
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
    async fn start_task(&self, view: &TaskView, action: RunAction) -> Result {
        if !view.task.is_alive() {
            self.check_host_ports(view).await?;
        }
        self.set_run(view, action).await?;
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

    async fn check_host_ports(&self, view: &TaskView) -> Result {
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

    fn stop_options(&self) -> Result<StopOptions> {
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

    fn signal(&self) -> Result<Option<i32>> {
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
        return Some(Err(no_such_container(&super::id(id))));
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

/// Explains why a program did not run. Docker's command line derives its exit code from the last words.
pub(crate) fn cannot_execute(code: i32, reason: &str) -> String {
    match code {
        127 => format!("{reason}: executable file not found in $PATH"),
        126 => format!("{reason}: permission denied"),
        _ => reason.to_owned(),
    }
}

pub(crate) async fn start(call: Call) -> Answer {
    call.fields().await?.finish()?;
    let view = call.task()?;
    match view.task.container().map(|status| status.state) {
        Some(ContainerState::Paused) => Err(Error::conflict(
            "cannot start a paused container, try unpause instead",
        )),
        Some(ContainerState::Running | ContainerState::Restarting { .. }) => {
            status(StatusCode::NOT_MODIFIED)
        }
        _ => call
            .start_task(&view, RunAction::Start)
            .await
            .and_then(|()| no_content()),
    }
}

pub(crate) async fn stop(call: Call) -> Answer {
    let (view, options) = (call.task()?, call.stop_options()?);
    if !call.find(&call.view(), &call.name)?.is_running() {
        return status(StatusCode::NOT_MODIFIED);
    }
    call.stop_task(&view, options).await?;
    no_content()
}

pub(crate) async fn restart(call: Call) -> Answer {
    call.start_task(
        &call.task()?,
        RunAction::RestartNoDeps(call.stop_options()?),
    )
    .await?;
    no_content()
}

pub(crate) async fn kill(call: Call) -> Answer {
    let (view, signal) = (call.task()?, call.signal()?.unwrap_or(SIGKILL));
    if !call.find(&call.view(), &call.name)?.is_running() {
        return Err(Error::conflict(format!(
            "cannot kill container: {}: container {} is not running",
            call.name,
            id(view.task.id)
        )));
    }
    if signal == SIGKILL {
        // As in Docker, the restart policy does not undo this.
        call.stop_task(&view, at_once()).await?;
    } else {
        let mut client = call.client_at(&view).await?;
        client
            .node
            .signal(client.request(SignalRequest {
                task: view.task.id.to_string(),
                signal,
            }))
            .await?;
    }
    no_content()
}

pub(crate) async fn pause(call: Call) -> Answer {
    set_paused(call, true).await
}

pub(crate) async fn unpause(call: Call) -> Answer {
    set_paused(call, false).await
}

async fn set_paused(call: Call, paused: bool) -> Answer {
    let view = call.running_task()?;
    let is_done =
        |status: &cluster::ContainerStatus| (status.state == ContainerState::Paused) == paused;
    if view.task.container().is_some_and(is_done) {
        let state = if paused { "already" } else { "not" };
        return Err(Error::conflict(format!(
            "container {} is {state} paused",
            id(view.task.id)
        )));
    }
    let mut client = call.client_at(&view).await?;
    client
        .node
        .pause(client.request(PauseRequest {
            task: view.task.id.to_string(),
            paused,
        }))
        .await?;
    call.wait_until(view.task.id, |found| {
        is_done(found.status) || !found.status.is_alive()
    })
    .await?;
    no_content()
}

/// Sends the headers at once: the client starts the container only when it knows that it will not miss the exit.
pub(crate) async fn wait(call: Call) -> Answer {
    let (task, mut cursor, mut code, is_running) = {
        let view = call.view();
        let found = call.find(&view, &call.name)?;
        (
            found.id(),
            view.journal.end(),
            found.exit_code(),
            found.status.is_alive() || found.is_running(),
        )
    };
    let awaited: &[&str] = match call.text("condition").unwrap_or("not-running") {
        "not-running" if !is_running => &[],
        "not-running" | "next-exit" => &["die", "destroy"],
        "removed" => &["destroy"],
        other => return Err(Error::invalid(format!("invalid condition: {other:?}"))),
    };
    json_stream(|sink| async move {
        let look = |view: &View| {
            let events = match view.journal.read(&mut cursor) {
                Ok(events) => events,
                Err(error) => return Some(Err(error)),
            };
            let is_over = events.filter(|event| event.id == task).any(|event| {
                code = event
                    .attributes
                    .get("exitCode")
                    .filter(|_| event.action == "die")
                    .and_then(|code| code.parse().ok())
                    .unwrap_or(code);
                awaited.contains(&event.action.as_str())
            });
            (is_over || awaited.is_empty()).then_some(Ok(code))
        };
        sink.json(match call.api.until(look).await {
            Ok(code) => json!({"StatusCode": code}),
            Err(error) => json!({"StatusCode": -1, "Error": {"Message": error.message}}),
        })
        .await
    })
}

pub(crate) async fn rename(call: Call) -> Answer {
    let view = call.task()?;
    let name = crate::create::free_name(&call, call.required("name")?)?;
    call.change_container(&view, ContainerAction::Rename(name), "`container_name`")
        .await?;
    no_content()
}

pub(crate) async fn update(call: Call) -> Answer {
    let (view, mut fields) = (call.task()?, call.fields().await?);
    let auto_remove = view
        .task
        .spec
        .one_off
        .as_ref()
        .is_some_and(|one_off| one_off.auto_remove);
    let policy = crate::create::restart_policy(&mut fields, auto_remove)?;
    let kept = || {
        view.task
            .spec
            .compose
            .restart
            .clone()
            .unwrap_or_else(|| "no".to_owned())
    };
    let action = ContainerAction::SetRestart(policy.unwrap_or_else(kept));
    if view.task.spec.standalone().is_some() {
        fields.finish().map_err(|error| {
            Error::invalid(format!(
                "{} in an update; create the container again",
                error.message
            ))
        })?;
    }
    call.change_container(&view, action, "the service").await?;
    call.record(view.task.id, "update", &[]);
    ok(json!({"Warnings": []}))
}

pub(crate) async fn remove(call: Call) -> Answer {
    let view = call.task()?;
    let (state, is_removing) = call
        .find(&call.view(), &call.name)
        .map(|found| (found.state(), found.service.removing))?;
    let name = &view.container_name;
    if call.flag("link") {
        return Err(Error::unsupported("the parameter `link`"));
    } else if is_removing || state == "removing" {
        call.wait_until(view.task.id, |_| false).await?;
    } else if matches!(state, "running" | "paused" | "restarting") && !call.flag("force") {
        return Err(Error::conflict(format!(
            "cannot remove container \"/{name}\": container is {state}: stop the container before removing or force remove"
        )));
    } else {
        call.remove_task(&view).await?;
    }
    for volume in view
        .task
        .spec
        .standalone()
        .filter(|_| call.flag("v"))
        .iter()
        .flat_map(|request| &request.anonymous)
    {
        // A volume stays if another container uses it.
        let _ = call.remove_volume(volume).await;
    }
    no_content()
}

/// Removes stopped standalone containers. Those of stacks may be waiting for their next start.
pub(crate) async fn prune(call: Call) -> Answer {
    let filters = call.filters(&["label", "label!", "until"])?;
    let until = filters.time("until")?;
    let is_unused = |found: &Container<'_>| {
        found.is_standalone()
            && matches!(found.state(), "created" | "exited")
            && until.is_none_or(|until| found.view.task.created_at < until)
            && filters.labels(&found.labels(None, &[]))
    };
    let unused = Vec::from_iter(
        call.view()
            .containers(call.node)
            .filter(is_unused)
            .map(|found| found.view.clone()),
    );
    let results =
        futures_util::future::join_all(unused.iter().map(|view| call.remove_task(view))).await;
    let deleted = unused
        .iter()
        .zip(results)
        .filter_map(|(view, result)| result.ok().map(|()| id(view.task.id)));
    ok(json!({"ContainersDeleted": Vec::from_iter(deleted), "SpaceReclaimed": 0}))
}
