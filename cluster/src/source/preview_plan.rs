//! Decides which previews a source must have, and with which settings.
//!
//! Each preview is a restricted source of its own, with one stack. The checks that separate restricted sources
//! therefore also separate a preview from production and from other previews, and it gets its own permissions, working
//! directory and build cache. Syncs, rollbacks and suspensions need no second implementation.
//!
//! The leader only records the matching branches. The previews are derived from them and from the parent source's
//! rules, so a new leader reaches the same result. `rules::preview` rejects a spec that still has fixed ports,
//! schedules, backups or foreign hostnames.

use std::collections::BTreeMap;

use compose_spec::manifest::PreviewRule;

use super::permit::Kind;
use super::{
    PREVIEW_VARIABLE, Permit, Preview, PreviewEnd, Source, SourceCredentials, SourceSettings,
    SyncDecision, SyncStep,
};
use crate::{StackName, State, Timestamp, limits};

/// Branches that a message about skipped previews names.
const NAMED_BRANCHES: usize = 3;

/// The difference between the previews that a source has and those that it must have.
#[derive(Default)]
pub(crate) struct PreviewPlan {
    /// The new records of the previews that are added, changed or ended.
    pub(crate) changes: Vec<Source>,
    /// The branches that get no preview, by stack and reason.
    skipped: BTreeMap<(StackName, String), Vec<Preview>>,
}

impl PreviewPlan {
    /// Explains why branches get no preview of a stack. `is_shown` selects them by the name that their preview would have.
    pub(crate) fn skipped(
        &self,
        stack: &StackName,
        is_shown: impl Fn(&StackName) -> bool,
    ) -> Vec<String> {
        let mut texts = Vec::new();
        for ((_, reason), previews) in self.skipped.iter().filter(|((name, _), _)| name == stack) {
            let shown = previews.iter().filter(|preview| is_shown(&preview.name()));
            let branches = Vec::from_iter(shown.map(|preview| format!("`{}`", preview.branch)));
            let (named, others) = branches.split_at(branches.len().min(NAMED_BRANCHES));
            let more = match others.len() {
                0 => String::new(),
                count => format!(" and {count} more"),
            };
            if !named.is_empty() {
                let named = named.join(", ");
                texts.push(format!("no preview for {named}{more}: {reason}"));
            }
        }
        texts
    }

    fn skip(&mut self, preview: Preview, reason: String) {
        let key = (preview.stack.clone(), reason);
        self.skipped.entry(key).or_default().push(preview);
    }
}

impl State {
    /// Decides whether a source must update its previews, or is a preview whose stack is gone.
    #[must_use]
    pub fn decide_previews(&self, name: &str, now: Timestamp) -> SyncDecision {
        let Some(source) = self.sources.get(name) else {
            return SyncDecision::default();
        };
        // Without a rule, only a change of the source can affect its previews, and each change updates them.
        let plan = (source.preview_rules().next()).map(|_| self.plan_previews(name, source));
        let plan = plan.unwrap_or_default();
        let is_due = !plan.changes.is_empty() || source.is_ending() && source.stacks.is_empty();
        SyncDecision {
            steps: Vec::from_iter(is_due.then_some(SyncStep::UpdatePreviews)),
            wake_at: (source.next_expiry())
                .map(|at| at.max(now.plus_ms(limits::PREVIEW_EXPIRY_CHECK_MS))),
        }
    }

    /// Returns the previews of a source, except those that are being removed.
    pub(crate) fn previews_of(&self, name: &str) -> impl Iterator<Item = (&Source, &Preview)> {
        self.sources.values().filter_map(move |source| {
            let preview = source.preview.as_deref()?;
            (preview.source == name && preview.end.is_none()).then_some((source, preview))
        })
    }

    pub(crate) fn plan_previews(&self, name: &str, source: &Source) -> PreviewPlan {
        let mut plan = PreviewPlan::default();
        let rules = BTreeMap::from_iter(source.preview_rules());
        let mut counts = BTreeMap::<&StackName, usize>::new();
        for (old, preview) in self.previews_of(name) {
            let is_held = source.suspension.is_some()
                || old.stacks.values().any(|stack| stack.suspension.is_some());
            let new = self.under_current_rule(source, preview, is_held);
            *counts.entry(&preview.stack).or_default() += usize::from(new.end.is_none());
            let new = derive(source, new, old.clone());
            plan.changes.extend((new != *old).then_some(new));
        }
        let mut total = (self.sources.values().filter(|it| it.preview.is_some())).count();
        let mut branches = Vec::from_iter(&source.branches);
        branches.sort_by_key(|(_, branch)| std::cmp::Reverse(branch.pushed_at));
        for (stack, rule) in rules.into_iter().filter(|_| source.suspension.is_none()) {
            let count = counts.entry(stack).or_default();
            for (branch, _) in branches.iter().filter(|(branch, _)| rule.matches(branch)) {
                let preview = Preview {
                    source: name.to_owned(),
                    stack: stack.clone(),
                    branch: (*branch).clone(),
                    rule: rule.clone(),
                    end: None,
                };
                if end_of(source, &preview, Some(rule)).is_some() {
                    continue;
                }
                if self.has_preview(&preview) {
                    continue;
                }
                let reason = if *count >= rule.max {
                    format!("`max` is {}", rule.max)
                } else if total >= limits::PREVIEWS {
                    format!("all sources together can have {}", limits::PREVIEWS)
                } else if let Some(node) = self.node_with_full_disk() {
                    format!("the disk of {node} is nearly full")
                } else if self.is_name_taken(&preview.name(), &plan) {
                    format!("the name `{}` is taken", preview.name())
                } else {
                    (*count, total) = (*count + 1, total + 1);
                    (plan.changes).push(derive(source, preview, Source::default()));
                    continue;
                };
                plan.skip(preview, reason);
            }
        }
        plan
    }

    /// Returns a preview with the current rule of its source, and with the end that is due unless a suspension holds it.
    fn under_current_rule(&self, source: &Source, old: &Preview, is_held: bool) -> Preview {
        let rule = source.preview_rule(&old.stack);
        let mut new = Preview {
            rule: rule.unwrap_or(&old.rule).clone(),
            end: end_of(source, old, rule).filter(|_| !is_held),
            ..old.clone()
        };
        // A new or shorter `expire` may be a mistake, so it removes the preview but does not delete its volumes.
        let both = old.rule.expire.zip(new.rule.expire);
        new.rule.expire = both.map(|(old, new)| old.max(new));
        if new.end == Some(PreviewEnd::Expired) {
            new.rule.deletes_volumes &= end_of(source, old, Some(&new.rule)).is_some();
        }
        new
    }

    /// Returns whether a preview has not ended, although its rule says to remove it with its volumes.
    pub(super) fn is_deletion_due(&self, source: &Source, preview: &Preview) -> bool {
        let due = self.under_current_rule(source, preview, false);
        preview.end.is_none() && due.end.is_some() && due.deletes_volumes()
    }

    /// A preview's build and data could take the rest of a disk that production needs.
    fn node_with_full_disk(&self) -> Option<&str> {
        self.nodes
            .values()
            .find(|node| self.is_low_on_disk(node.id) && self.is_up(node.id))
            .map(|node| node.name())
    }

    /// Returns whether a preview exists, or must wait until its predecessor is gone.
    fn has_preview(&self, wanted: &Preview) -> bool {
        let name = wanted.name();
        match self.sources.get(&name.0) {
            Some(source) => source.preview.as_ref().is_some_and(|found| {
                (&found.stack, &found.branch) == (&wanted.stack, &wanted.branch)
            }),
            None => self.stacks.get(&name).is_some_and(|stack| stack.removing),
        }
    }

    fn is_name_taken(&self, name: &StackName, plan: &PreviewPlan) -> bool {
        let mut sources = self.sources.values().chain(&plan.changes);
        self.sources.contains_key(&name.0)
            || self.stacks.contains_key(name)
            || self.owner_of(name).is_some()
            || sources.any(|source| source.first_name == name.0)
    }
}

/// Returns why a preview must not exist.
fn end_of(source: &Source, preview: &Preview, rule: Option<&PreviewRule>) -> Option<PreviewEnd> {
    let Some(rule) = rule.filter(|rule| rule.matches(&preview.branch)) else {
        return Some(PreviewEnd::NoRule);
    };
    match source.branches.get(&preview.branch) {
        None => Some(PreviewEnd::BranchDeleted),
        Some(branch) if branch.commit.is_empty() => Some(PreviewEnd::NoRule),
        Some(branch) if branch.removed.contains(&preview.stack) => Some(PreviewEnd::Removed),
        Some(branch) => (branch.expires_at(rule))
            .filter(|at| *at <= source.listed_at)
            .map(|_| PreviewEnd::Expired),
    }
}

/// Returns the record of a preview. It gets what the engine needs to fetch and verify commits, and nothing else of its source.
fn derive(source: &Source, preview: Preview, old: Source) -> Source {
    let (settings, given) = (&source.settings, &source.preview_settings);
    let (name, label) = (preview.name(), preview.label());
    let mut secret_env = given.secret_env.clone();
    secret_env.remove(PREVIEW_VARIABLE);
    let mut env = given.env.clone();
    env.insert(PREVIEW_VARIABLE.to_owned(), label.clone());
    // The rule's variables give a preview its hostnames, as far as the source could use them itself.
    let values = preview.entry().env.into_values();
    let hosts = values.filter(|value| value.contains(&label) && value.contains('.'));
    let domains = hosts.filter_map(|host| format!("domain:{host}").parse::<Permit>().ok());
    let domains = domains.filter(|wanted| {
        !settings.restricted || source.permits.iter().any(|permit| permit.covers(wanted))
    });
    // A branch that returns finds the volumes that its preview has left.
    let leftovers = Permit::new(Kind::Stack, &name.0);
    Source {
        settings: SourceSettings {
            url: settings.url.clone(),
            reference: Some(format!("refs/heads/{}", preview.branch)),
            path: settings.path.clone(),
            env,
            secret_env,
            restricted: true,
            interval_ms: settings.interval_ms,
            credentials: SourceCredentials {
                age_key: given.age_key.clone(),
                ..settings.credentials.clone()
            },
            home: settings.home.clone(),
            ..SourceSettings::default()
        },
        permits: (given
            .permits
            .iter()
            .cloned()
            .chain(domains)
            .chain([leftovers]))
        .collect(),
        has_user_namespaces: true,
        suspension: source.suspension.clone(),
        first_name: name.0,
        preview: Some(Box::new(preview)),
        ..old
    }
}
