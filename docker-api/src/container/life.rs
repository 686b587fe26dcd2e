//! Starts, stops, renames and removes containers, and waits for them.

use api::node::{PauseRequest, SignalRequest};
use cluster::view::TaskView;
use cluster::{ContainerAction, ContainerState, RunAction};
use http::StatusCode;
use serde_json::json;

use super::change::{SIGKILL, at_once};
use super::{Container, id};
use crate::call::{Call, json_stream, no_content, ok, status};
use crate::error::{Answer, Error};
use crate::view::View;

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
    let remove = async |view: &TaskView| {
        let bytes = call.written_bytes(view).await;
        call.remove_task(view)
            .await
            .ok()
            .map(|()| (id(view.task.id), bytes))
    };
    let (deleted, bytes): (Vec<_>, Vec<_>) =
        futures_util::future::join_all(Vec::from_iter(unused.iter().map(remove)))
            .await
            .into_iter()
            .flatten()
            .unzip();
    ok(json!({"ContainersDeleted": deleted, "SpaceReclaimed": bytes.iter().sum::<u64>()}))
}
