//! Sources and their stacks as users see them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Commit, Followed, Source, SourceCheck, SourceSettings, Suspension, short_commit};
use crate::limits::PREVIEW_BRANCHES;
use crate::{Refusal, RevisionOrigin, ServiceKey, StackName, State, Timestamp};

/// The state of a followed stack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SyncState {
    /// The newest commit cannot be applied.
    Rejected,
    /// An earlier revision was restored.
    RolledBack,
    /// The rollout has failed, and its revision stays.
    Failed,
    /// The rollout has succeeded, but a service does not work now.
    Unhealthy,
    /// It is taken down once a user confirms that.
    Unconfirmed,
    /// Syncs leave it alone.
    Suspended,
    /// A stack that it depends on is not healthy at the newest commit.
    Waiting,
    /// The engine loads, builds and applies it.
    Applying,
    /// Its rollout is running.
    Updating,
    /// It is being taken down.
    Removing,
    /// It runs, but its source no longer defines it.
    Orphaned,
    /// It matches the newest commit, and all services work.
    Healthy,
}

impl fmt::Display for SyncState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Rejected => "rejected",
            Self::RolledBack => "rolled back",
            Self::Failed => "failed",
            Self::Unhealthy => "unhealthy",
            Self::Unconfirmed => "needs confirmation",
            Self::Suspended => "suspended",
            Self::Waiting => "waiting",
            Self::Applying => "applying",
            Self::Updating => "updating",
            Self::Removing => "removing",
            Self::Orphaned => "orphaned",
            Self::Healthy => "healthy",
        })
    }
}

/// A source with the state of its stacks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceView {
    /// Its name.
    pub name: String,
    /// Its options.
    pub settings: SourceSettings,
    /// Its last check, which the engine fills in.
    pub check: SourceCheck,
    /// See [`Source::commit`].
    pub commit: Option<Commit>,
    /// See [`Source::mistake`].
    pub mistake: Option<String>,
    /// See [`Source::suspension`].
    pub suspension: Option<Suspension>,
    /// Its stacks.
    pub stacks: BTreeMap<StackName, FollowedView>,
    /// See [`Source::permits`].
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub permits: BTreeSet<super::Permit>,
    /// See [`Source::preview_settings`].
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub preview_settings: super::PreviewSettings,
    /// Set if it is a preview.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preview: Option<super::PreviewView>,
}

/// A followed stack with its state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FollowedView {
    /// The state.
    pub state: SyncState,
    /// The reason for the state; may be empty.
    pub detail: String,
    /// Whether the state will change without the help of a user.
    pub is_progressing: bool,
    /// When the state may change only because time has passed.
    pub look_again: Option<Timestamp>,
    /// Whether it has been applying a commit for longer than its timeout.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_overdue: bool,
    /// When its running rollout fails.
    pub deadline: Option<Timestamp>,
    /// Whether its commit has succeeded, but can still fail because the engine is watching it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_watched: bool,
    /// What its running rollout waits for without a deadline.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause: Option<crate::Pause>,
    /// The commit that it runs, and since when.
    pub running: Option<(String, Timestamp)>,
    /// The number of replicas that are ready or have completed, and the number of all.
    pub replicas: (usize, usize),
    /// The name and the id of the image of each service that is not built. `x-update` reports its own tags.
    pub images: BTreeMap<String, (String, crate::PinnedImage)>,
    /// See [`super::Definition::depends_on`].
    pub depends_on: BTreeSet<StackName>,
    /// See [`Followed::is_owned`].
    pub is_owned: bool,
    /// See [`Followed::is_outdated`].
    pub is_outdated: bool,
    /// Its own suspension, or that of its source.
    pub suspension: Option<Suspension>,
    /// The command that ends that suspension.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resume_command: Option<String>,
    /// The answer to a manual change, unless users may change it.
    pub refusal: Option<Refusal>,
    /// The commands that do not get that answer.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub allow_manual: BTreeSet<compose_spec::manifest::ManualCommand>,
    /// The command that prints the logs of its commit, if that was rolled back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub logs_command: Option<String>,
    /// The warnings about its data. The engine adds those of `orc up`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// Explains why branches that match its rule have no preview.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub skipped_previews: Vec<String>,
    /// See [`super::Rejection::build`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed_build: Option<super::FailedBuild>,
}

impl State {
    /// Returns a source with the state of its stacks.
    #[must_use]
    pub fn source_view(&self, name: &str, now: Timestamp) -> Option<SourceView> {
        let source = self.sources.get(name)?;
        let previews = (!source.branches.is_empty()).then(|| self.plan_previews(name, source));
        let previews = previews.unwrap_or_default();
        let stacks = source.stacks.iter().map(|(stack, followed)| {
            let mut view = self.followed_view(source, stack, followed, now);
            if view.state == SyncState::Unconfirmed {
                view.detail += &format!("; take it down with `orc git sync {name} --prune`");
            }
            view.refusal = source.refusal_of_changes(name, stack);
            view.resume_command = source.resume_command(name, stack);
            view.skipped_previews = previews.skipped(stack, |_| true);
            if followed.definition.previews.is_some() && source.branches.len() >= PREVIEW_BRANCHES {
                let text = format!("no preview for new branches: {PREVIEW_BRANCHES} branches match, which is the limit");
                view.skipped_previews.push(text);
            }
            (stack.clone(), view)
        });
        Some(SourceView {
            name: name.to_owned(),
            settings: source.settings.clone(),
            check: SourceCheck::default(),
            commit: source.commit.clone(),
            permits: source.permits.clone(),
            preview_settings: source.preview_settings.clone(),
            preview: (source.preview.as_ref()).map(|preview| self.preview_view(preview)),
            mistake: source.mistake.clone(),
            suspension: source.suspension.clone(),
            stacks: stacks.collect(),
        })
    }

    fn followed_view(
        &self,
        source: &Source,
        name: &StackName,
        stack: &Followed,
        now: Timestamp,
    ) -> FollowedView {
        let mut status = self.sync_status(source, name, stack, now);
        if let (Some(applied), Some(newest), None) =
            (&stack.applied, &source.commit, &source.mistake)
            && status.state == SyncState::Healthy
            && applied.commit != newest.id
        {
            status.detail = format!("unchanged in {}", short_commit(&newest.id));
        }
        let history = self.histories.get(name).filter(|_| stack.is_owned);
        let services = history.and_then(|history| Some(history.services(history.newest()?)));
        let (mut images, mut replicas) = (BTreeMap::new(), (0, 0));
        let mut warnings = Vec::new();
        for (service, spec, id) in services.into_iter().flatten() {
            if let (Some(image), Some(id), None) = (&spec.compose.image, id, &spec.compose.build)
                && spec.update_rule().is_none()
            {
                images.insert(service.clone(), (image.clone(), id.to_owned()));
            }
            let key = ServiceKey::new(name, service);
            if let Some(service) = self.service(&key) {
                warnings.extend(self.tasks_of(&key).flat_map(|task| {
                    task.warnings()
                        .map(|text| format!("{}: {text}", task.container_name()))
                }));
                let of_service = self.replicas(&key, service);
                replicas.0 += of_service.working();
                replicas.1 += of_service.wanted;
            }
        }
        FollowedView {
            state: status.state,
            detail: status.detail,
            is_progressing: status.is_progressing,
            look_again: status.look_again,
            is_overdue: status.state == SyncState::Applying
                && stack.overdue_at().is_some_and(|at| at <= now),
            running: self.running_commit(name, stack),
            deadline: self.guard_of(name).map(|guard| guard.deadline),
            is_watched: history.is_some_and(|history| history.assessment.watch.is_some()),
            pause: self.guard_of(name).and_then(|guard| guard.pause.clone()),
            replicas,
            images,
            depends_on: stack.definition.depends_on.clone(),
            is_owned: stack.is_owned,
            is_outdated: stack.is_outdated,
            suspension: source.suspension_of(stack).cloned(),
            resume_command: None,
            refusal: None,
            allow_manual: stack.definition.allow_manual.clone(),
            logs_command: (stack.applied.as_ref())
                .filter(|_| status.state == SyncState::RolledBack)
                .map(|applied| name.logs_command(applied.revision)),
            warnings,
            skipped_previews: Vec::new(),
            failed_build: (stack.rejection.as_ref()).and_then(|rejection| rejection.build.clone()),
        }
    }

    /// Returns the commit whose content a stack runs. After a rollback, that is an earlier one than the last applied.
    fn running_commit(&self, name: &StackName, stack: &Followed) -> Option<(String, Timestamp)> {
        let (applied, history) = (stack.applied.as_ref()?, self.histories.get(name)?);
        let newest = history.newest()?;
        if newest.number == applied.revision {
            return Some((applied.commit.clone(), applied.at));
        }
        let revisions = history.revisions.iter().rev();
        let commits = revisions
            .filter(|revision| matches!(revision.note.origin, RevisionOrigin::Source { .. }));
        match &history.original_of(newest, commits)?.note.origin {
            RevisionOrigin::Source { commit, .. } => Some((commit.clone(), newest.at)),
            _ => None,
        }
    }
}

impl Source {
    /// Returns the answer to a manual change of a stack, unless users may change it. `name` is the source's name.
    pub(crate) fn refusal_of_changes(&self, name: &str, stack: &StackName) -> Option<Refusal> {
        let followed = self.stacks.get(stack)?;
        let commit = short_commit(&self.commit.as_ref()?.id);
        let is_protected = followed.is_owned
            && followed.removal.is_none()
            && self.suspension_of(followed).is_none();
        let refusal = |owner: String, remedy: String| Refusal::Conflict {
            message: format!("cannot change stack `{stack}`: it is {owner} at {commit}"),
            hint: Some(remedy),
        };
        is_protected.then(|| match &self.preview {
            Some(preview) => refusal(
                format!("the preview of branch `{}`", preview.branch),
                format!("push a commit, remove it with `orc git rm {name}`, or add `--override`, which suspends it until `orc git resume {name}`"),
            ),
            None => refusal(
                format!("managed by source `{name}`"),
                format!("push a commit, or add `--override`, which suspends the stack until `orc git resume {name}/{stack}`"),
            ),
        })
    }

    /// Returns the command that resumes a stack, if the stack is suspended. `name` is the source's name.
    pub(crate) fn resume_command(&self, name: &str, stack: &StackName) -> Option<String> {
        self.suspension_of(self.stacks.get(stack)?)?;
        Some(match self.suspension {
            Some(_) => format!("orc git resume {name}"),
            None => format!("orc git resume {name}/{stack}"),
        })
    }
}

impl FollowedView {
    /// Returns whether the stack refuses `orc scale`.
    #[must_use]
    pub fn refuses_scaling(&self) -> bool {
        let scale = compose_spec::manifest::ManualCommand::Scale;
        self.refusal.is_some() && !self.allow_manual.contains(&scale)
    }
}
