//! The key `previews`, which gives each matching branch a copy of a stack.

use std::collections::BTreeSet;
use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::discover::matches;
use super::keys::StackKeys;
use super::values::{Named, Parse, Text, Timeout, check_keys, expect, keys, keyword};
use super::{StackEntry, last};
use crate::diagnostic::report::Report;
use crate::yaml::node::Node;
use crate::{Code, Diagnostic, Duration, limits};

const DEFAULT_MAX: usize = 10;

keys! {
    pub(super) struct PreviewKeys {
        /// The branches that get a preview, such as `preview/*`. A pattern that starts with `!` excludes branches.
        branches: Patterns,
        /// The maximum number of previews. Defaults to 10.
        max: Count,
        /// Remove a preview this long after the last push to its branch. By default, it stays as long as its branch.
        expire: Timeout,
        /// Variables for interpolation, instead of the stack's `env`. Values can contain `${ORC_PREVIEW}` and `${ORC_COMMIT}`.
        env: Named<Text>,
        /// Files with variables for interpolation, instead of the stack's `env_files`. Defaults to `.env`.
        env_files: Vec<Text>,
        /// A Compose file to merge into the stack's files, relative to the stack's directory.
        override_file: Text,
        /// Whether to `keep` (the default) or `delete` the volumes of a removed preview.
        volumes: Volumes,
    }
}

/// The settings for the previews of a stack.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreviewRule {
    /// Patterns for branch names.
    pub branches: Vec<String>,
    /// The maximum number of previews.
    pub max: usize,
    /// How long a preview stays after the last push.
    pub expire: Option<Duration>,
    /// Whether the volumes of a removed preview are deleted.
    pub deletes_volumes: bool,
    /// A Compose file to merge after the entry's files.
    pub override_file: Option<PathBuf>,
    /// How to load a preview. Its variables still contain `${ORC_PREVIEW}`.
    pub entry: StackEntry,
}

impl PreviewRule {
    /// Returns a rule with the default settings.
    #[must_use]
    pub fn new(branches: Vec<String>, entry: StackEntry) -> Self {
        Self {
            branches,
            max: DEFAULT_MAX,
            expire: None,
            deletes_volumes: false,
            override_file: None,
            entry,
        }
    }

    /// Returns whether a branch matches a pattern, and none of the exclusions. As in Git, `*` also matches `/`.
    #[must_use]
    pub fn matches(&self, branch: &str) -> bool {
        let mut is_included = false;
        for pattern in &self.branches {
            match pattern.strip_prefix('!') {
                Some(excluded) if matches(excluded, branch) => return false,
                Some(_) => {}
                None => is_included |= matches(pattern, branch),
            }
        }
        is_included
    }

    /// Reads the rule of a stack. The stack's variables are left out, because they may lead to production's data.
    pub(super) fn read(layers: &[&StackKeys], stack: &StackEntry) -> Option<Self> {
        let keys = &last(layers, |keys| &keys.previews)?.0;
        let variables = keys.env.iter().flat_map(|env| &env.0);
        let text = |value: &Option<Text>| value.as_ref().map(|value| value.text.clone());
        let entry = StackEntry {
            env: variables
                .map(|(name, value)| (name.clone(), text(value).unwrap_or_default()))
                .collect(),
            env_files: (keys.env_files.iter().flatten())
                .map(|file| PathBuf::from(&file.text))
                .collect(),
            depends_on: BTreeSet::new(),
            ..stack.clone()
        };
        let branches = keys.branches.as_ref()?.0.clone();
        let rule = Self {
            max: keys.max.as_ref().map_or(DEFAULT_MAX, |max| max.0),
            expire: keys.expire.as_ref().map(|expire| expire.0),
            deletes_volumes: keys.volumes == Some(Volumes::Delete),
            override_file: text(&keys.override_file).map(PathBuf::from),
            ..Self::new(branches, entry)
        };
        (!rule.branches.is_empty()).then_some(rule)
    }
}

// The keys of a rule, of which `branches` is required.
#[derive(JsonSchema)]
#[schemars(transparent, extend("required" = ["branches"]))]
pub(super) struct Previews(PreviewKeys);

impl Parse for Previews {
    fn parse(name: &str, node: &Node, report: &mut Report) -> Option<Self> {
        let keys = PreviewKeys::parse(name, node, report)?;
        if node.get("branches").is_none_or(Node::is_null) {
            let error = Diagnostic::error(Code::Schema, node.span, "`previews` needs `branches`");
            report.add(error.hint("for example, `branches: \"preview/*\"`"));
        }
        for Text { text, span } in keys.env.iter().flat_map(|env| env.0.values().flatten()) {
            for name in ["ORC_PREVIEW", "ORC_COMMIT"] {
                let rest = text.replace(&format!("${{{name}}}"), "");
                if rest.contains(&format!("${name}")) || rest.contains(&format!("${{{name}")) {
                    report.error(
                        Code::Value,
                        *span,
                        format!("write the variable as `${{{name}}}` here"),
                    );
                }
            }
        }
        Some(Self(keys))
    }
}

#[derive(JsonSchema)]
#[schemars(with = "PatternsSchema")]
pub(super) struct Patterns(Vec<String>);

#[derive(JsonSchema)]
#[schemars(untagged)]
#[expect(dead_code, reason = "only the schema uses it")]
enum PatternsSchema {
    One(Text),
    List(Vec<Text>),
}

impl Parse for Patterns {
    fn parse(name: &str, node: &Node, report: &mut Report) -> Option<Self> {
        let patterns = match node.as_seq() {
            Some(_) => Vec::<Text>::parse(name, node, report)?,
            None => vec![Text::parse(name, node, report)?],
        };
        if patterns.len() > limits::BRANCH_PATTERNS {
            let message = format!("there are more than {} patterns", limits::BRANCH_PATTERNS);
            report.error(Code::Limit, node.span, message);
        }
        for Text { text, span } in &patterns {
            // Git forbids these characters in branch names, so such a pattern would match nothing.
            let is_invalid = |c: char| c.is_whitespace() || "?[\\^~:".contains(c);
            if text.is_empty() || text.starts_with("refs/") || text.contains(is_invalid) {
                let message = format!("`{text}` is not a pattern for branch names");
                let hint = "write a name such as `preview/*`; the only wildcard is `*`";
                report.add(Diagnostic::error(Code::Value, *span, message).hint(hint));
            }
        }
        Some(Self(patterns.into_iter().map(|item| item.text).collect()))
    }
}

#[derive(JsonSchema)]
pub(super) struct Count(#[schemars(range(min = 1, max = limits::PREVIEWS))] usize);

impl Parse for Count {
    fn parse(name: &str, node: &Node, report: &mut Report) -> Option<Self> {
        let count = node.to_text().and_then(|text| text.parse().ok());
        let count = count.filter(|count| (1..=limits::PREVIEWS).contains(count));
        let expected = format!("a number from 1 to {}", limits::PREVIEWS);
        expect(count, name, node, &expected, report).map(Self)
    }
}

#[derive(Clone, Copy, Deserialize, JsonSchema, PartialEq)]
#[serde(rename_all = "lowercase")]
pub(super) enum Volumes {
    Keep,
    Delete,
}

impl Parse for Volumes {
    fn parse(name: &str, node: &Node, report: &mut Report) -> Option<Self> {
        keyword(name, node, "`keep` or `delete`", report)
    }
}
