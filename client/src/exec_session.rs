//! A session with a process in a container: sends input, terminal size and signals; receives output and the exit code.

use api::node::{ExecInput, ExecOutput, ExecStart, WindowSize, exec_input, exec_output};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use crate::client::{self, Client};
use crate::failure::{Context, Failure, Outcome};
use crate::limits;

/// Number of messages that are buffered on the way to the process.
const QUEUE: usize = 16;
/// The exit code after Ctrl-C.
const INTERRUPTED: u8 = 130;
/// Without a terminal in the container, this many Ctrl-C end the command even if the process ignores them.
const INTERRUPTS: u32 = 3;

/// The kind of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Runs a new process.
    Exec,
    /// Attaches to the main process.
    Attach,
}

/// The user's side of a session.
pub trait Console {
    /// Keeps the terminal in raw mode until it is dropped.
    type Raw;

    /// Switches to raw mode, which passes on all keys.
    fn raw(&self) -> Outcome<Self::Raw>;

    /// Returns the size of the terminal, if there is one.
    fn size(&self) -> Option<WindowSize>;

    /// Returns the input of the user.
    fn input(&self) -> impl AsyncRead + Send + Unpin + 'static;

    /// Shows what the process wrote to its standard output.
    fn stdout(&self, bytes: &[u8]);

    /// Shows what the process wrote to its standard error.
    fn stderr(&self, bytes: &[u8]);
}

/// An open session.
pub struct Session {
    client: Client,
    kind: Kind,
    start: ExecStart,
    to: mpsc::Sender<ExecInput>,
    from: Streaming<ExecOutput>,
}

impl Session {
    /// Opens a session. With [`Kind::Exec`], this starts the process; with [`Kind::Attach`], it may start later.
    pub async fn open(client: &Client, kind: Kind, start: ExecStart) -> Outcome<Self> {
        let mut client = client.clone();
        let (to, receiver) = mpsc::channel(QUEUE);
        send(&to, exec_input::Kind::Start(start.clone())).await;
        let input = ReceiverStream::new(receiver);
        let mut from = match kind {
            Kind::Exec => client.exec(input).await?,
            Kind::Attach => client.attach(input).await?,
        };
        match next(&mut from).await? {
            Some(exec_output::Kind::Started(_)) => Ok(Self {
                client,
                kind,
                start,
                to,
                from,
            }),
            Some(exec_output::Kind::Failed(failed)) => Err(cannot_run(failed.code, &failed.reason)),
            _ => Err(Failure::new(
                "the engine stopped before the command started",
            )),
        }
    }

    /// Runs the session until the process exits, and returns the exit code.
    pub async fn run_to_exit(self, console: &impl Console) -> Outcome<i32> {
        let ended = self.run_or_detach(console, &[], true).await?;
        ended.ok_or_else(|| Failure::new("the session was detached"))
    }

    /// Like [`Session::run_to_exit`], but returns `None` when the user types the detach keys. The process keeps running
    /// then. With `signals`, signals to this program are forwarded.
    pub async fn run_or_detach(
        mut self,
        console: &impl Console,
        keys: &[u8],
        signals: bool,
    ) -> Outcome<Option<i32>> {
        let raw_terminal = if self.start.tty && self.start.stdin {
            Some(console.raw()?)
        } else {
            None
        };
        let (detach, mut detached) = mpsc::channel(1);
        if self.start.stdin {
            host_ops::task::spawn(read_input(
                console.input(),
                self.to.clone(),
                keys.to_vec(),
                detach,
            ));
        }
        // If signals are not forwarded, Ctrl-C ends this program.
        let signals = if signals {
            Some(Signals::listen(self.kind)?)
        } else {
            None
        };
        let forwarded = async {
            match signals {
                Some(signals) => {
                    signals
                        .forward(console, &mut self.client, self.kind, &self.start, &self.to)
                        .await
                }
                None => std::future::pending().await,
            }
        };
        let result = tokio::select! {
            result = receive(console, &mut self.from) => result.map(Some),
            end = forwarded => Err(end),
            Some(()) = detached.recv() => Ok(None),
        };
        drop(raw_terminal);
        result
    }
}

async fn send(to: &mpsc::Sender<ExecInput>, kind: exec_input::Kind) -> bool {
    to.send(ExecInput { kind: Some(kind) }).await.is_ok()
}

async fn read_input(
    mut stdin: impl AsyncRead + Unpin,
    to: mpsc::Sender<ExecInput>,
    keys: Vec<u8>,
    detach: mpsc::Sender<()>,
) {
    let mut buffer = vec![0; limits::INPUT_BYTES];
    let mut typed = DetachKeys { keys, matched: 0 };
    loop {
        match stdin.read(&mut buffer).await {
            Ok(0) | Err(_) => {
                send(&to, exec_input::Kind::StdinClosed(true)).await;
                return;
            }
            Ok(length) => {
                let (bytes, detached) = typed.take(&buffer[..length]);
                if !bytes.is_empty() && !send(&to, exec_input::Kind::Stdin(bytes)).await {
                    return;
                }
                if detached {
                    // This fails if the process has just exited.
                    let _ = detach.send(()).await;
                    return;
                }
            }
        }
    }
}

/// Recognizes the detach keys in the input.
struct DetachKeys {
    keys: Vec<u8>,
    /// Number of detach keys at the end of the input so far.
    matched: usize,
}

impl DetachKeys {
    /// Returns the input to pass on, and whether the detach keys are complete. The first keys are held back until another
    /// key follows.
    fn take(&mut self, input: &[u8]) -> (Vec<u8>, bool) {
        if self.keys.is_empty() {
            return (input.to_vec(), false);
        }
        let mut passed_on = Vec::with_capacity(input.len());
        for byte in input {
            if *byte != self.keys[self.matched] {
                passed_on.extend_from_slice(&self.keys[..self.matched]);
                self.matched = 0;
            }
            if *byte == self.keys[self.matched] {
                self.matched += 1;
                if self.matched == self.keys.len() {
                    return (passed_on, true);
                }
            } else {
                passed_on.push(*byte);
            }
        }
        (passed_on, false)
    }
}

/// Parses detach keys like `ctrl-p,ctrl-q` or `a`.
pub fn detach_keys(text: &str) -> Outcome<Vec<u8>> {
    let key = |name: &str| match name
        .strip_prefix("ctrl-")
        .map(str::as_bytes)
        .unwrap_or(name.as_bytes())
    {
        [letter] if name.len() == 1 => Some(*letter),
        [letter @ (b'a'..=b'z' | b'@' | b'[' | b'\\' | b']' | b'^' | b'_')] => {
            Some(letter.to_ascii_uppercase() - b'@')
        }
        _ => None,
    };
    text.split(',')
        .map(|name| {
            key(name).ok_or_else(|| {
                Failure::new(format!("`{name}` is not a key"))
                    .hint("use single characters or `ctrl-LETTER`, separated by commas")
            })
        })
        .collect()
}

/// The signals that are forwarded to the main process of a container. As in Docker, they end the client of a command
/// instead, and the command continues.
struct Signals {
    window: Signal,
    interrupt: Signal,
    terminate: Signal,
    quit: Signal,
    /// A command keeps the inherited handling, so that `nohup` works.
    hangup: Option<Signal>,
}

impl Signals {
    fn listen(session: Kind) -> Outcome<Self> {
        let listen = |kind| signal(kind).doing(|| "cannot listen for signals".to_owned());
        Ok(Self {
            window: listen(SignalKind::window_change())?,
            interrupt: listen(SignalKind::interrupt())?,
            terminate: listen(SignalKind::terminate())?,
            quit: listen(SignalKind::quit())?,
            hangup: (session == Kind::Attach)
                .then(|| listen(SignalKind::hangup()))
                .transpose()?,
        })
    }

    /// Forwards signals, and changes of the terminal size. Returns when a signal ends this program.
    async fn forward(
        mut self,
        console: &impl Console,
        client: &mut Client,
        kind: Kind,
        start: &ExecStart,
        to: &mpsc::Sender<ExecInput>,
    ) -> Failure {
        let mut interrupts = 0;
        loop {
            let number = tokio::select! {
                _ = self.window.recv() => {
                    if let Some(size) = console.size().filter(|_| start.tty) {
                        send(to, exec_input::Kind::Resize(size)).await;
                    }
                    continue;
                }
                _ = self.interrupt.recv() => SignalKind::interrupt(),
                _ = self.terminate.recv() => SignalKind::terminate(),
                _ = self.quit.recv() => SignalKind::quit(),
                Some(()) = async { self.hangup.as_mut()?.recv().await } => SignalKind::hangup(),
            };
            interrupts += u32::from(number == SignalKind::interrupt());
            if interrupts == INTERRUPTS {
                return Failure::Exit(INTERRUPTED);
            }
            let number = number.as_raw_value();
            if kind == Kind::Exec {
                return Failure::Exit(u8::try_from(128 + number).unwrap_or(INTERRUPTED));
            }
            // A separate request does not wait behind input that the process may never read. It fails if the process has exited.
            drop(client.signal(&start.task, number).await);
        }
    }
}

async fn next(output: &mut Streaming<ExecOutput>) -> Outcome<Option<exec_output::Kind>> {
    loop {
        let message = output
            .message()
            .await
            .map_err(|status| client::refusal("cannot run the command", &status))?;
        match message {
            None => return Ok(None),
            Some(ExecOutput { kind: Some(kind) }) => return Ok(Some(kind)),
            Some(ExecOutput { kind: None }) => {}
        }
    }
}

async fn receive(console: &impl Console, output: &mut Streaming<ExecOutput>) -> Outcome<i32> {
    loop {
        match next(output).await? {
            Some(exec_output::Kind::Stdout(bytes)) => console.stdout(&bytes),
            Some(exec_output::Kind::Stderr(bytes)) => console.stderr(&bytes),
            Some(exec_output::Kind::ExitCode(code)) => return Ok(code),
            Some(exec_output::Kind::Failed(failed)) => {
                return Err(cannot_run(failed.code, &failed.reason));
            }
            Some(exec_output::Kind::Started(_)) => {}
            None => {
                return Err(Failure::new(
                    "the engine stopped while the command was running",
                ));
            }
        }
    }
}

/// Creates the failure for a command that cannot start. As in a shell, the exit code is 127 or 126.
fn cannot_run(code: i32, reason: &str) -> Failure {
    Failure::new("cannot run the command")
        .because(&std::io::Error::other(reason.to_owned()))
        .code(u8::try_from(code).unwrap_or(1))
}

/// Converts the exit code of a process to the result of this program.
pub fn exit_with(code: i32) -> Outcome {
    match code {
        0 => Ok(()),
        code => Err(Failure::Exit(u8::try_from(code).unwrap_or(1))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detach_keys_are_found_and_all_other_input_is_passed_on() {
        let keys = detach_keys("ctrl-p,ctrl-q").unwrap();
        assert_eq!(keys, [16, 17]);
        let check = |inputs: &[&[u8]], expect: &[u8], detached: bool| {
            let mut typed = DetachKeys {
                keys: keys.clone(),
                matched: 0,
            };
            let mut all = Vec::new();
            let mut done = false;
            for input in inputs {
                let (bytes, end) = typed.take(input);
                all.extend(bytes);
                done |= end;
            }
            assert_eq!((all.as_slice(), done), (expect, detached), "{inputs:?}");
        };
        check(&[b"ab"], b"ab", false);
        check(&[&[b'a', 16, 17, b'b']], b"a", true);
        check(&[&[16], &[17]], b"", true);
        check(&[&[16], b"x"], &[16, b'x'], false);
        check(&[&[16, 16, 17]], &[16], true);
        assert!(
            detach_keys("ctrl-").is_err()
                && detach_keys("alt-x").is_err()
                && detach_keys("").is_err()
        );
        assert_eq!(detach_keys("a,ctrl-[").unwrap(), [b'a', 27]);
    }
}
