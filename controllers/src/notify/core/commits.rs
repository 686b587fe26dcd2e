//! The messages about commits: one for each result, once all stacks of the commit have reached theirs.

use std::collections::BTreeMap;

use cluster::{Commit, PreviewView, Source, SourceView, StackName, SyncState, short_commit};

use super::Message;
use super::message::PreviewFields;
use crate::Input;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    Applied,
    Rejected,
    RolledBack,
    Failed,
}

/// What the receivers know about each source.
#[derive(Default)]
pub(super) struct Commits(BTreeMap<String, Reported>);

#[derive(Default)]
struct Reported {
    /// The commit that was rejected as a whole, until a valid one follows.
    rejected_commit: Option<String>,
    /// The last outcome of each stack, with the digest of the files that led to it.
    stacks: BTreeMap<StackName, (Outcome, String)>,
    /// The last view of a preview, for the message about its removal.
    preview: Option<PreviewView>,
}

impl Commits {
    /// Assumes that an earlier engine has reported all outcomes, except for a commit that is still being deployed.
    pub(super) fn inherit(input: &Input<'_>) -> Self {
        let mut commits = Self::default();
        for (source, view) in sources(input) {
            let reported = commits.0.entry(view.name.clone()).or_default();
            reported.update(source, &view);
            // An image update deploys a commit again.
            let is_redeployed = |name: &StackName| input.state.running_update(name).is_some();
            let is_unreported =
                view.mistake.is_none() && deploying_stacks(&view).any(|name| !is_redeployed(name));
            let newest = view.commit.as_ref().map(|commit| &commit.id);
            for (name, stack) in &source.stacks {
                let applied = stack.applied.as_ref();
                let is_unchanged = applied.is_some_and(|applied| {
                    Some(&applied.commit) != newest && applied.inputs == stack.definition.inputs
                });
                if let Some(applied) = applied
                    && is_redeployed(name)
                {
                    let result = (Outcome::Applied, applied.inputs.clone());
                    reported.stacks.entry(name.clone()).or_insert(result);
                } else if is_unreported && !is_unchanged {
                    reported.stacks.remove(name);
                }
            }
        }
        commits
    }

    pub(super) fn update(&mut self, input: &Input<'_>) -> Vec<Message> {
        let removed = (self.0).extract_if(.., |name, _| !input.state.sources.contains_key(name));
        let previews = removed.filter_map(|(name, reported)| Some((name, reported.preview?)));
        let mut messages = Vec::from_iter(previews.map(|(name, view)| removal(&name, &view)));
        for (source, view) in sources(input) {
            if view.mistake.is_some() || deploying_stacks(&view).next().is_none() {
                messages.extend(
                    self.0
                        .entry(view.name.clone())
                        .or_default()
                        .update(source, &view),
                );
            }
        }
        messages
    }
}

fn sources<'a>(input: &Input<'a>) -> impl Iterator<Item = (&'a Source, SourceView)> {
    let sources = input.state.sources.iter();
    sources.filter_map(|(name, source)| Some((source, input.state.source_view(name, input.now)?)))
}

fn deploying_stacks(view: &SourceView) -> impl Iterator<Item = &StackName> {
    let deploying = view.stacks.iter().filter(|(_, stack)| {
        matches!(stack.state, SyncState::Applying | SyncState::Updating) && stack.is_progressing
    });
    deploying.map(|(name, _)| name)
}

impl Reported {
    fn update(&mut self, source: &Source, view: &SourceView) -> Vec<Message> {
        self.preview.clone_from(&view.preview);
        let Some(commit) = &view.commit else {
            return Vec::new();
        };
        let previously_rejected = self.rejected_commit.take();
        if let Some(error) = &view.mistake {
            self.rejected_commit = Some(commit.id.clone());
            return match previously_rejected == self.rejected_commit {
                true => Vec::new(),
                false => vec![message(Outcome::Rejected, view, commit, error)],
            };
        }
        let mut details = BTreeMap::<_, Vec<_>>::new();
        if previously_rejected.is_some() {
            // The repair is worth a message even if it changes no stack.
            details.insert(Outcome::Applied, Vec::new());
        }
        self.stacks.retain(|name, _| view.stacks.contains_key(name));
        for (name, stack) in &view.stacks {
            let outcome = match stack.state {
                SyncState::Rejected => Outcome::Rejected,
                SyncState::RolledBack => Outcome::RolledBack,
                SyncState::Failed => Outcome::Failed,
                SyncState::Healthy | SyncState::Unhealthy => Outcome::Applied,
                _ => continue,
            };
            let result = (outcome, source.stacks[name].definition.inputs.clone());
            if self.stacks.get(name) == Some(&result) {
                continue;
            }
            self.stacks.insert(name.clone(), result);
            details
                .entry(outcome)
                .or_default()
                .push(match (outcome, &stack.logs_command) {
                    (Outcome::Applied, _) if view.preview.is_some() => {
                        let urls = view.preview.iter().flat_map(|preview| &preview.urls);
                        Vec::from_iter([&name.0].into_iter().chain(urls).cloned()).join(" ")
                    }
                    (Outcome::Applied, _) => name.to_string(),
                    (_, Some(command)) => format!("{name}: {}; see `{command}`", stack.detail),
                    (_, None) => format!("{name}: {}", stack.detail),
                });
        }
        details
            .into_iter()
            .map(|(outcome, stacks)| message(outcome, view, commit, &stacks.join("; ")))
            .collect()
    }
}

fn message(outcome: Outcome, view: &SourceView, commit: &Commit, details: &str) -> Message {
    let (event, result) = match outcome {
        Outcome::Applied => ("commit_applied", "is applied"),
        Outcome::Rejected => ("commit_rejected", "is rejected"),
        Outcome::RolledBack => ("commit_rolled_back", "is rolled back"),
        Outcome::Failed => ("commit_failed", "has failed"),
    };
    let (event, origin) = match &view.preview {
        None => (event, view.name.clone()),
        Some(preview) if outcome == Outcome::Applied => ("preview_ready", origin(preview)),
        Some(preview) => ("preview_failed", origin(preview)),
    };
    let colon = if details.is_empty() { "" } else { ": " };
    let text = format!(
        "Commit {} of {origin} ({}) {result}{colon}{details}",
        short_commit(&commit.id),
        commit.subject
    );
    let mut message = Message::new(event, &view.name, &text);
    message.commit = Some(commit.id.clone());
    message.preview = view.preview.as_ref().map(fields);
    message
}

fn removal(name: &str, preview: &PreviewView) -> Message {
    let reason = preview.end.map(|end| format!(": {end}"));
    let text = format!(
        "Preview {name} of {} was removed{}",
        origin(preview),
        reason.unwrap_or_default()
    );
    let mut message = Message::new("preview_removed", name, &text);
    message.preview = Some(fields(preview));
    message
}

fn origin(preview: &PreviewView) -> String {
    format!("branch {} in {}", preview.branch, preview.source)
}

fn fields(preview: &PreviewView) -> PreviewFields {
    PreviewFields {
        source: preview.source.clone(),
        branch: preview.branch.clone(),
        urls: preview.urls.clone(),
    }
}
