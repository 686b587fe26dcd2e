//! Fetches the commits that a commit pins as submodules, each into a copy of its own.
//!
//! A failure does not fail the check. It is reported for the stacks that need the submodule, so that an unreachable
//! theme or test suite holds up nothing else.

use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use client::now_ms;
use client::source::Remote;
use cluster::SourceCredentials;
use tokio::time::{Instant, timeout_at};

use super::Repository;
use super::error::CheckError;
use super::fetch::{Check, Fetcher};
use super::program::{self, git, printable};
use super::refs::Target;
use super::submodule_url::{Location, UNKNOWN_TO_SOURCE, locate};
use crate::files::Kind;
use crate::limits::{
    FETCH_BYTES, FETCH_TIMEOUT, LIST_TIMEOUT, MAX_BACK_OFF_MS, SUBMODULE_ANSWER_TIMEOUT,
    SUBMODULE_DEPTH, SUBMODULE_PAUSE_FACTOR, SUBMODULES,
};
use crate::snapshot::{Content, Submodule};

/// GitHub refuses to add one deploy key to two repositories.
const SHARED_KEY_HINT: &str = "if the source's deploy key cannot read both repositories, use a machine user's key, or an https URL with a token";

/// A submodule as its parent declares it.
#[derive(Default)]
struct Declaration {
    path: PathBuf,
    url: String,
    /// Whether it has `update = none`.
    is_skipped: bool,
    commit: String,
}

/// What is left for the remaining submodules of a commit.
#[derive(Clone, Copy)]
struct Budget {
    bytes: u64,
    deadline: Instant,
}

impl Fetcher {
    /// Returns the submodules of a commit, parents first. It reuses an earlier snapshot's copies.
    pub(super) async fn submodules(
        &self,
        check: &Check<'_>,
        (copy, commit): (&Arc<Repository>, &str),
        earlier: &[Submodule],
    ) -> Vec<Submodule> {
        let top = Submodule {
            path: PathBuf::new(),
            url: check.settings.url.clone(),
            commit: commit.to_owned(),
            content: Content::Fetched(copy.clone()),
        };
        let (mut found, mut parents) = (Vec::new(), VecDeque::from([(top, 1)]));
        let mut budget = Budget {
            bytes: FETCH_BYTES,
            deadline: Instant::now() + FETCH_TIMEOUT,
        };
        while let Some((parent, depth)) = parents.pop_front() {
            let Content::Fetched(copy) = &parent.content else {
                continue;
            };
            let declared = declarations(copy, &parent.commit).await;
            for declared in declared.into_iter().take(SUBMODULES - found.len()) {
                let location = match depth <= SUBMODULE_DEPTH {
                    true => locate(
                        check.settings,
                        check.parent_submodules.as_ref(),
                        &parent.url,
                        &declared.url,
                    ),
                    false => Err(format!(
                        "it is nested more than {SUBMODULE_DEPTH} levels deep"
                    )),
                };
                let mut new = Submodule {
                    path: parent.path.join(&declared.path),
                    url: location.iter().map(|it| it.url.as_str()).collect(),
                    commit: declared.commit,
                    content: Content::Skipped,
                };
                let old =
                    (earlier.iter()).find(|old| (&old.path, &old.url) == (&new.path, &new.url));
                new.content = match location {
                    _ if declared.is_skipped => Content::Skipped,
                    Ok(location) => {
                        self.content(check, &location, &new.commit, old, budget)
                            .await
                    }
                    Err(reason) => Content::Missing {
                        reason,
                        retry_at_ms: 0,
                    },
                };
                if let Content::Fetched(copy) = &new.content {
                    budget.bytes = budget.bytes.saturating_sub(copy.bytes());
                }
                parents.push_back((new.clone(), depth + 1));
                found.push(new);
            }
        }
        found
    }

    async fn content(
        &self,
        check: &Check<'_>,
        location: &Location,
        commit: &str,
        old: Option<&Submodule>,
        budget: Budget,
    ) -> Content {
        let copy = match old.map(|old| (&old.content, old.commit == commit)) {
            Some((Content::Skipped, _)) => None,
            Some((content, true)) if !content.is_due(check.is_manual) => return content.clone(),
            Some((Content::Fetched(copy), _)) if !copy.is_damaged() => Some(copy),
            _ => None,
        };
        let target = Target {
            name: commit.to_owned(),
            commit: commit.to_owned(),
        };
        let began = now_ms();
        let fetch_from = async |url: &str, credentials: &SourceCredentials| {
            let remote = Remote::parse(url).map_err(CheckError::new)?;
            let access = self.access(remote, credentials).await?;
            // Without this, a firewall would hold up the commit for minutes, even if no stack needs the submodule.
            if Remote::parse(&check.settings.url) != Ok(remote) {
                access.probe(url, SUBMODULE_ANSWER_TIMEOUT).await?;
            }
            (self.fetch(&access, url, &target, copy, Some(budget.bytes))).await
        };
        let fetch = async {
            match (
                fetch_from(&location.url, &location.credentials).await,
                &location.ssh_url,
            ) {
                (Err(first), Some(url)) => {
                    let second = fetch_from(url, &check.settings.credentials).await;
                    second.map_err(|error| {
                        CheckError::new(format!("{}; over SSH: {}", first.message, error.message))
                    })
                }
                (result, _) => result,
            }
        };
        let late = |_| {
            let minutes = crate::limits::FETCH_TIMEOUT.as_secs() / 60;
            Err(CheckError::new(format!(
                "the submodules take more than {minutes} minutes to fetch"
            )))
        };
        let error = match timeout_at(budget.deadline, fetch)
            .await
            .unwrap_or_else(late)
        {
            Ok((_, copy)) => return Content::Fetched(copy),
            Err(error) => error,
        };
        let mut reason = format!("{}: {}", printable(&location.url), error.message);
        if location.lacks_login {
            reason = format!("{reason}; {UNKNOWN_TO_SOURCE}");
        }
        let uses_key = location.ssh_url.is_some() || location.credentials.key.is_some();
        let refusals = [
            "not found",
            "denied",
            "not authorized",
            "rejects",
            "does not appear",
            "permission",
        ];
        if uses_key && refusals.iter().any(|text| error.message.contains(text)) {
            reason = format!("{reason}; {SHARED_KEY_HINT}");
        }
        // A server that does not answer must not slow down every check.
        let pause = now_ms().saturating_sub(began) * SUBMODULE_PAUSE_FACTOR;
        Content::Missing {
            reason,
            retry_at_ms: now_ms() + pause.min(MAX_BACK_OFF_MS),
        }
    }
}

/// Returns the entries of `.gitmodules` for which the commit pins a commit.
async fn declarations(copy: &Arc<Repository>, commit: &str) -> Vec<Declaration> {
    let blob = format!("{commit}:.gitmodules");
    let list = git(
        copy.path(),
        &["config", "--no-includes", "--blob", &blob, "-z", "--list"],
    );
    let Ok(config) = program::run(list, LIST_TIMEOUT, |text| CheckError::new(text)).await else {
        return Vec::new();
    };
    let (copy, commit) = (copy.clone(), commit.to_owned());
    // Reading the commit reports an invalid tree.
    let Ok(Ok(mut tree)) = host_ops::task::spawn_blocking(move || copy.tree(&commit)).await else {
        return Vec::new();
    };
    let pin = |declared: Declaration| {
        let (path, entry) = tree.remove_entry(&declared.path)?;
        (entry.kind == Kind::Submodule).then_some(Declaration {
            path,
            commit: entry.id,
            ..declared
        })
    };
    parse_config(&config)
        .into_values()
        .filter_map(pin)
        .collect()
}

/// Reads the output of `git config -z --list`, by the name of each submodule.
fn parse_config(config: &str) -> BTreeMap<&str, Declaration> {
    let mut all = BTreeMap::<_, Declaration>::new();
    for (key, value) in config.split('\0').filter_map(|line| line.split_once('\n')) {
        let Some((name, key)) = key
            .strip_prefix("submodule.")
            .and_then(|it| it.rsplit_once('.'))
        else {
            continue;
        };
        let declared = all.entry(name).or_default();
        match key {
            "path" => declared.path = Path::new(value).to_owned(),
            "url" => value.clone_into(&mut declared.url),
            "update" => declared.is_skipped = value == "none",
            _ => {}
        }
    }
    all
}
