//! Calls the `git` program. It needs no configuration of the user, asks no questions, and gets URLs only after `--`.

use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use cluster::Commit;
use tokio::process::Command;

/// The longest time for one call.
const TIMEOUT: Duration = Duration::from_secs(120);
/// Bytes of an error message of `git` that are kept.
const MESSAGE_BYTES: usize = 500;
/// The variables of the engine that `git` gets.
const VARIABLES: [&str; 8] = [
    "PATH",
    "http_proxy",
    "https_proxy",
    "no_proxy",
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "NO_PROXY",
    "SSL_CERT_FILE",
];
/// Local copies hold one commit, so everything else can be removed at once.
const CONFIG: &str = "[gc]\n\tauto = 200\n\tautoDetach = false\n\tpruneExpire = now\n";

/// The newest commit of a branch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Head {
    pub(super) branch: String,
    pub(super) commit: String,
}

/// The local copy of a repository.
#[derive(Clone, Debug)]
pub(super) struct Repository {
    directory: PathBuf,
}

impl Repository {
    /// Returns the copy in this directory, which need not exist yet.
    pub(super) fn new(directory: PathBuf) -> Self {
        Self { directory }
    }

    /// Asks the server for the newest commit of a branch, or of its default branch.
    pub(super) async fn head(&self, url: &str, branch: Option<&str>) -> Result<Head, String> {
        self.create().await?;
        let name = branch.map(|branch| format!("refs/heads/{branch}"));
        let name = name.as_deref().unwrap_or("HEAD");
        let found = self
            .run(&["ls-remote", "--symref", "--", url, name])
            .await?;
        parse_head(&String::from_utf8_lossy(&found), branch)
    }

    /// Fetches the newest commit of a branch. If the copy is damaged, it is created again.
    pub(super) async fn fetch(&self, url: &str, branch: &str) -> Result<Commit, String> {
        let reference = format!("refs/heads/{branch}");
        let fetch = [
            "fetch",
            "--quiet",
            "--depth",
            "1",
            "--no-tags",
            "--",
            url,
            &reference,
        ];
        if self.run(&fetch).await.is_err() {
            self.remove()
                .map_err(|error| format!("cannot remove the local copy: {error}"))?;
            self.create().await?;
            self.run(&fetch).await?;
        }
        let show = ["log", "-1", "--format=%H%n%ae%n%s", "FETCH_HEAD"];
        let text = self.run(&show).await?;
        let text = String::from_utf8_lossy(&text).into_owned();
        let mut lines = text.lines().map(str::to_owned);
        let mut next = || lines.next().unwrap_or_default();
        Ok(Commit {
            id: next(),
            author: next(),
            subject: next(),
            reference: branch.to_owned(),
        })
    }

    /// Returns the list of all files and directories of a commit.
    pub(super) async fn tree(&self, commit: &str) -> Result<Vec<u8>, String> {
        self.run(&["ls-tree", "-r", "-t", "-z", "--full-tree", commit])
            .await
    }

    /// Reads an object. This blocks, because the loader of Compose files does.
    pub(super) fn read(&self, id: &str) -> io::Result<Vec<u8>> {
        let mut command = std::process::Command::new("git");
        command.args(["cat-file", "blob", id]).stdin(Stdio::null());
        command.env_clear().envs(self.environment());
        let output = command.current_dir(&self.directory).output()?;
        match output.status.success() {
            true => Ok(output.stdout),
            false => Err(io::Error::other(message(&output.stderr))),
        }
    }

    /// Removes the local copy.
    pub(super) fn remove(&self) -> io::Result<()> {
        match std::fs::remove_dir_all(&self.directory) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    async fn create(&self) -> Result<(), String> {
        if self.directory.join("HEAD").exists() {
            return Ok(());
        }
        let made = std::fs::create_dir_all(&self.directory)
            .and_then(|()| std::fs::write(self.config_file(), CONFIG));
        made.map_err(|error| format!("cannot create `{}`: {error}", self.directory.display()))?;
        self.run(&["init", "--quiet", "--bare", "."])
            .await
            .map(drop)
    }

    fn config_file(&self) -> PathBuf {
        self.directory.join("orc.config")
    }

    fn environment(&self) -> Vec<(&'static str, std::ffi::OsString)> {
        let own = VARIABLES
            .into_iter()
            .filter_map(|name| Some((name, std::env::var_os(name)?)));
        let fixed = [
            ("GIT_CONFIG_NOSYSTEM", "1".into()),
            ("GIT_CONFIG_GLOBAL", self.config_file().into_os_string()),
            ("GIT_TERMINAL_PROMPT", "0".into()),
            ("GIT_ALLOW_PROTOCOL", "http:https".into()),
            ("LC_ALL", "C".into()),
        ];
        own.chain(fixed).collect()
    }

    async fn run(&self, args: &[&str]) -> Result<Vec<u8>, String> {
        let mut command = Command::new("git");
        command.args(args).current_dir(&self.directory).env_clear();
        command.envs(self.environment()).stdin(Stdio::null());
        // Helpers of `git` belong to the same group.
        command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .process_group(0)
            .kill_on_drop(true);
        let child = command.spawn().map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => {
                "the program `git` is missing; install the package `git`".to_owned()
            }
            _ => format!("cannot start `git`: {error}"),
        })?;
        let group = child
            .id()
            .and_then(|id| rustix::process::Pid::from_raw(id.cast_signed()));
        let Ok(output) = tokio::time::timeout(TIMEOUT, child.wait_with_output()).await else {
            if let Some(group) = group {
                // The group may have exited by itself.
                let _ = rustix::process::kill_process_group(group, rustix::process::Signal::KILL);
            }
            return Err(format!(
                "the server did not answer within {} s",
                TIMEOUT.as_secs()
            ));
        };
        let output = output.map_err(|error| format!("cannot run `git`: {error}"))?;
        match output.status.success() {
            true => Ok(output.stdout),
            false => Err(message(&output.stderr)),
        }
    }
}

/// Returns the last error in the messages of `git`.
fn message(stderr: &[u8]) -> String {
    let text = String::from_utf8_lossy(stderr);
    let lines = || text.lines().map(str::trim).filter(|line| !line.is_empty());
    let error = lines().find_map(|line| line.strip_prefix("fatal: "));
    let error = error
        .or_else(|| lines().next_back())
        .unwrap_or("git failed");
    error.chars().take(MESSAGE_BYTES).collect()
}

/// Reads the output of `git ls-remote --symref`.
fn parse_head(text: &str, branch: Option<&str>) -> Result<Head, String> {
    let (mut default, mut commit) = (None, None);
    for line in text.lines() {
        match line.split_once('\t') {
            Some((target, "HEAD")) if target.starts_with("ref: ") => {
                default = target.strip_prefix("ref: refs/heads/").map(str::to_owned);
            }
            Some((id, _)) if commit.is_none() => commit = Some(id.to_owned()),
            _ => {}
        }
    }
    let missing = || match branch {
        Some(branch) => format!("branch `{branch}` does not exist"),
        None => "the repository has no commits".to_owned(),
    };
    let commit = commit.ok_or_else(missing)?;
    let branch = branch.map(str::to_owned).or(default);
    let branch = branch.ok_or("the repository has no default branch; choose one with `--ref`")?;
    Ok(Head { branch, commit })
}

/// Returns the directory of the local copy of a source.
pub(super) fn directory(data: &Path, source: &str) -> PathBuf {
    data.join("git").join(source)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_commit_is_found() {
        let head = |branch: &str, commit: &str| {
            Ok(Head {
                branch: branch.to_owned(),
                commit: commit.to_owned(),
            })
        };
        let default = "ref: refs/heads/main\tHEAD\n1f\tHEAD\n";
        assert_eq!(parse_head(default, None), head("main", "1f"));
        assert_eq!(parse_head("2e\trefs/heads/x\n", Some("x")), head("x", "2e"));
        let error = parse_head("", Some("mian")).unwrap_err();
        assert_eq!(error, "branch `mian` does not exist");
        assert!(parse_head("", None).unwrap_err().contains("no commits"));
    }
}
