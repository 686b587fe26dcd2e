//! Runs commands in containers, and attaches users to main processes.

use api::node::exec_input::Kind as Input;
use api::node::exec_output::Kind as Output;
use api::node::{ExecFailed, ExecInput, ExecOutput, ExecStart, WindowSize};
use cluster::TaskId;
use runtime::{AttachInput, ExecConfig, Exit, TtySize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::Answers;
use crate::backend::{Attached, Command, Containers, ExecEvent, Input as Stdin};
use crate::limits::{READ_BYTES, STREAM_PARTS};

type Answer = Result<ExecOutput, Status>;

/// The size of a terminal if the client gives none.
const DEFAULT_SIZE: TtySize = TtySize { rows: 24, cols: 80 };

/// Ctrl-D.
const END_OF_INPUT: &[u8] = b"\x04";

/// Runs a command. If the client disconnects, the command is killed, unless it is detached or outlives the client.
pub(super) async fn exec(
    runtime: Containers,
    mut input: Streaming<ExecInput>,
) -> Result<Answers<ExecOutput>, Status> {
    let start = first(&mut input).await?;
    let task = task_id(&start.task)?;
    let (detached, outlives_client, has_terminal) =
        (start.detached, start.outlives_client, start.tty);
    let _moving = runtime.moving(&task).await;
    if runtime.is_paused(&task) {
        return Err(Status::failed_precondition("the container is paused"));
    }
    let session = runtime.exec(&task, config(start)).await;
    let (answers, stream) = mpsc::channel(STREAM_PARTS);
    match session {
        // The channel is new and has room, here and below.
        Ok(_) if detached => drop(answers.try_send(answer(Output::Started(true)))),
        Ok(mut command) => {
            host_ops::task::spawn(async move {
                let mut client = Client::new(input, command.stdin());
                let has_ended = serve(&mut *command, &mut client, &answers).await;
                if outlives_client && !has_ended {
                    run_alone(&mut *command, client, has_terminal).await;
                }
            });
        }
        // As in a shell, a missing command is reported as an exit code, with the reason.
        Err(runtime::Error::Command { code, reason }) => {
            let _ = answers.try_send(answer(Output::Failed(ExecFailed { code, reason })));
        }
        Err(error) => return Err(status(&error)),
    }
    Ok(Box::pin(ReceiverStream::new(stream)))
}

/// Forwards input and output. Returns whether the command has ended before the client disconnected.
async fn serve(
    command: &mut dyn Command,
    client: &mut Client,
    answers: &mpsc::Sender<Answer>,
) -> bool {
    if answers.send(answer(Output::Started(true))).await.is_err() {
        return false;
    }
    loop {
        tokio::select! {
            event = command.next() => {
                let last = is_last(&event);
                if answers.send(to_answer(event)).await.is_err() || last {
                    return last;
                }
            }
            request = client.next() => match request {
                ClientRequest::Resize(size) => drop(command.resize(size)),
                ClientRequest::Signal(number) => command.signal(number),
                ClientRequest::Disconnected => return false,
            },
            () = answers.closed() => return false,
        }
    }
}

/// Ends the input of a command, and discards its output until it exits.
async fn run_alone(command: &mut dyn Command, client: Client, has_terminal: bool) {
    let end_input = async move {
        let Client { stdin, .. } = client;
        // A shell would otherwise wait for the next line as long as the container runs.
        if let Some(mut terminal) = stdin.filter(|_| has_terminal) {
            let _ = terminal.write_all(END_OF_INPUT).await;
        }
        std::future::pending().await
    };
    tokio::select! {
        () = end_input => {}
        () = async { while !is_last(&command.next().await) {} } => {}
    }
}

fn is_last(event: &runtime::Result<ExecEvent>) -> bool {
    matches!(event, Ok(ExecEvent::Ended(_)) | Err(_))
}

/// Connects a client to the main process of a container, which continues when the client
/// disconnects.
pub(super) async fn attach(
    runtime: Containers,
    mut input: Streaming<ExecInput>,
) -> Result<Answers<ExecOutput>, Status> {
    let start = first(&mut input).await?;
    let task = task_id(&start.task)?;
    let size = start.size.as_ref().map(tty_size);
    let stdin = match (start.stdin, start.keeps_stdin) {
        (false, _) => AttachInput::None,
        (true, false) => AttachInput::Whole,
        (true, true) => AttachInput::Part,
    };
    let attached = runtime.attach(&task, stdin, size, start.before_start).await;
    let attached = attached.map_err(|error| status(&error))?;
    let end = runtime.wait_exit(&task).map_err(|error| status(&error))?;
    let (answers, stream) = mpsc::channel(STREAM_PARTS);
    host_ops::task::spawn(async move {
        if follow(runtime, task, attached, input, &answers)
            .await
            .is_some()
        {
            let last = match end.await {
                Ok(Exit {
                    code,
                    error: Some(reason),
                    ..
                }) => answer(Output::Failed(ExecFailed { code, reason })),
                Ok(exit) => answer(Output::ExitCode(exit.code)),
                Err(error) => Err(status(&error)),
            };
            // The client may have disconnected.
            let _ = answers.send(last).await;
        }
    });
    Ok(Box::pin(ReceiverStream::new(stream)))
}

/// Forwards input and output until the process exits. Returns `None` if the client disconnects
/// first.
async fn follow(
    runtime: Containers,
    task: String,
    mut attached: Attached,
    input: Streaming<ExecInput>,
    answers: &mpsc::Sender<Answer>,
) -> Option<()> {
    let mut client = Client::new(input, attached.stdin.take());
    let (mut out, mut err) = (vec![0; READ_BYTES], vec![0; READ_BYTES]);
    let (mut out_open, mut err_open) = (true, true);
    answers.send(answer(Output::Started(true))).await.ok()?;
    while out_open || err_open {
        let event = tokio::select! {
            read = attached.stdout.read(&mut out), if out_open => match read {
                Ok(count) if count > 0 => Output::Stdout(out[..count].to_vec()),
                _ => { out_open = false; continue }
            },
            read = attached.stderr.read(&mut err), if err_open => match read {
                Ok(count) if count > 0 => Output::Stderr(err[..count].to_vec()),
                _ => { err_open = false; continue }
            },
            request = client.next() => {
                match request {
                    // A container that has just exited has no process and no terminal.
                    ClientRequest::Resize(size) => drop(runtime.resize(&task, size).await),
                    ClientRequest::Signal(number) => drop(runtime.signal(&task, number).await),
                    ClientRequest::Disconnected => return None,
                }
                continue;
            }
            () = answers.closed() => return None,
        };
        answers.send(answer(event)).await.ok()?;
    }
    Some(())
}

/// The client of a process, with input that the process has not read yet.
struct Client {
    messages: Streaming<ExecInput>,
    input_open: bool,
    stdin: Option<Stdin>,
    unwritten: Vec<u8>,
}

/// A message from the client, other than input.
enum ClientRequest {
    Resize(TtySize),
    Signal(i32),
    /// The client disconnected.
    Disconnected,
}

impl Client {
    fn new(messages: Streaming<ExecInput>, stdin: Option<Stdin>) -> Client {
        Client {
            messages,
            input_open: true,
            stdin,
            unwritten: Vec::new(),
        }
    }

    /// Forwards input until the client sends something else. Output can be read meanwhile, because
    /// a process that waits for that reads no input. Cancel safe.
    async fn next(&mut self) -> ClientRequest {
        loop {
            if !self.unwritten.is_empty() {
                self.write().await;
                continue;
            }
            if !self.input_open {
                return std::future::pending().await;
            }
            match self.messages.message().await {
                Ok(Some(ExecInput { kind: Some(kind) })) => match kind {
                    Input::Stdin(bytes) => self.unwritten = bytes,
                    Input::StdinClosed(_) => self.stdin = None,
                    Input::Resize(size) => return ClientRequest::Resize(tty_size(&size)),
                    // Only clients of release 0.5 send this.
                    Input::Signal(number) => {
                        return ClientRequest::Signal(i32::try_from(number).unwrap_or_default());
                    }
                    Input::Start(_) => {}
                },
                Ok(Some(ExecInput { kind: None })) => {}
                Ok(None) => (self.input_open, self.stdin) = (false, None),
                Err(_) => return ClientRequest::Disconnected,
            }
        }
    }

    /// Writes input to the process. If it does not read its input any longer, the rest is dropped.
    async fn write(&mut self) {
        let written = match &mut self.stdin {
            Some(stream) => stream.write(&self.unwritten).await,
            None => Ok(0),
        };
        match written {
            Ok(count) if count > 0 => drop(self.unwritten.drain(..count)),
            _ => {
                self.stdin = None;
                self.unwritten.clear();
            }
        }
    }
}

async fn first(input: &mut Streaming<ExecInput>) -> Result<ExecStart, Status> {
    match input.message().await? {
        Some(ExecInput {
            kind: Some(Input::Start(start)),
        }) => Ok(start),
        _ => Err(Status::invalid_argument(
            "the first message must start a command",
        )),
    }
}

/// Parses the id of a task.
pub(super) fn task_id(text: &str) -> Result<String, Status> {
    let bad = |_| Status::invalid_argument(format!("`{text}` is not the id of a task"));
    text.parse::<TaskId>().map(|id| id.to_string()).map_err(bad)
}

fn config(start: ExecStart) -> ExecConfig {
    let pair = |line: String| match line.split_once('=') {
        Some((name, value)) => (name.to_owned(), value.to_owned()),
        None => (line, String::new()),
    };
    ExecConfig {
        args: start.args,
        env: start.env.into_iter().map(pair).collect(),
        user: start.user,
        working_dir: start.working_dir,
        tty: start
            .tty
            .then(|| start.size.as_ref().map_or(DEFAULT_SIZE, tty_size)),
        stdin: start.stdin,
        privileged: start.privileged,
        timeout_ms: None,
        detached: start.detached,
    }
}

fn tty_size(size: &WindowSize) -> TtySize {
    let clamp = |value: u32| u16::try_from(value).unwrap_or(u16::MAX);
    TtySize {
        rows: clamp(size.rows),
        cols: clamp(size.columns),
    }
}

fn to_answer(event: runtime::Result<ExecEvent>) -> Answer {
    match event {
        Ok(ExecEvent::Stdout(bytes)) => answer(Output::Stdout(bytes)),
        Ok(ExecEvent::Stderr(bytes)) => answer(Output::Stderr(bytes)),
        Ok(ExecEvent::Ended(code)) => answer(Output::ExitCode(code)),
        Err(error) => Err(status(&error)),
    }
}

#[allow(clippy::unnecessary_wraps, reason = "the stream's items are results")]
fn answer(kind: Output) -> Answer {
    Ok(ExecOutput { kind: Some(kind) })
}

/// Converts an error of the runtime to a gRPC status.
pub(super) fn status(error: &runtime::Error) -> Status {
    let message = crate::chain(error);
    match error {
        runtime::Error::NotFound { .. } => Status::not_found(message),
        runtime::Error::NotRunning { .. } => Status::failed_precondition(message),
        runtime::Error::Invalid { .. } => Status::invalid_argument(message),
        _ => Status::internal(message),
    }
}
