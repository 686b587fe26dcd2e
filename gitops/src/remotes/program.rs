//! Calls the `git` program. It uses no configuration of the user, and asks no questions.

use std::io;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncRead, AsyncReadExt};

use super::error::CheckError;
use crate::limits::{GIT_MESSAGES_BYTES, GIT_OUTPUT_BYTES, GIT_TEXT_CHARS};

/// The variables of the engine that `git` gets.
const INHERITED: [&str; 8] = [
    "PATH",
    "http_proxy",
    "https_proxy",
    "no_proxy",
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "NO_PROXY",
    "SSL_CERT_FILE",
];
const FIXED: [(&str, &str); 6] = [
    ("GIT_DIR", "."),
    ("GIT_CONFIG_NOSYSTEM", "1"),
    ("GIT_TERMINAL_PROMPT", "0"),
    // A local repository could otherwise make `git` run commands of its owner.
    ("GIT_NO_LAZY_FETCH", "1"),
    ("GIT_ALLOW_PROTOCOL", "none"),
    ("LC_ALL", "C"),
];

/// Returns a call of `git` in a directory, without access to other repositories.
pub(super) fn git(directory: &Path, args: &[&str]) -> Command {
    let inherited = INHERITED
        .into_iter()
        .filter_map(|name| Some((name, std::env::var_os(name)?)));
    let mut command = Command::new("git");
    command.args(args).current_dir(directory);
    command.env_clear().envs(inherited).envs(FIXED);
    command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null());
    command
}

/// Runs a call, and returns its output. `explain` turns the messages of a failed call into its error.
pub(super) async fn run(
    command: Command,
    timeout: Duration,
    explain: impl FnOnce(&str) -> CheckError,
) -> Result<String, CheckError> {
    let mut command = tokio::process::Command::from(command);
    let child = command.stderr(Stdio::piped()).process_group(0).spawn();
    let mut group = Group(child.map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => {
            CheckError::new("the program `git` is missing").hint("install the package `git`")
        }
        _ => CheckError::new(format!("cannot start `git`: {error}")),
    })?);
    let finish = async {
        let output = read(group.0.stdout.take(), GIT_OUTPUT_BYTES);
        let (output, messages) =
            tokio::try_join!(output, read(group.0.stderr.take(), GIT_MESSAGES_BYTES))?;
        match group.0.wait().await?.success() {
            true => Ok(output),
            false => Err(explain(&messages)),
        }
    };
    let late = |_| {
        CheckError::of_server(format!(
            "the server did not answer within {} s",
            timeout.as_secs()
        ))
    };
    tokio::time::timeout(timeout, finish).await.map_err(late)?
}

async fn read(pipe: Option<impl AsyncRead + Unpin>, limit: u64) -> Result<String, CheckError> {
    let mut bytes = Vec::new();
    if let Some(pipe) = pipe
        && pipe.take(limit).read_to_end(&mut bytes).await? as u64 == limit
    {
        return Err(CheckError::of_server(format!(
            "the server's answer exceeds the limit of {limit} bytes"
        )));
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

/// Returns the cause among the messages of `git`.
pub(super) fn cause(messages: &str) -> String {
    let lines = || {
        messages
            .lines()
            .map(str::trim)
            .filter(|line| !line.is_empty())
    };
    let fatal = lines().find_map(|line| line.strip_prefix("fatal: "));
    // This text follows the message of `ssh`, which says more.
    let fatal = fatal.filter(|text| !text.starts_with("Could not read from remote"));
    let line = fatal.or_else(|| lines().next()).unwrap_or("`git` failed");
    let after_url = line
        .strip_prefix("unable to access '")
        .and_then(|rest| rest.split_once("': "));
    printable(after_url.map_or(line, |(_, rest)| rest))
}

/// Makes a text from a server safe for a terminal, and short.
pub(super) fn printable(text: &str) -> String {
    text.chars()
        .filter(|c| !c.is_control())
        .take(GIT_TEXT_CHARS)
        .collect()
}
