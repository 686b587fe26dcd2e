//! Starts, stops, renames and removes containers, and waits for them.

use api::node::{PauseRequest, SignalRequest};
use cluster::view::TaskView;
use cluster::{ContainerAction, ContainerState, RunAction};
use http::StatusCode;
use serde_json::json;

use super::change::{SIGKILL, at_once};
use crate::call::{Call, json_stream, no_content, ok, status};
use crate::compose_file::check_name;
use crate::error::{Answer, Error, Result};
use crate::fields::Fields;
use crate::model::{Container, View, ids};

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
        _ => {
            // Docker knows no `depends_on`, and its clients start one container after another, in any order. A container
            // that a failed update has left in place would also wait for whatever holds up that update.
            let has_dependencies = (call.view().service_of(view.task.id))
                .is_some_and(|(_, service)| !service.spec.compose.depends_on.is_empty());
            let is_outdated = !view.current && view.task.spec.one_off.is_none();
            let action = match has_dependencies || is_outdated {
                true => RunAction::RestartNoDeps(cluster::StopOptions::default()),
                false => RunAction::Start,
            };
            call.start_task(&view, action).await?;
            no_content()
        }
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
            ids::container(view.task.id)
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
            ids::container(view.task.id)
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
    let name = free_name(&call, call.required("name")?)?;
    call.change_container(&view, ContainerAction::Rename(name), "`container_name`")
        .await?;
    no_content()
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
    let anonymous = match view.task.spec.standalone() {
        Some(request) => Vec::from_iter(&request.anonymous),
        None => Vec::from_iter(&view.task.status.volumes),
    };
    for volume in anonymous.into_iter().filter(|_| call.flag("v")) {
        // A volume stays if another container uses it.
        let _ = call.remove_volume(volume).await;
    }
    no_content()
}

/// Removes stopped containers. A stack's containers may be waiting for their next start, so a filter must name the stack.
pub(crate) async fn prune(call: Call) -> Answer {
    let filters = call.filters(&["label", "label!", "until"])?;
    let until = filters.time("until")?;
    let is_unused = |found: &Container<'_>| {
        (found.is_standalone() || filters.names_project(&found.view.task.service.stack))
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
    let remove = async |view: &TaskView| {
        let bytes = call.written_bytes(view).await;
        call.remove_task(view)
            .await
            .ok()
            .map(|()| (ids::container(view.task.id), bytes))
    };
    let (deleted, bytes): (Vec<_>, Vec<_>) =
        futures_util::future::join_all(Vec::from_iter(unused.iter().map(remove)))
            .await
            .into_iter()
            .flatten()
            .unzip();
    ok(json!({"ContainersDeleted": deleted, "SpaceReclaimed": bytes.iter().sum::<u64>()}))
}

/// Checks a new name for a container.
pub(crate) fn free_name(call: &Call, text: &str) -> Result<String> {
    let name = text.strip_prefix('/').unwrap_or(text);
    check_name("container", name)?;
    match call
        .view()
        .containers(None)
        .find(|other| other.name() == name && !other.service.removing)
    {
        None => Ok(name.to_owned()),
        Some(other) => Err(Error::conflict(format!(
            "Conflict. The container name \"/{name}\" is already in use by container \"{}\". You have to remove (or rename) that \
             container to be able to reuse that name.",
            other.id()
        ))),
    }
}

/// Reads `RestartPolicy` as the attribute `restart`.
pub(crate) fn restart_policy(fields: &mut Fields, auto_remove: bool) -> Result<Option<String>> {
    let mut policy = fields.object("RestartPolicy")?;
    let (name, retries) = (
        policy.text("Name")?,
        policy.get::<u32>("MaximumRetryCount")?,
    );
    policy.finish()?;
    match (name.as_str(), retries) {
        ("", 0) => Ok(None),
        ("no", 0) => Ok(Some(name)),
        _ if auto_remove => Err(Error::invalid(
            "can't create 'AutoRemove' container with restart policy",
        )),
        ("always" | "unless-stopped" | "on-failure", 0) => Ok(Some(name)),
        ("on-failure", _) => Ok(Some(format!("{name}:{retries}"))),
        (_, 0) => Err(Error::invalid(format!(
            "invalid restart policy: unknown policy '{name}'"
        ))),
        _ => Err(Error::invalid(
            "invalid restart policy: maximum retry count can only be used with 'on-failure'",
        )),
    }
}
