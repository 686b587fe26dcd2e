//! Previews: copies of a stack that follow other branches of its source.
//!
//! Each preview is a restricted source of its own, with one stack of the same name. So it has its own permits, working
//! directory and build cache, and the rules that separate restricted sources also separate previews. The state derives
//! these sources from the rules in `orc.yaml` and the branches that the leader has listed (`preview_plan`).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use compose_spec::manifest::{PreviewRule, StackEntry};
use serde::{Deserialize, Serialize};

use super::permit::Kind;
use super::{Permit, Source, SourceAction};
use crate::{StackName, State, Timestamp, limits};

/// The variable that has a preview's label.
pub const PREVIEW_VARIABLE: &str = "ORC_PREVIEW";
/// Characters of a branch name in a label. A whole label has at most 38, which leaves room for a prefix such as `api-`.
const LABEL_NAME_CHARS: usize = 25;
const LABEL_HASH_CHARS: usize = 12;

/// What an administrator has given to the previews of a source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PreviewSettings {
    /// See [`super::SourceSettings::env`].
    pub env: BTreeMap<String, String>,
    /// See [`super::SourceSettings::secret_env`].
    pub secret_env: BTreeMap<String, String>,
    /// See [`super::SourceCredentials::age_key`].
    pub age_key: Option<String>,
    /// See [`Source::permits`].
    pub permits: BTreeSet<Permit>,
}

/// A branch that matches a rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Branch {
    /// The id of its commit; empty for the branch that the source itself follows.
    pub commit: String,
    /// When a leader first saw that commit.
    pub pushed_at: Timestamp,
    /// The previews that a user has removed. They return with the next push.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub removed: BTreeSet<StackName>,
}

/// The origin of a source that is a preview.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Preview {
    /// The source that has the rule.
    pub source: String,
    /// The stack that it is a copy of.
    pub stack: StackName,
    /// The name of its branch.
    pub branch: String,
    /// The last rule that covered it, with the longest `expire` that it has had.
    pub rule: PreviewRule,
    /// Set while it is being removed.
    pub end: Option<PreviewEnd>,
}

/// The reason why a preview is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "`Display` explains them")]
pub enum PreviewEnd {
    BranchDeleted,
    Expired,
    NoRule,
    Removed,
}

/// A preview as users see it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreviewView {
    /// See [`Preview::source`].
    pub source: String,
    /// See [`Preview::stack`].
    pub stack: StackName,
    /// See [`Preview::branch`].
    pub branch: String,
    /// The URLs of its routes.
    pub urls: Vec<String>,
    /// When it is removed, unless its branch changes before.
    pub expires_at: Option<Timestamp>,
    /// See [`PreviewRule::deletes_volumes`].
    pub deletes_volumes: bool,
    /// See [`Preview::end`].
    pub end: Option<PreviewEnd>,
    /// Whether only a suspension keeps it from being removed with its volumes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_deletion_suspended: bool,
}

impl fmt::Display for PreviewEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::BranchDeleted => "its branch was deleted",
            Self::Expired => "it has expired",
            Self::NoRule => "its rule or its source was changed or removed",
            Self::Removed => "a user has removed it",
        })
    }
}

impl PreviewSettings {
    /// Returns the digests of its blobs.
    pub(crate) fn digests(&self) -> impl Iterator<Item = &str> {
        let all = self.secret_env.values().chain(&self.age_key);
        all.map(String::as_str)
    }
}

impl Branch {
    pub(crate) fn expires_at(&self, rule: &PreviewRule) -> Option<Timestamp> {
        let ms = rule.expire?.as_nanos().unsigned_abs() / 1_000_000;
        Some(self.pushed_at.plus_ms(ms))
    }
}

impl Preview {
    /// Returns the value of [`PREVIEW_VARIABLE`].
    pub(crate) fn label(&self) -> String {
        label_of(&self.branch)
    }

    /// Returns the permit that gives each preview the counterpart of a permit for this one.
    pub(crate) fn permit_for_all(&self, permit: &Permit) -> Permit {
        let after_label = permit.name.rsplit_once(&self.label()).map(|(_, rest)| rest);
        match after_label.and_then(|rest| rest.split_once('.')) {
            Some((_, domain)) if permit.kind == Kind::Domain => Permit::new(Kind::Domain, domain),
            _ => permit.clone(),
        }
    }

    /// Returns whether its volumes go with it. A rule that is gone deletes nothing, because that may be a mistake.
    pub(crate) fn deletes_volumes(&self) -> bool {
        self.rule.deletes_volumes && self.end != Some(PreviewEnd::NoRule)
    }

    /// Returns the name of its source and of its stack.
    #[must_use]
    pub fn name(&self) -> StackName {
        StackName(format!("{}-{}", self.stack, self.label()))
    }

    /// Returns the rule's entry, with the label in its variables.
    #[must_use]
    pub fn entry(&self) -> StackEntry {
        let (mut entry, label) = (self.rule.entry.clone(), self.label());
        for value in entry.env.values_mut() {
            *value = value.replace("${ORC_PREVIEW}", &label);
        }
        entry
    }
}

/// Turns a branch name into a DNS label. It always ends with a hash of the name, so a branch such as `preview/www` does
/// not get the stack, the volumes or the hostname of production or of another branch.
fn label_of(branch: &str) -> String {
    let words = branch.split(|c: char| !c.is_ascii_alphanumeric());
    let mut name = Vec::from_iter(words.filter(|word| !word.is_empty())).join("-");
    name.truncate(LABEL_NAME_CHARS);
    let name = match name.trim_end_matches('-') {
        "" => "branch".to_owned(),
        name => name.to_ascii_lowercase(),
    };
    let hash = crate::sha256(branch);
    format!("{name}-{}", &hash[..LABEL_HASH_CHARS])
}

impl Source {
    /// Returns the rules of the stacks that it owns and defines.
    pub(crate) fn preview_rules(&self) -> impl Iterator<Item = (&StackName, &PreviewRule)> {
        let stacks = self.stacks.iter();
        let current = stacks.filter(|(_, stack)| stack.is_owned && stack.removal.is_none());
        current.filter_map(|(name, stack)| Some((name, stack.definition.previews.as_deref()?)))
    }

    pub(super) fn preview_rule(&self, stack: &StackName) -> Option<&PreviewRule> {
        let mut rules = self.preview_rules();
        rules.find_map(|(name, rule)| (name == stack).then_some(rule))
    }

    /// Returns the action that records a successful listing, unless it would change nothing.
    #[must_use]
    pub fn branch_update(
        &self,
        listed: &BTreeMap<String, String>,
        at: Timestamp,
    ) -> Option<SourceAction> {
        let rules = Vec::from_iter(self.preview_rules().map(|(_, rule)| rule));
        if rules.is_empty() && self.branches.is_empty() {
            return None;
        }
        let matches = |(name, _): &(&String, _)| rules.iter().any(|rule| rule.matches(name));
        let mut found = Vec::from_iter(listed.iter().filter(matches));
        // A flood of new branches must not remove a preview.
        found.sort_by_key(|(name, _)| !self.branches.contains_key(*name));
        found.truncate(limits::PREVIEW_BRANCHES);
        let is_known = |(name, commit): &(&String, &String)| {
            (self.branches.get(*name)).is_some_and(|known| known.commit == **commit)
        };
        let is_same = found.len() == self.branches.len() && found.iter().all(is_known);
        if is_same && self.next_expiry().is_none_or(|expiry| at < expiry) {
            return None;
        }
        let copy = |(name, commit): (&String, &String)| (name.clone(), commit.clone());
        Some(SourceAction::Branches {
            version: self.version,
            commits: found.into_iter().map(copy).collect(),
            at,
        })
    }

    /// Returns the first expiry that no recorded listing has confirmed.
    pub(super) fn next_expiry(&self) -> Option<Timestamp> {
        let times = self.preview_rules().flat_map(|(_, rule)| {
            let branches = self.branches.iter().filter(|(name, _)| rule.matches(name));
            branches.filter_map(|(_, branch)| branch.expires_at(rule))
        });
        times.filter(|at| *at > self.listed_at).min()
    }

    /// Returns whether it is a preview that is being removed.
    #[must_use]
    pub fn is_ending(&self) -> bool {
        (self.preview.as_ref()).is_some_and(|preview| preview.end.is_some())
    }
}

impl State {
    /// Returns whether a stack is a preview.
    #[must_use]
    pub fn is_preview(&self, stack: &StackName) -> bool {
        self.sources.get(&stack.0).is_some_and(|source| {
            let is_owner = source.stacks.get(stack).is_some_and(|it| it.is_owned);
            is_owner && source.preview.is_some()
        })
    }

    pub(super) fn preview_view(&self, preview: &Preview) -> PreviewView {
        let name = preview.name();
        let stack = self.stacks.get(&name).filter(|_| self.is_preview(&name));
        let services = stack.into_iter().flat_map(|stack| stack.services.values());
        let routes = services.flat_map(|service| service.spec.routes());
        let served = routes.filter(|route| route.share.is_none() && route.redirect.is_none());
        let mut urls = Vec::from_iter(served.map(|route| self.routing.settings.url(&route)));
        // The shortest URL is usually the front page.
        urls.sort_by(|a, b| (a.len(), a).cmp(&(b.len(), b)));
        let source = self.sources.get(&preview.source);
        let branch = source.and_then(|source| source.branches.get(&preview.branch));
        let rule = source.and_then(|source| source.preview_rule(&preview.stack));
        PreviewView {
            source: preview.source.clone(),
            stack: preview.stack.clone(),
            branch: preview.branch.clone(),
            urls,
            expires_at: branch.and_then(|branch| branch.expires_at(rule.unwrap_or(&preview.rule))),
            deletes_volumes: preview.deletes_volumes(),
            end: preview.end,
            is_deletion_suspended: source
                .is_some_and(|source| self.is_deletion_due(source, preview)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_valid_and_differ_for_names_that_normalize_alike() {
        let long = "preview/".to_owned() + &"a".repeat(200);
        let names = [
            "preview/login",
            "preview/Login",
            "preview-login",
            "preview/login_",
            "preview//login",
            "-",
            "日本語",
            "xn--a",
            "preview/0123456789abcdef-x",
            &long,
            &format!("{long}b"),
        ];
        let labels = BTreeSet::from_iter(names.map(label_of));
        assert_eq!(labels.len(), names.len());
        for label in labels {
            let is_valid = compose_spec::is_host_name(&label) && !label.contains(['.', '_']);
            assert!(
                is_valid && label.len() <= 38 && !label.contains("--"),
                "{label}"
            );
        }
    }

    /// Volumes are named after it, so a label must stay the same in every release.
    #[test]
    fn a_label_never_changes() {
        assert_eq!(label_of("preview/login"), "preview-login-b8fc91aa5941");
    }
}
