//! What the engine remembers about a source between two checks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use client::now_ms;
use cluster::{SourceCheck, SourceSettings, Timestamp};
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use super::error::CheckError;
use super::fetch::{Kept, Listing};
use super::refs::{BRANCHES, Branches};
use super::schedule::{Found, Schedule};
use crate::snapshot::Snapshot;

/// A source with one set of options. Dropping it ends its check, its watch and its connection.
#[derive(Default)]
pub(super) struct Followed {
    pub(super) settings: Arc<SourceSettings>,
    /// For a preview, the name of its source.
    pub(super) parent: Option<String>,
    /// The result of its last successful listing. Its previews use it instead of asking the server.
    pub(super) branches: Option<Arc<Branches>>,
    pub(super) listed_at: Timestamp,
    pub(super) schedule: Schedule,
    pub(super) status: SourceCheck,
    pub(super) newest: Option<Snapshot>,
    /// `None` while a check has it.
    pub(super) kept: Option<Kept>,
    /// Commands that wait for the next check.
    pub(super) waiting: Vec<oneshot::Sender<Result<Snapshot, CheckError>>>,
    /// The last check, which afterwards watches a local source.
    pub(super) task: JoinSet<()>,
}

pub(super) fn is_checked_alike(a: &SourceSettings, b: &SourceSettings) -> bool {
    a.url == b.url
        && a.reference == b.reference
        && a.credentials == b.credentials
        && a.home == b.home
        && a.interval_ms == b.interval_ms
        && a.restricted == b.restricted
}

/// Returns the branch that a preview follows.
pub(super) fn branch_of(preview: &SourceSettings) -> Option<&str> {
    preview.reference.as_ref()?.strip_prefix(BRANCHES)
}

/// Returns [`super::Check::parent_submodules`].
pub(super) fn known_submodules(
    followed: &BTreeMap<String, Followed>,
    name: &str,
) -> Option<BTreeSet<String>> {
    let parent = followed.get(followed.get(name)?.parent.as_ref()?);
    let newest = parent.and_then(|parent| parent.newest.as_ref());
    let submodules = newest.into_iter().flat_map(|it| it.submodules.iter());
    Some(submodules.map(|submodule| submodule.url.clone()).collect())
}

impl Followed {
    /// Returns the part of its last listing that one of its previews needs. Without one, the preview waits.
    pub(super) fn listing_for(&self, preview: &SourceSettings) -> Option<Arc<Listing>> {
        // Its first check finds the submodules that previews may use.
        if self.status.at_ms == 0 {
            return None;
        }
        let (branch, commit) = self.branches.as_ref()?.get_key_value(branch_of(preview)?)?;
        let line = format!("{commit}\t{BRANCHES}{branch}");
        Some(Arc::new(Listing::new_with(Some(Ok(line)))))
    }

    /// Records the result of a check.
    pub(super) fn finish(
        &mut self,
        name: &str,
        result: &Result<Snapshot, CheckError>,
        mut kept: Kept,
    ) -> Found {
        let now = now_ms();
        let found = match result {
            Ok(new) => {
                self.status.error.clear();
                let old = self.newest.replace(new.clone());
                if old.is_some_and(|old| old.identity() == new.identity()) {
                    Found::Nothing
                } else {
                    Found::NewCommit
                }
            }
            Err(error) => {
                let text = error.to_failure(name).in_one_line();
                if self.status.error.is_empty() {
                    tracing::warn!("cannot sync `{name}`: {text}");
                    self.status.failing_since_ms = now;
                }
                self.status.error = text;
                if error.backs_off {
                    Found::ServerFailure
                } else {
                    Found::Nothing
                }
            }
        };
        kept.newest.clone_from(&self.newest);
        (self.status.at_ms, self.kept) = (now, Some(kept));
        self.schedule.end(found, now);
        found
    }
}
