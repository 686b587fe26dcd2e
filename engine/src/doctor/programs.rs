//! Looks for the optional programs that orc calls, and reports their versions.

use std::io;
use std::process::Stdio;

use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe;
use tokio::process::Command;

use super::{Check, Status, is_older};
use crate::limits::{HOST_CHECK, HOST_CHECK_OUTPUT};

struct Program {
    name: &'static str,
    version_argument: &'static str,
    needed_for: &'static str,
    oldest: Option<[u32; 2]>,
}

const PROGRAMS: [Program; 5] = [
    Program {
        name: "git",
        version_argument: "--version",
        needed_for: "GitOps and builds from Git URLs",
        oldest: None,
    },
    Program {
        name: "ssh",
        version_argument: "-V",
        needed_for: "remote engines, and repositories or backups over SSH",
        oldest: None,
    },
    Program {
        name: "restic",
        version_argument: "version",
        needed_for: "backups",
        oldest: Some(cluster::limits::OLDEST_RESTIC),
    },
    Program {
        name: "sops",
        version_argument: "--version",
        needed_for: "encrypted files in Git repositories",
        oldest: None,
    },
    Program {
        name: "cosign",
        version_argument: "version",
        needed_for: "verifying image signatures",
        // Earlier versions do not find the signatures of cosign 3.
        oldest: Some([3, 0]),
    },
];

pub(super) async fn check_all() -> Vec<Check> {
    let mut checks = Vec::new();
    for program in &PROGRAMS {
        let mut command = Command::new(program.name);
        command.arg(program.version_argument);
        // Otherwise sops asks GitHub for its latest release.
        command.env("SOPS_DISABLE_VERSION_CHECK", "1");
        checks.push(program.judge(output_of(command).await));
    }
    checks
}

impl Program {
    fn judge(&self, output: io::Result<String>) -> Check {
        let Self {
            name, needed_for, ..
        } = self;
        let fix = match self.oldest {
            Some([major, minor]) => {
                format!("install {name} {major}.{minor} or later in the engine's `PATH`")
            }
            None => format!("install {name} in the engine's `PATH`"),
        };
        match output.as_deref().map(find_version) {
            Ok(Some(version)) if self.oldest.is_some_and(|oldest| is_older(version, oldest)) => {
                Check::warning(
                    name,
                    &format!("{version} is too old for {needed_for}"),
                    &fix,
                )
            }
            Ok(version) => Check::ok(name, version.unwrap_or("installed, version unknown")),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Check::new(
                name,
                Status::Missing,
                &format!("not installed; only needed for {needed_for}"),
                &fix,
            ),
            Err(error) => Check::warning(name, &format!("does not work: {error}"), &fix),
        }
    }
}

/// Finds the first version number in a text.
fn find_version(text: &str) -> Option<&str> {
    text.split([' ', '\n', '\r', '\t', '_', ','])
        .map(|word| word.trim_start_matches('v'))
        .find(|word| word.starts_with(|first: char| first.is_ascii_digit()) && word.contains('.'))
}

/// Runs a program within the limits of the host check, and returns its standard output and error together.
pub(super) async fn output_of(mut command: Command) -> io::Result<String> {
    let (reader, writer) = io::pipe()?;
    command
        .stdin(Stdio::null())
        .stdout(writer.try_clone()?)
        .stderr(writer);
    let mut child = command.kill_on_drop(true).spawn()?;
    // The command holds the writing end of the pipe open.
    drop(command);
    let finish = async {
        let mut bytes = Vec::new();
        pipe::Receiver::from_owned_fd(reader.into())?
            .take(HOST_CHECK_OUTPUT)
            .read_to_end(&mut bytes)
            .await?;
        let text = String::from_utf8_lossy(&bytes).into_owned();
        match child.wait().await? {
            status if status.success() => Ok(text),
            status => Err(io::Error::other(match text.lines().next() {
                Some(line) => format!("{line:.200} ({status})"),
                None => status.to_string(),
            })),
        }
    };
    let late = || io::Error::other(format!("no response within {} s", HOST_CHECK.as_secs()));
    tokio::time::timeout(HOST_CHECK, finish)
        .await
        .map_err(|_| late())?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_is_found_in_the_output_of_each_program() {
        for (output, version) in [
            ("git version 2.39.5\n", Some("2.39.5")),
            ("OpenSSH_9.2p1, OpenSSL 3.0.17 1 Jul 2025\n", Some("9.2p1")),
            (
                "restic 0.18.1 compiled with go1.25.1 on linux/amd64\n",
                Some("0.18.1"),
            ),
            (
                "|__| .--.\nGitVersion:    v2.6.1\nGoVersion: go1.25.1\n",
                Some("2.6.1"),
            ),
            ("GitVersion:    devel\nGoVersion: go1.25.1\n", None),
        ] {
            assert_eq!(find_version(output), version, "{output}");
        }
    }
}
