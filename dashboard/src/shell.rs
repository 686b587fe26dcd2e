//! Joins a WebSocket to a shell in a container.
//!
//! Binary messages carry the bytes of the terminal. The page's texts are `ROWS COLUMNS` after a resize, and an empty one for each
//! message that it has drawn. The only text to the page says why the shell has ended.

use std::sync::Arc;

use api::node::exec_input::Kind as Input;
use api::node::exec_output::Kind as Output;
use api::node::{ExecInput, ExecOutput, ExecStart, WindowSize};
use axum::Extension;
use axum::extract::RawQuery;
use axum::extract::ws::{Message, WebSocket, WebSocketUpgrade};
use axum::response::Response;
use client::failure::{Context, Failure, Outcome};
use client::project::Stack;
use futures_util::{SinkExt, Stream, StreamExt};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tokio_stream::wrappers::ReceiverStream;

use crate::limits::{
    SHELL_BACKLOG, SHELL_FLUSH, SHELL_INPUTS, SHELL_MESSAGE_BYTES, SHELL_QUIET, SHELLS,
};
use crate::{Fields, Ui};

/// The byte of Ctrl-C.
const INTERRUPT: u8 = 3;
const COMMAND: [&str; 3] = [
    "sh",
    "-c",
    "command -v bash >/dev/null && exec bash; exec sh",
];

pub(crate) async fn open(
    Extension(ui): Extension<Arc<Ui>>,
    RawQuery(query): RawQuery,
    upgrade: WebSocketUpgrade,
) -> Response {
    let upgrade = upgrade
        .max_message_size(SHELL_MESSAGE_BYTES)
        .max_frame_size(SHELL_MESSAGE_BYTES);
    upgrade.on_upgrade(async move |mut socket| {
        let end = run(&ui, &Fields::parse(&query.unwrap_or_default()), &mut socket).await;
        // The page may have left.
        let _ = socket
            .send(end.unwrap_or_else(Failure::in_one_line).into())
            .await;
        let _ = socket.close().await;
        // Unread messages would reset the connection, and with it the last output.
        let _ = timeout(crate::limits::LINGER, socket.count()).await;
    })
}

fn size(text: &str) -> Option<WindowSize> {
    let (rows, columns) = text.split_once(' ')?;
    Some(WindowSize {
        rows: rows.parse().ok()?,
        columns: columns.parse().ok()?,
    })
}

fn start_in(task: cluster::TaskId, query: &Fields) -> Input {
    Input::Start(ExecStart {
        task: task.to_string(),
        args: COMMAND.map(str::to_owned).into(),
        env: vec!["TERM=xterm-256color".to_owned()],
        tty: true,
        size: size(query.get("size")),
        stdin: true,
        ..ExecStart::default()
    })
}

/// Returns a sentence about the end. The node kills the shell when this returns.
async fn run(ui: &Ui, query: &Fields, socket: &mut WebSocket) -> Outcome<String> {
    let _permit = ui
        .shells
        .try_acquire()
        .map_err(|_| Failure::new(format!("{SHELLS} shells are open; close one")))?;
    let stack = Stack {
        name: query.get("stack").to_owned(),
        ..Stack::default()
    };
    let view = ui.client()?.stack(&stack.name).await?;
    let (service, slot) = (query.get("service"), query.get("slot").parse().ok());
    let task = client::pick::running(&stack, view.as_ref(), service, slot)?;
    let start = start_in(task.task.id, query);
    let (inputs, rest) = mpsc::channel(SHELL_INPUTS);
    let all = tokio_stream::once(start).chain(ReceiverStream::new(rest));
    let mut outputs = ui
        .client()?
        .at(task)
        .await?
        .exec(all.map(|kind| ExecInput { kind: Some(kind) }))
        .await?;
    let (mut undrawn, mut after_flush) = (0_usize, None);
    loop {
        tokio::select! {
            message = socket.recv() => {
                let input = match message {
                    Some(Ok(Message::Binary(keys))) if *keys == [INTERRUPT] && undrawn >= SHELL_BACKLOG => {
                        after_flush = interrupt(&inputs, &mut outputs).await;
                        None
                    }
                    Some(Ok(Message::Binary(keys))) => Some(Input::Stdin(keys.into())),
                    Some(Ok(Message::Text(text))) => {
                        undrawn = undrawn.saturating_sub(text.is_empty().into());
                        size(&text).map(Input::Resize)
                    }
                    Some(Ok(_)) => None,
                    _ => {
                        // A command that is killed together with its shell would become a zombie in many containers.
                        interrupt(&inputs, &mut outputs).await;
                        return Ok(String::new());
                    }
                };
                // Waiting here would also hold back the page's receipts, and the news that it has left.
                if let Some(input) = input && let Err(mpsc::error::TrySendError::Full(_)) = inputs.try_send(input) {
                    return Err(Failure::new("the shell was closed, because it does not read its input"));
                }
            }
            output = next_output(&mut after_flush, &mut outputs), if undrawn < SHELL_BACKLOG => {
                match output.map_err(|status| client::refusal("the shell has ended", &status))?.and_then(|own| own.kind) {
                    Some(Output::Stdout(bytes) | Output::Stderr(bytes)) => {
                        undrawn += 1;
                        socket.send(bytes.into()).await.doing(|| "cannot reach the page".to_owned())?;
                    }
                    Some(Output::Started(_)) => {}
                    Some(Output::ExitCode(code)) => return Ok(format!("The shell has exited with code {code}.")),
                    Some(Output::Failed(own)) if own.code == 127 => return Ok("This image has no shell.".to_owned()),
                    Some(Output::Failed(own)) => return Ok(own.reason),
                    None => return Ok("The engine has stopped.".to_owned()),
                }
            }
        }
    }
}

async fn next_output<E>(
    held: &mut Option<ExecOutput>,
    outputs: &mut (impl Stream<Item = Result<ExecOutput, E>> + Unpin),
) -> Result<Option<ExecOutput>, E> {
    match held.take() {
        Some(output) => Ok(Some(output)),
        None => outputs.next().await.transpose(),
    }
}

/// Types Ctrl-C, and discards the output that is still on its way, as a terminal does. Returns the last message, which
/// usually has the prompt.
async fn interrupt<E>(
    inputs: &mpsc::Sender<Input>,
    outputs: &mut (impl Stream<Item = Result<ExecOutput, E>> + Unpin),
) -> Option<ExecOutput> {
    inputs.try_send(Input::Stdin(vec![INTERRUPT])).ok()?;
    let (end, mut last) = (Instant::now() + SHELL_FLUSH, None);
    while Instant::now() < end
        && let Ok(Some(Ok(output))) = timeout(SHELL_QUIET, outputs.next()).await
    {
        last = Some(output);
    }
    last
}
