//! Sources outside of this host: files that `ADD` downloads, and Git repositories.
//!
//! First, a source is *pinned*: its commit or digest is found out, which is enough to find a step in the cache. Its files
//! are only fetched if the step runs.

use std::path::{Path, PathBuf};
use std::time::Duration;

use dockerfile::Remote;
use host_ops::git::object_format;
use images::Digest;
use serde_json::{Value, json};

use super::Builder;
use crate::chain;
use crate::limits::BUILD_GIT_MS;
use crate::pull::on_own_thread;

/// Prefixes of the variables that `git` keeps, because a build reaches private repositories with the user's settings.
const GIT_ACCESS: &str = "HOME XDG_ SSH_ SSL_ ALL_PROXY GIT_SSH GIT_SSL GIT_ASKPASS GIT_CONFIG";

/// A directory that is removed when this is dropped.
pub(super) struct Temporary(PathBuf);

impl Temporary {
    pub(super) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir_all(&self.0) {
            tracing::warn!("cannot remove the temporary files of a build: {error}");
        }
    }
}

/// A source whose content is known.
pub(super) enum Pinned {
    File {
        url: String,
        name: String,
        digest: Digest,
        /// The file, if it was downloaded to find out the digest.
        content: Option<Temporary>,
    },
    Commit {
        url: String,
        reference: String,
        id: String,
        directory: Option<String>,
        keep_git_directory: bool,
    },
}

/// The files of a source.
pub(super) struct Fetched {
    /// Contains the downloaded file, or the files of the repository.
    pub(super) directory: PathBuf,
    _files: Temporary,
}

impl Pinned {
    /// Returns a text that differs for different content.
    pub(super) fn identity(&self) -> String {
        match self {
            Pinned::File { name, digest, .. } => format!("{name} {digest}"),
            Pinned::Commit {
                id,
                directory,
                keep_git_directory,
                ..
            } => format!("{id} {directory:?} {keep_git_directory}"),
        }
    }
}

impl Builder {
    pub(super) fn temporary(&self) -> Result<Temporary, String> {
        let path = self.directory.join("tmp").join(self.new_id());
        let created = std::fs::create_dir_all(&path);
        created.map_err(|error| format!("cannot create `{}`: {error}", path.display()))?;
        Ok(Temporary(path))
    }

    /// Finds out the content of a source. `agent` is the socket of an SSH agent.
    pub(super) async fn pin(
        &self,
        remote: Remote,
        checksum: Option<&str>,
        keep_git_directory: bool,
        agent: Option<&str>,
    ) -> Result<Pinned, String> {
        match remote {
            Remote::File { url, name } => self.pin_file(url, name, checksum).await,
            Remote::Repository {
                url,
                reference,
                directory,
            } => {
                let reference = reference.unwrap_or_else(|| "HEAD".to_owned());
                let id = find_commit(&url, &reference, agent).await?;
                if let Some(expected) = checksum.filter(|expected| !id.starts_with(expected)) {
                    let found = format!("`{reference}` of `{url}` is commit {id}");
                    return Err(format!("{found}, but `--checksum` expects {expected}"));
                }
                Ok(Pinned::Commit {
                    url,
                    reference,
                    id,
                    directory,
                    keep_git_directory,
                })
            }
        }
    }

    async fn pin_file(
        &self,
        url: String,
        name: String,
        checksum: Option<&str>,
    ) -> Result<Pinned, String> {
        if let Some(checksum) = checksum {
            let digest = checksum.parse().map_err(|error| chain(&error))?;
            let content = None;
            return Ok(Pinned::File {
                url,
                name,
                digest,
                content,
            });
        }
        // The tag and the digest of the last download.
        let record = self
            .directory
            .join("urls")
            .join(Digest::of(url.as_bytes()).hex());
        let known: Value = std::fs::read(&record)
            .ok()
            .and_then(|text| serde_json::from_slice(&text).ok())
            .unwrap_or_default();
        let known_digest = known["digest"].as_str().and_then(|text| text.parse().ok());
        let tag = known["tag"].as_str().filter(|_| known_digest.is_some());
        let files = self.temporary()?;
        let new = download(&url, tag, &files.path().join(&name)).await?;
        let Some(new) = new else {
            let digest = known_digest.ok_or("the server sent no content")?;
            let content = None;
            return Ok(Pinned::File {
                url,
                name,
                digest,
                content,
            });
        };
        if let Some(tag) = &new.tag {
            let text = json!({"tag": tag, "digest": new.digest}).to_string();
            super::write_record(&record, text.as_bytes());
        }
        Ok(Pinned::File {
            url,
            name,
            digest: new.digest,
            content: Some(files),
        })
    }

    /// Gets the files of a source.
    pub(super) async fn fetch(
        &self,
        source: Pinned,
        agent: Option<&str>,
    ) -> Result<Fetched, String> {
        match source {
            Pinned::File {
                content: Some(files),
                ..
            } => Ok(Fetched {
                directory: files.path().to_owned(),
                _files: files,
            }),
            Pinned::File {
                url, name, digest, ..
            } => {
                let files = self.temporary()?;
                let new = download(&url, None, &files.path().join(name)).await?;
                let found = new.map(|new| new.digest.to_string()).unwrap_or_default();
                if found != digest.to_string() {
                    return Err(format!("`{url}` has digest {found}, expected {digest}"));
                }
                Ok(Fetched {
                    directory: files.path().to_owned(),
                    _files: files,
                })
            }
            Pinned::Commit {
                url,
                reference,
                id,
                directory,
                keep_git_directory,
            } => {
                let files = self.temporary()?;
                check_out(&url, &reference, &id, files.path(), agent).await?;
                if !keep_git_directory {
                    let removed = std::fs::remove_dir_all(files.path().join(".git"));
                    removed.map_err(|error| format!("cannot remove `.git`: {error}"))?;
                }
                let path = files.path().join(directory.as_deref().unwrap_or_default());
                let inside = path.canonicalize().ok().filter(|inside| {
                    let top = files.path().canonicalize();
                    inside.is_dir() && top.is_ok_and(|top| inside.starts_with(top))
                });
                let missing = || {
                    format!(
                        "`{url}` has no directory `{}`",
                        directory.unwrap_or_default()
                    )
                };
                Ok(Fetched {
                    directory: inside.ok_or_else(missing)?,
                    _files: files,
                })
            }
        }
    }
}

/// Downloads a file with mode 0600, as `ADD` does. Returns `None` if it still has the known tag.
pub(super) async fn download(
    url: &str,
    tag: Option<&str>,
    to: &Path,
) -> Result<Option<images::Download>, String> {
    let (url, tag, to) = (url.to_owned(), tag.map(str::to_owned), to.to_owned());
    let done = on_own_thread(async move || {
        let new = images::download(&url, tag.as_deref(), &to).await?;
        let private = std::os::unix::fs::PermissionsExt::from_mode(0o600);
        let changed = std::fs::set_permissions(&to, private);
        changed.map_err(|source| images::Error::Io {
            doing: "cannot protect a downloaded file",
            source,
        })?;
        Ok(new)
    });
    done.await.map_err(|error| chain(&error))
}

/// Returns the commit that a branch or tag points to.
async fn find_commit(url: &str, reference: &str, agent: Option<&str>) -> Result<String, String> {
    if object_format(reference).is_some() {
        return Ok(reference.to_owned());
    }
    let tag = format!("{reference}^{{}}");
    let list = git(
        Path::new("/"),
        agent,
        &["ls-remote", "--", url, reference, &tag],
    )
    .await?;
    let names = [
        format!("refs/heads/{reference}"),
        format!("refs/tags/{tag}"),
        format!("refs/tags/{reference}"),
        reference.to_owned(),
    ];
    let lines = || list.lines().filter_map(|line| line.split_once('\t'));
    let found = names
        .iter()
        .find_map(|name| lines().find(|(_, found)| found == name));
    let missing = || format!("`{url}` has no branch or tag `{reference}`");
    found.map(|(id, _)| id.to_owned()).ok_or_else(missing)
}

/// Writes the files of a commit into an empty directory.
async fn check_out(
    url: &str,
    reference: &str,
    id: &str,
    into: &Path,
    agent: Option<&str>,
) -> Result<(), String> {
    let run = async |args: &[&str]| git(into, agent, args).await;
    run(&Vec::from_iter(
        ["init", "--quiet"].into_iter().chain(object_format(id)),
    ))
    .await?;
    run(&["remote", "add", "--", "origin", url]).await?;
    let latest = ["fetch", "--quiet", "--depth=1", "--", "origin", reference];
    if run(&latest).await.is_err() || run(&["cat-file", "-e", id]).await.is_err() {
        // Many servers do not send single commits that no branch points to.
        run(&["fetch", "--quiet", "--tags", "--", "origin"]).await?;
    }
    run(&["checkout", "--quiet", "--detach", id]).await?;
    if into.join(".gitmodules").exists() {
        let update = [
            "submodule",
            "update",
            "--quiet",
            "--init",
            "--recursive",
            "--depth=1",
        ];
        run(&update).await?;
    }
    Ok(())
}

async fn git(directory: &Path, agent: Option<&str>, args: &[&str]) -> Result<String, String> {
    let mut command = host_ops::git::command(directory, args);
    let ssh = "ssh -o BatchMode=yes -o StrictHostKeyChecking=accept-new";
    command.env("GIT_SSH_COMMAND", ssh);
    command.envs(std::env::vars_os().filter(|(name, _)| {
        let name = name.to_string_lossy().to_ascii_uppercase();
        GIT_ACCESS.split(' ').any(|start| name.starts_with(start))
    }));
    command.envs(agent.map(|socket| ("SSH_AUTH_SOCK", socket)));
    let result = host_ops::git::run(command, Duration::from_millis(BUILD_GIT_MS)).await;
    result.map_err(|error| {
        let text = error.to_string();
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
        let lines = lines.collect::<Vec<_>>().join("; ");
        format!("`git {}` failed: {lines}", args[0])
    })
}
