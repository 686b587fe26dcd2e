//! Calls the program `git`, with a cleared environment and with limits for time and output. It asks no questions.

use std::io;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncRead, AsyncReadExt};

/// Bytes that one call may print.
pub const OUTPUT_BYTES: u64 = 64 << 20;
/// Bytes of messages that one call may print.
const MESSAGES_BYTES: u64 = 64 << 10;
/// The variables of the engine that `git` and other programs get.
pub const INHERITED: [&str; 9] = [
    "PATH",
    "http_proxy",
    "https_proxy",
    "no_proxy",
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "NO_PROXY",
    "SSL_CERT_FILE",
    "SSL_CERT_DIR",
];

/// Returns the flag with which `git init` creates a repository that can hold an object, if the text is the id of one.
#[must_use]
pub fn object_format(id: &str) -> Option<&'static str> {
    match id.len() {
        _ if !id.bytes().all(|byte| byte.is_ascii_hexdigit()) => None,
        40 => Some("--object-format=sha1"),
        64 => Some("--object-format=sha256"),
        _ => None,
    }
}

/// A failed call.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("`git` is not installed")]
    Missing,
    #[error("cannot run `git`: {0}")]
    Io(#[from] io::Error),
    #[error("the server did not respond within {} s", .0.as_secs())]
    Late(Duration),
    #[error("the server's response exceeds the limit of {0} bytes")]
    TooLong(u64),
    /// Holds the messages of `git`.
    #[error("{0}")]
    Failed(String),
}

/// Returns a call of `git` in a directory, whose output goes to a pipe.
pub fn command(directory: &Path, args: &[&str]) -> Command {
    let mut command = Command::new("git");
    command.args(args).current_dir(directory).env_clear();
    command.envs(std::env::vars_os().filter(|(name, _)| INHERITED.iter().any(|own| name == own)));
    for name in ["no_proxy", "NO_PROXY"] {
        if let Ok(exceptions) = std::env::var(name) {
            // libcurl knows no wildcards, but a leading dot covers the subdomains too.
            command.env(name, exceptions.replace("*.", "."));
        }
    }
    command.env("GIT_TERMINAL_PROMPT", "0").env("LC_ALL", "C");
    command.stdin(Stdio::null()).stderr(Stdio::null());
    command.stdout(Stdio::piped());
    command
}

/// Runs a call, and returns its output.
pub async fn run(command: Command, timeout: Duration) -> Result<String, Error> {
    let mut command = tokio::process::Command::from(command);
    let mut group = match command.stderr(Stdio::piped()).process_group(0).spawn() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(Error::Missing),
        child => Group(child?),
    };
    let finish = async {
        let output = read(group.0.stdout.take(), OUTPUT_BYTES);
        let messages = read(group.0.stderr.take(), MESSAGES_BYTES);
        let (output, messages) = tokio::try_join!(output, messages)?;
        match group.0.wait().await?.success() {
            true => Ok(output),
            false => Err(Error::Failed(messages)),
        }
    };
    let result = tokio::time::timeout(timeout, finish).await;
    result.map_err(|_| Error::Late(timeout))?
}

async fn read(pipe: Option<impl AsyncRead + Unpin>, limit: u64) -> Result<String, Error> {
    let mut bytes = Vec::new();
    if let Some(pipe) = pipe
        && pipe.take(limit).read_to_end(&mut bytes).await? as u64 == limit
    {
        return Err(Error::TooLong(limit));
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Kills `git` and its helpers if the call is abandoned.
struct Group(tokio::process::Child);

impl Drop for Group {
    fn drop(&mut self) {
        if let Some(group) = self.0.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
            // The processes may have exited by themselves.
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}
