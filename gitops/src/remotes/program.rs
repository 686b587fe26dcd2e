//! Calls the `git` program. It uses no configuration of the user, and asks no questions.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use host_ops::git::Error;

use super::error::CheckError;
use crate::limits::GIT_TEXT_CHARS;

const FIXED: [(&str, &str); 4] = [
    ("GIT_DIR", "."),
    ("GIT_CONFIG_NOSYSTEM", "1"),
    // A local repository could otherwise make `git` run commands of its owner.
    ("GIT_NO_LAZY_FETCH", "1"),
    ("GIT_ALLOW_PROTOCOL", "none"),
];

/// Returns a call of `git` in a directory, without access to other repositories.
pub(super) fn git(directory: &Path, args: &[&str]) -> Command {
    let mut command = host_ops::git::command(directory, args);
    command.envs(FIXED);
    command
}

/// Runs a call, and returns its output. `explain` turns the messages of a failed call into its error.
pub(super) async fn run(
    command: Command,
    timeout: Duration,
    explain: impl FnOnce(&str) -> CheckError,
) -> Result<String, CheckError> {
    let result = host_ops::git::run(command, timeout).await;
    result.map_err(|error| match error {
        Error::Missing => CheckError::new(error.to_string()).hint("install the package `git`"),
        Error::Io(_) => CheckError::new(error.to_string()),
        Error::Late(_) | Error::TooLong(_) => CheckError::of_server(error.to_string()),
        Error::Failed(messages) => explain(&messages),
    })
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
    // Git servers frame their message with lines such as `error:` or `remote: ====`.
    let mut texts = lines().map(|line| {
        line.trim_start_matches("remote:")
            .trim_start_matches("error:")
            .trim()
    });
    let first = texts.find(|text| text.contains(char::is_alphanumeric));
    let line = fatal.or(first).unwrap_or("`git` failed");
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cause_is_the_first_line_with_words() {
        for (messages, expected) in [
            ("warning: a\nfatal: b", "b"),
            (
                "error:\nerror: no access\nerror:\nfatal: Could not read from remote repository.",
                "no access",
            ),
            ("remote:\nremote: ====\nremote: no access", "no access"),
            ("", "`git` failed"),
        ] {
            assert_eq!(cause(messages), expected);
        }
    }
}
