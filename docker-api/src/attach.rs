//! Attaches a client to the main process of a container.

use api::node::{ExecStart, WindowSize};
use bytes::Bytes;
use cluster::ContainerState;
use http::StatusCode;
use serde_json::Value;

use crate::call::{Call, produce, status};
use crate::error::{Answer, Error, Result};
use crate::limits::STREAM_PARTS;
use crate::logs::Selection;
use crate::model::execs::Streams;
use crate::model::ids;
use crate::relay::{Keyboard, detach_keys, inputs, relay};

/// Reads the rows and columns of a `ConsoleSize`.
pub(crate) fn console_size(value: &Value) -> Option<WindowSize> {
    let [rows, columns] = serde_json::from_value(value.clone()).ok()?;
    (rows > 0).then_some(WindowSize { rows, columns })
}

pub(crate) fn requested_size(call: &Call) -> Result<WindowSize> {
    let number = |name| {
        call.parsed(name)?
            .ok_or_else(|| Error::invalid(format!("the parameter `{name}` is missing")))
    };
    Ok(WindowSize {
        rows: number("h")?,
        columns: number("w")?,
    })
}

/// Answers only when the client is attached, because it starts the container next.
pub(crate) async fn attach(call: Call) -> Answer {
    let view = call.task()?;
    let (task, compose) = (&view.task, &view.task.spec.compose);
    if task
        .container()
        .is_some_and(|status| status.state == ContainerState::Paused)
    {
        return Err(Error::conflict(format!(
            "container {} is paused, unpause the container before attach",
            ids::container(task.id)
        )));
    }
    let streams = Streams {
        stdout: call.flag("stdout"),
        stderr: call.flag("stderr"),
        tty: compose.tty,
    };
    let request = task.spec.standalone();
    let start = ExecStart {
        task: task.id.to_string(),
        tty: compose.tty,
        stdin: call.flag("stdin") && compose.stdin_open,
        before_start: !task.is_alive(),
        size: request
            .and_then(|request| console_size(request.host_config.get("ConsoleSize")?))
            .filter(|_| !task.is_alive()),
        keeps_stdin: request
            .is_none_or(|request| request.config.get("StdinOnce") != Some(&Value::Bool(true))),
        ..ExecStart::default()
    };
    let escape = detach_keys(call.text("detachKeys"), compose.tty)?;
    let mut client = call.client_at(&view).await?;
    let (has_stdin, (process, input)) = (start.stdin, inputs(start));
    let live = match call.flag("stream") {
        true => Some(
            client
                .node
                .attach(client.request(input))
                .await?
                .into_inner(),
        ),
        false => None,
    };
    let earlier = call.flag("logs").then(|| Selection::until_now(streams));
    call.record(task.id, "attach", &[]);
    let (api, task) = (call.api.clone(), task.id);
    let output = produce(
        STREAM_PARTS,
        |_| Bytes::new(),
        |sink| async move {
            if let Some(earlier) = earlier {
                earlier.send(&api, client, task, "", &sink).await?;
            }
            let Some(mut live) = live else { return Ok(()) };
            while let Some(output) = live.message().await? {
                if let Some(frame) = streams.frame_of(&output) {
                    sink.send(frame).await?;
                }
            }
            Ok(())
        },
    );
    relay(
        &call,
        streams,
        output,
        has_stdin.then_some(Keyboard { process, escape }),
    )
}

/// An attachment sets the size of the terminal, so a short one is enough.
pub(crate) async fn resize(call: Call) -> Answer {
    let view = call.running_task()?;
    let start = ExecStart {
        task: view.task.id.to_string(),
        size: Some(requested_size(&call)?),
        ..ExecStart::default()
    };
    let mut client = call.client_at(&view).await?;
    client.node.attach(client.request(inputs(start).1)).await?;
    status(StatusCode::OK)
}
