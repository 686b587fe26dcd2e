//! The messages about commits: one for each result, once all stacks of the commit have reached theirs.

use std::collections::BTreeMap;

use cluster::notifications::{CommitOutcome as Outcome, Record, RecordKey, ReportedSource};
use cluster::{Commit, PreviewView, Source, SourceView, StackName, SyncState, short_commit};

use super::message::PreviewFields;
use super::{Message, Records};
use crate::Input;

/// What the receivers know about each source.
#[derive(Default)]
pub(super) struct Commits(BTreeMap<String, ReportedSource>);

impl Commits {
    /// Takes over the results that an earlier leader has reported for a source. Other records have no effect.
    pub(super) fn load(&mut self, key: &RecordKey, record: &Record) {
        if let (RecordKey::Source(name), Record::Source(reported)) = (key, record) {
            self.0.insert(name.clone(), reported.clone());
        }
    }

    pub(super) fn save(&self, records: &mut Records) {
        for (name, reported) in &self.0 {
            records.insert(
                RecordKey::Source(name.clone()),
                Record::Source(reported.clone()),
            );
        }
    }

    /// Counts all results so far as reported, even if other stacks of their source are still deploying.
    pub(super) fn skip_results(&mut self, input: &Input<'_>) {
        for (source, view) in sources(input) {
            report(self.0.entry(view.name.clone()).or_default(), source, &view);
        }
    }

    pub(super) fn update(&mut self, input: &Input<'_>) -> Vec<Message> {
        let removed = (self.0).extract_if(.., |name, _| !input.state.sources.contains_key(name));
        let previews = removed.filter_map(|(name, reported)| Some((name, reported.preview?)));
        let mut messages = Vec::from_iter(previews.map(|(name, view)| removal(&name, &view)));
        for (source, view) in sources(input) {
            if view.mistake.is_some() || deploying_stacks(&view).next().is_none() {
                let reported = self.0.entry(view.name.clone()).or_default();
                messages.extend(report(reported, source, &view));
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

/// Returns the messages about the results that are not in `reported`, and adds them to it.
fn report(reported: &mut ReportedSource, source: &Source, view: &SourceView) -> Vec<Message> {
    reported.preview.clone_from(&view.preview);
    let Some(commit) = &view.commit else {
        return Vec::new();
    };
    let previously_rejected = reported.rejected_commit.take();
    if let Some(error) = &view.mistake {
        reported.rejected_commit = Some(commit.id.clone());
        return match previously_rejected == reported.rejected_commit {
            true => Vec::new(),
            false => vec![message(Outcome::Rejected, view, commit, error)],
        };
    }
    let mut details = BTreeMap::<_, Vec<_>>::new();
    if previously_rejected.is_some() {
        // The repair is worth a message even if it changes no stack.
        details.insert(Outcome::Applied, Vec::new());
    }
    reported
        .stacks
        .retain(|name, _| view.stacks.contains_key(name));
    for (name, stack) in &view.stacks {
        let outcome = match stack.state {
            SyncState::Rejected => Outcome::Rejected,
            SyncState::RolledBack => Outcome::RolledBack,
            SyncState::Failed => Outcome::Failed,
            SyncState::Healthy | SyncState::Unhealthy => Outcome::Applied,
            _ => continue,
        };
        let result = (outcome, source.stacks[name].definition.inputs.clone());
        if reported.stacks.get(name) == Some(&result) {
            continue;
        }
        reported.stacks.insert(name.clone(), result);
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
