//! Sources: repositories and directories that the engine follows.
//!
//! A sync has two parts. The engine reads a commit, and records what it defines ([`SourceAction::Read`]). All further steps
//! follow from the state alone (`sync`), so another manager can continue at any moment.

mod action;
pub(crate) mod permit;
mod preview;
mod preview_plan;
#[cfg(test)]
mod preview_tests;
mod rollout;
mod rules;
mod settings;
pub(crate) mod sync;
#[cfg(test)]
mod tests;
mod view;

use std::collections::{BTreeMap, BTreeSet};

use compose_spec::manifest::{ManualCommand, PreviewRule};
use serde::{Deserialize, Serialize};

pub use action::SourceAction;
pub use permit::{Permit, is_below};
pub use preview::{Branch, PREVIEW_VARIABLE, Preview, PreviewEnd, PreviewSettings, PreviewView};
pub use settings::*;
pub use sync::{SyncDecision, SyncStep};
pub use view::{FollowedView, SourceView, SyncState};

use crate::updates::ImageUpdate;
use crate::{NodeId, RolloutPolicy, StackName, Timestamp, Version};

/// Number of characters of a commit's id that are shown.
const COMMIT_DIGITS: usize = 7;

/// A repository or directory whose stacks the engine keeps up to date.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Source {
    /// The user's options.
    pub settings: SourceSettings,
    /// The last change of the options.
    pub version: Version,
    /// The name that it was added with. Its working directory, and a stack that was named after it, keep this name.
    pub first_name: String,
    /// The newest commit that the engine has read.
    pub commit: Option<Commit>,
    /// Why no stack of that commit is updated.
    pub mistake: Option<String>,
    /// Set while none of its stacks is updated.
    pub suspension: Option<Suspension>,
    /// The stacks that it defines, and those that it no longer defines but that still run.
    pub stacks: BTreeMap<StackName, Followed>,
    /// The files of a manager that its stacks read, by their path.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub host_files: BTreeMap<String, HostFile>,
    /// The objects of others that it may use while it is restricted.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub permits: BTreeSet<Permit>,
    /// Whether its stacks get user namespaces. A source that an earlier release has restricted gets them with its next options.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_user_namespaces: bool,
    /// What its previews get.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub preview_settings: PreviewSettings,
    /// The branches that match a rule for previews, as of the last successful listing.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub branches: BTreeMap<String, Branch>,
    /// The time of that listing. Previews expire by this time, so none is removed while the server cannot be asked.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub listed_at: Timestamp,
    /// Set if it is a preview.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preview: Option<Box<Preview>>,
}

/// An environment file, secret or config outside of the repository.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostFile {
    /// The manager that has it. Another one may have another file at that path.
    pub node: NodeId,
    /// The digest of the blob with its last content, which counts while that manager does not answer.
    pub digest: String,
}

/// A commit of a repository, or a state of a directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Commit {
    /// The full id.
    pub id: String,
    /// The author's e-mail address.
    pub author: String,
    /// The first line of the message.
    pub subject: String,
    /// The branch or tag that leads to it.
    pub reference: String,
}

/// A stack of a source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Followed {
    /// Its definition in the newest commit that has one.
    pub definition: Definition,
    /// Whether it belongs to this source. Otherwise another source or `orc up` has it.
    pub is_owned: bool,
    /// The last definition that was applied.
    pub applied: Option<AppliedCommit>,
    /// Whether it must be applied although its files are unchanged, because a user changed it or asked for that.
    pub is_outdated: bool,
    /// The ids of the images that `orc git sync --pull` of release 0.5 has requested, by service.
    pub images: BTreeMap<String, String>,
    /// The other images to apply its commit with.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub update: Option<Box<ImageUpdate>>,
    /// Why the engine could not apply the definition.
    pub rejection: Option<Rejection>,
    /// Set if the newest commit no longer defines it.
    pub removal: Option<Removal>,
    /// Set while it is not updated.
    pub suspension: Option<Suspension>,
    /// When the definition was read, until it is applied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub read_at: Option<Timestamp>,
}

/// A stack as a commit defines it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Definition {
    /// The digest of its inputs: its entry in `orc.yaml`, its variables and all files that it uses.
    pub inputs: String,
    /// The digest of those inputs that come from the repository.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub files: String,
    /// The first mistake in its files, with the location.
    pub mistake: Option<String>,
    /// The stacks to update first.
    pub depends_on: BTreeSet<StackName>,
    /// The rules for its rollouts.
    pub policy: RolloutPolicy,
    /// The commands that users may still run.
    pub allow_manual: BTreeSet<ManualCommand>,
    /// The rule for its previews. It is not one of the inputs, so changing it does not deploy the stack again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previews: Option<Box<PreviewRule>>,
}

/// The last commit that was applied to a stack.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppliedCommit {
    /// The commit's id.
    pub commit: String,
    /// See [`Definition::inputs`].
    pub inputs: String,
    /// The revision that it has led to. All later ones are rollbacks or manual changes.
    pub revision: u64,
    /// See [`Definition::files`].
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub files: String,
    /// The first revision with these files, if that is an earlier one. Since then, only variables have changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub files_since: Option<u64>,
    /// Whether variables have changed since the commit was rolled back.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_waiting_variables: bool,
    /// When it was applied.
    pub at: Timestamp,
}

/// A failed attempt to apply valid files. The cause may pass, like a port that is in use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rejection {
    /// The reason.
    pub reason: String,
    /// The number of failed attempts.
    pub attempts: u32,
    /// The time of the next attempt.
    pub retry_at: Timestamp,
    /// The build that has failed, if that is the reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub build: Option<FailedBuild>,
}

/// A build of a commit that has failed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedBuild {
    /// The name of the service.
    pub service: String,
    /// The name under which the node that built it keeps the whole output.
    pub image: String,
    /// The end of the output, as plain text.
    pub last_lines: String,
}

/// The future of a stack that its source no longer defines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Removal {
    /// It keeps running, because `prune` is off.
    Orphaned,
    /// It keeps running until a user confirms, because many stacks were removed.
    Unconfirmed,
    /// It is taken down.
    Due,
}

/// A time in which syncs leave a stack alone, and users may change it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Suspension {
    /// The user who asked for it.
    pub by: String,
    /// The start.
    pub at: Timestamp,
    /// The end; `None` means until `orc git resume`.
    pub until: Option<Timestamp>,
    /// The reason; may be empty.
    pub reason: String,
}

/// The stacks of a commit, as the difference to the state. The log then grows with the change, not with the repository.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Definitions {
    /// The stacks that are new or have changed.
    pub changed: BTreeMap<StackName, Definition>,
    /// The stacks that the commit lacks.
    pub removed: BTreeSet<StackName>,
    /// Whether removed stacks are taken down.
    pub prune: bool,
    /// See [`Source::host_files`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub host_files: BTreeMap<String, HostFile>,
}

/// The request of `orc git sync`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retry {
    /// The only stack to retry; `None` means all.
    pub stack: Option<StackName>,
    /// Whether to take down stacks that the source no longer defines.
    pub prune: bool,
    /// See [`Followed::images`].
    pub images: BTreeMap<StackName, BTreeMap<String, String>>,
    /// See [`Followed::update`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub updates: BTreeMap<StackName, ImageUpdate>,
}

impl Source {
    /// Lets resumed stacks try their commit at once, because the user may have just removed the obstacle.
    pub(crate) fn retry_resumed(&mut self, action: &SourceAction) {
        let SourceAction::Resume(only) = action else {
            return;
        };
        for (name, stack) in &mut self.stacks {
            if only.as_ref().is_none_or(|only| only == name) {
                stack.rejection = None;
            }
        }
    }

    /// Returns the action that records a commit with all its stacks, and whether it has `prune`.
    #[must_use]
    pub fn read(
        &self,
        commit: Commit,
        stacks: Result<(BTreeMap<StackName, Definition>, bool), String>,
    ) -> SourceAction {
        let stacks = stacks.map(|(mut changed, prune)| {
            let removed = self
                .stacks
                .keys()
                .filter(|name| !changed.contains_key(name));
            let removed = removed.cloned().collect();
            changed.retain(|name, new| {
                let old = self.stacks.get(name);
                old.is_none_or(|old| old.removal.is_some() || old.definition != *new)
            });
            Definitions {
                changed,
                removed,
                prune,
                host_files: self.host_files.clone(),
            }
        });
        SourceAction::Read {
            version: self.version,
            commit,
            stacks,
        }
    }

    /// Returns the digests of all blobs that it refers to.
    pub fn digests(&self) -> impl Iterator<Item = &str> {
        let files = self.host_files.values().map(|file| file.digest.as_str());
        let previews = self.preview_settings.digests();
        self.settings.digests().chain(files).chain(previews)
    }

    /// Returns the suspension that applies to one of its stacks.
    pub(crate) fn suspension_of<'a>(&'a self, stack: &'a Followed) -> Option<&'a Suspension> {
        stack.suspension.as_ref().or(self.suspension.as_ref())
    }
}

impl Followed {
    /// Returns whether these inputs were applied, and need not be applied again. That stays true after a rollback.
    #[must_use]
    pub fn has_applied(&self, inputs: &str) -> bool {
        (self.standing_commit()).is_some_and(|applied| applied.inputs == inputs)
    }

    /// Returns the applied commit, unless somebody has asked to apply it again.
    fn standing_commit(&self) -> Option<&AppliedCommit> {
        let stands = !self.is_outdated && self.update.is_none();
        self.applied.as_ref().filter(|_| stands)
    }

    /// Allows another attempt. An update that has failed must not block later commits.
    fn forget_rejection(&mut self) {
        if self.rejection.take().is_some() {
            self.update = None;
        }
    }
}

/// Returns the start of a commit's id.
#[must_use]
pub fn short_commit(id: &str) -> &str {
    id.get(..COMMIT_DIGITS).unwrap_or(id)
}

/// Returns the stacks so that each one comes after its dependencies.
pub fn start_order<'a>(
    stacks: impl Iterator<Item = (&'a StackName, &'a BTreeSet<StackName>)>,
) -> Vec<&'a StackName> {
    let mut rest: BTreeMap<_, _> = stacks.collect();
    let mut order = Vec::new();
    // Stacks of different commits can form a cycle.
    while let Some(first) = rest.keys().next().copied() {
        let free = rest
            .iter()
            .find(|(_, needs)| needs.iter().all(|needed| !rest.contains_key(needed)));
        let next = free.map_or(first, |(name, _)| *name);
        rest.remove(next);
        order.push(next);
    }
    order
}
