//! The changes of a source.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{
    Commit, Definitions, FailedBuild, Permit, PreviewSettings, Retry, SourceSettings, Suspension,
};
use crate::{StackName, Timestamp, Version};

/// A change of a source: first requests of users, then steps of a sync.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(clippy::large_enum_variant, reason = "few actions exist at a time")]
pub enum SourceAction {
    /// Adds a source, or changes its options.
    Follow(SourceSettings),
    /// Gives the source another name.
    Rename(String),
    /// Removes the source. Its stacks keep running.
    Unfollow,
    /// Suspends a stack, or else the whole source.
    Suspend(Option<StackName>, Suspension),
    /// Resumes a stack, or else the source with all its stacks.
    Resume(Option<StackName>),
    /// Allows another attempt for stacks that were rejected, have failed or were rolled back.
    Retry(Retry),
    /// Gives permits to the source, or with `false` takes them back.
    Permit(BTreeSet<Permit>, bool),
    /// Replaces what the source's previews get.
    SetPreviews(PreviewSettings),

    /// Records what a commit defines.
    Read {
        /// The version of the options that it was read with.
        version: Version,
        /// The commit.
        commit: Commit,
        /// Its stacks, or the mistake that concerns them all.
        stacks: Result<Definitions, String>,
    },
    /// Records that a stack could not be applied.
    Reject {
        /// The stack.
        stack: StackName,
        /// See [`super::Definition::inputs`].
        inputs: String,
        /// The reason.
        reason: String,
    },
    /// Does the same, for a build that has failed.
    RejectBuild {
        stack: StackName,
        inputs: String,
        reason: String,
        build: FailedBuild,
    },
    /// Ends the suspensions whose time is over.
    EndSuspensions,
    /// Takes down a stack that the source no longer defines, or forgets it once it is gone.
    Prune(StackName),
    /// Records the branches that match a rule for previews; see [`super::Source::branch_update`].
    Branches {
        /// The version of the options that they were listed with.
        version: Version,
        /// The id of each branch's commit.
        commits: BTreeMap<String, String>,
        /// When they were listed.
        at: Timestamp,
    },
    /// Adds and removes the previews that are due. Every other action does that, too.
    UpdatePreviews,
}

impl SourceAction {
    /// Returns the digests of the blobs that the source refers to afterwards, as far as the action sets them.
    #[must_use]
    pub fn digests(&self) -> Vec<String> {
        match self {
            Self::Follow(settings) => settings.digests().map(str::to_owned).collect(),
            Self::SetPreviews(settings) => settings.digests().map(str::to_owned).collect(),
            Self::Read {
                stacks: Ok(read), ..
            } => read
                .host_files
                .values()
                .map(|file| file.digest.clone())
                .collect(),
            _ => Vec::new(),
        }
    }
}
