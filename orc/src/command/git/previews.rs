//! Finds previews by their branch, and shows them in the output of `orc git ls`.

use std::collections::BTreeSet;

use client::cluster::{
    FollowedView, PreviewView, StackName, SyncState, Timestamp, age, short_commit,
};
use client::failure::{Failure, Outcome};
use client::source::SourceView;
use serde_json::{Value, json};

use super::ls;
use crate::command::ps::time;
use crate::output::Output;
use crate::output::table::Table;

/// A source that is a preview.
#[derive(Clone, Copy)]
pub(super) struct Row<'a> {
    pub(super) source: &'a SourceView,
    pub(super) preview: &'a PreviewView,
}

impl<'a> Row<'a> {
    pub(super) fn of(source: &'a SourceView) -> Option<Self> {
        let preview = source.preview.as_ref()?;
        Some(Self { source, preview })
    }

    pub(super) fn name(self) -> &'a String {
        &self.source.name
    }

    /// Returns its stack, once a commit was read.
    fn stack(self) -> Option<&'a FollowedView> {
        self.source.stacks.values().next()
    }

    fn commit(self) -> Option<&'a String> {
        Some(&self.stack()?.running.as_ref()?.0)
    }

    /// Returns its state and the reason for it.
    fn state(self) -> (String, String) {
        let error = &self.source.check.error;
        let problem = (!error.is_empty() && self.preview.end.is_none()).then(|| error.clone());
        match (problem.or(self.source.mistake.clone()), self.stack()) {
            (Some(problem), _) => (SyncState::Rejected.to_string(), problem),
            (None, Some(stack)) if stack.state == SyncState::Healthy => {
                (stack.state.to_string(), String::new())
            }
            (None, Some(stack)) => {
                let name = StackName(self.name().clone());
                (stack.state.to_string(), ls::detail(self.source, &name))
            }
            (None, None) => ("fetching".to_owned(), String::new()),
        }
    }

    pub(super) fn json(self) -> Value {
        let (state, detail) = self.state();
        json!({
            "Preview": self.source.name,
            "Source": self.preview.source,
            "Stack": self.preview.stack,
            "Branch": self.preview.branch,
            "Commit": self.commit(),
            "State": state,
            "Detail": detail,
            "Urls": self.preview.urls,
            "ExpiresAt": self.preview.expires_at.map(time),
            "Warnings": self.stack().map_or(&[][..], |stack| &stack.warnings),
        })
    }
}

/// Returns the name of the preview that `BRANCH` or `STACK/BRANCH` stands for, if there is one.
pub(super) fn of_branch(views: &[SourceView], text: &str) -> Outcome<Option<String>> {
    let qualified = |row: &Row<'_>| format!("{}/{}", row.preview.stack, row.preview.branch);
    let rows = views.iter().filter_map(Row::of);
    match Vec::from_iter(rows.filter(|row| row.preview.branch == text || qualified(row) == text))[..]
    {
        [] => Ok(None),
        [row] => Ok(Some(row.name().clone())),
        ref rows => {
            let names = Vec::from_iter(rows.iter().map(|row| format!("`{}`", qualified(row))));
            Err(
                Failure::new(format!("branch `{text}` has several previews"))
                    .hint(format!("name one of {}", names.join(", "))),
            )
        }
    }
}

/// Returns the previews of a source, or the one with this name.
pub(super) fn of_source<'a>(views: &'a [SourceView], name: &str) -> Vec<Row<'a>> {
    let rows = views.iter().filter_map(Row::of);
    (rows.filter(|row| row.preview.source == name || row.source.name == name)).collect()
}

pub(super) fn table(rows: &[Row<'_>], now: Timestamp) -> Table {
    let mut table = Table::new(&[
        "PREVIEW", "BRANCH", "COMMIT", "STATE", "EXPIRES", "URL", "DETAIL",
    ]);
    for row in rows {
        let ((state, detail), preview) = (row.state(), row.preview);
        let left = preview.expires_at.map(|at| age(at.ms_since(now) / 1000));
        table.row([
            row.source.name.clone(),
            preview.branch.clone(),
            row.commit().map_or("-", |id| short_commit(id)).to_owned(),
            state,
            left.map(|left| format!("in {left}")).unwrap_or_default(),
            preview.urls.first().cloned().unwrap_or_default(),
            detail,
        ]);
    }
    table.without_empty_columns()
}

/// Says which branches have no preview. Previews carry this only for users who cannot see the stack with the rule.
pub(super) fn warn_of_skipped(rows: &[Row<'_>], output: &Output) {
    let stacks = rows.iter().filter_map(|row| row.stack());
    for text in BTreeSet::from_iter(stacks.flat_map(|stack| &stack.skipped_previews)) {
        output.warning(text);
    }
}

/// Prints the warnings about previews. Those of one stack usually have the same ones, which appear once.
pub(super) fn warn(rows: &[Row<'_>], output: &Output) {
    let mut texts = BTreeSet::new();
    for row in rows {
        let warnings = row.stack().into_iter().flat_map(|stack| &stack.warnings);
        texts.extend(warnings.map(|text| format!("preview of `{}`: {text}", row.preview.stack)));
    }
    texts.iter().for_each(|text| output.warning(text));
    warn_of_skipped(rows, output);
    for row in rows {
        if row
            .stack()
            .is_some_and(|stack| stack.failed_build.is_some())
        {
            ls::mention_failed_build(row.name(), output);
        }
    }
}
