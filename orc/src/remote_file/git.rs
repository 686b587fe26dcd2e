//! Gets the files of a commit, with the user's own settings for `git`.
//!
//! The repository and the index are outside of the files. A container that writes to those cannot make `git` run a program.

use std::path::Path;

use client::failure::{Failure, Outcome};
use client::project::variable;
use host_ops::git::object_format;

use super::address::Address;
use crate::limits::{REPOSITORY_BYTES, REPOSITORY_WAIT};

/// Fetches the commit that an address names into a bare repository, and returns its id.
pub(super) async fn fetch(address: &Address, repository: &Path) -> Outcome<String> {
    let run = async |args: &[&str]| {
        let result = git(repository, None, args).await;
        result.map_err(|reason| {
            let (shown, reason) = (address.shown(), reason.replace(&address.repository, "…"));
            Failure::new(format!("cannot fetch `{shown}`: {reason}"))
        })
    };
    let (url, version) = (address.repository.as_str(), address.version.as_str());

    // Without a terminal, ssh must not ask questions. `GIT_SSH_COMMAND` overrides this setting by itself.
    let has_own_ssh =
        variable("GIT_SSH").is_some() || run(&["config", "core.sshCommand"]).await.is_ok();
    let settings = ["-c", "core.sshCommand=ssh -o BatchMode=yes"];
    let ask_server = async |command: &[&str], name: &str| {
        let settings = if has_own_ssh { &[][..] } else { &settings };
        run(&[settings, command, &["--", url, name]].concat()).await
    };
    if !repository.join("HEAD").exists() {
        // The copy needs the server's hash function, which the length of any id shows.
        let listed = match object_format(version) {
            Some(_) => version.to_owned(),
            None => ask_server(&["ls-remote"], version).await?,
        };
        let Some(format) = listed.split_whitespace().next().and_then(object_format) else {
            let shown = address.shown();
            return Err(Failure::new(format!(
                "cannot fetch `{shown}`: it has no branch or tag `{version}`"
            )));
        };
        run(&["init", "--quiet", "--bare", format]).await?;
    }
    let fetch =
        async |flags: &[&str]| ask_server(&[&["fetch", "--quiet"], flags].concat(), version).await;
    // Only git's plain protocol over HTTP cannot leave out the history.
    match fetch(&["--depth=1"]).await {
        Err(Failure::Problem(problem)) if problem.message.contains("shallow") => fetch(&[]).await?,
        fetched => fetched?,
    };
    let id = run(&["rev-parse", "--verify", "FETCH_HEAD^{commit}"]).await?;
    let files = run(&["ls-tree", "-r", "--long", id.trim()]).await?;
    let size = |line: &str| line.split_whitespace().nth(3)?.parse::<u64>().ok();
    if files.lines().filter_map(size).sum::<u64>() > REPOSITORY_BYTES {
        return Err(Failure::new(format!(
            "the files of `{}` exceed the limit of {} GiB",
            address.shown(),
            REPOSITORY_BYTES >> 30
        ))
        .hint("clone it yourself"));
    }
    Ok(id.trim().to_owned())
}

/// Makes the tracked files of a directory those of a commit. Refuses to replace a file that something else has written.
pub(super) async fn check_out(
    repository: &Path,
    id: &str,
    (files, index): (&Path, &Path),
) -> Outcome {
    let run = async |args: &[&str]| git(repository, Some((files, index)), args).await;
    // It only fails for changed files, and the next call names those that matter.
    let _ = run(&["update-index", "-q", "--refresh"]).await;
    let updated = run(&["read-tree", "-m", "-u", id]).await;
    updated.map(drop).map_err(|reason| {
        Failure::new(format!("cannot update `{}`: {reason}", files.display()))
            .hint("if a container has written that file, move it to another place")
    })
}

async fn git(
    repository: &Path,
    tree: Option<(&Path, &Path)>,
    args: &[&str],
) -> Result<String, String> {
    let settings = ["-c", "core.hooksPath=/dev/null", "-c", "gc.auto=0"];
    let directory = tree.map_or(Path::new("/"), |(files, _)| files);
    let mut command = host_ops::git::command(directory, &[&settings, args].concat());
    let is_own = |name: &str| {
        [
            "LC_ALL",
            "GIT_TERMINAL_PROMPT",
            "GIT_WORK_TREE",
            "GIT_INDEX_FILE",
        ]
        .contains(&name)
    };
    let user = client::project::environment().into_iter();
    command.envs(user.filter(|(name, _)| !is_own(name)));
    command.env("GIT_DIR", repository);
    if let Some((files, index)) = tree {
        command.envs([("GIT_WORK_TREE", files), ("GIT_INDEX_FILE", index)]);
    }
    let result = host_ops::git::run(command, REPOSITORY_WAIT).await;
    result.map_err(|error| {
        let text = error.to_string();
        let line = text.lines().next().unwrap_or_default().trim();
        let reason = line.trim_start_matches("fatal: ");
        reason.trim_start_matches("error: ").to_owned()
    })
}
