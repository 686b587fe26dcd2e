//! Decides which of the images that checks have found `x-update` may deploy, and explains why the others wait.

use std::collections::{BTreeMap, BTreeSet};

use compose_spec::UpdateRule;
use compose_spec::manifest::DEFAULT_TIMEOUT;

use super::{ImageUpdate, Replacement, UpdateRun, Usage};
use crate::jobs::JobKey;
use crate::{
    ApplyStack, History, Rollout, RolloutPolicy, RunState, Service, ServiceKey, StackName, State,
    SyncState, Timestamp, age,
};

/// A tag that has moved. Its services are updated together, so that they keep running the same release.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingUpdate {
    pub replacements: Vec<Replacement>,
    /// `None` if the next run deploys it.
    pub hold: Option<Hold>,
}

/// Why an update is not deployed automatically. Each text is the name of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Hold {
    /// A rollback has left this image.
    Rejected,
    /// No service has `action: apply`.
    NotRequested,
    /// A user has rolled an image of the service back. The next image probably has the same change.
    RolledBack(String),
    /// The service has data, but no `before_update`.
    Unsaved(String),
    /// The build context is in a user's directory, which may have unfinished changes.
    NeedsFiles(String),
    /// Nothing would show whether the image works.
    Stopped(String),
    /// The stack has this state instead of a release that works.
    Unsettled(String),
    /// `min_age` ends after these milliseconds.
    TooNew(u64),
}

impl PendingUpdate {
    /// Returns whether it changes a service.
    #[must_use]
    pub fn affects(&self, service: &str) -> bool {
        (self.replacements.iter()).any(|replacement| replacement.old.service == service)
    }

    /// Says what has moved, and why it waits.
    #[must_use]
    pub fn describe(&self) -> String {
        let reason = match &self.hold {
            None | Some(Hold::NotRequested) => String::new(),
            Some(Hold::Rejected) => ", which was rolled back and is not tried again".to_owned(),
            Some(Hold::RolledBack(name)) => {
                format!(", which waits because a user has rolled back the image of `{name}`")
            }
            Some(Hold::Unsaved(name)) => format!(
                ", which waits because `{name}` has data, but no `x-backup` with `before_update`"
            ),
            Some(Hold::NeedsFiles(name)) => {
                format!(
                    ", which waits because only a Git-managed stack can rebuild `{name}` unattended"
                )
            }
            Some(Hold::Stopped(name)) => format!(", which waits because `{name}` is stopped"),
            Some(Hold::Unsettled(state)) => format!(", which waits because the stack is {state}"),
            Some(Hold::TooNew(ms)) => {
                format!(", which reaches `min_age` in {}", age(ms.div_ceil(1_000)))
            }
        };
        let images = Replacement::describe(&self.replacements);
        format!("there is a newer {images}{reason}")
    }
}

impl State {
    /// Returns the updates that the checks of a stack have found.
    #[must_use]
    pub fn pending_updates(&self, stack: &StackName, now: Timestamp) -> Vec<PendingUpdate> {
        let history = self.histories.get(stack);
        let Some(history) = history.filter(|history| !history.updates.tags.is_empty()) else {
            return Vec::new();
        };
        let mut by_name = BTreeMap::<_, Vec<_>>::new();
        for old in history.deployed_images() {
            if let Some((name, new)) = history.updates.tags.get_key_value(&old.name)
                && !old.is(new)
            {
                let new = new.clone();
                by_name
                    .entry(name)
                    .or_default()
                    .push(Replacement { old, new });
            }
        }
        let mut pending = Vec::new();
        for outdated in by_name.into_values() {
            let (applied, others) = self.split_by_action(stack, outdated);
            if !applied.is_empty() {
                let hold = self.hold_of(stack, history, &applied, now);
                pending.push(PendingUpdate {
                    replacements: applied,
                    hold,
                });
            }
            if let Some(first) = others.first() {
                let hold = match history.updates.is_rejected(&first.new) {
                    true => Hold::Rejected,
                    false => Hold::NotRequested,
                };
                pending.push(PendingUpdate {
                    replacements: others,
                    hold: Some(hold),
                });
            }
        }
        pending
    }

    fn rule_of(&self, stack: &StackName, service: &str) -> Option<UpdateRule> {
        let service = self.service(&ServiceKey::new(stack, service))?;
        service.spec.update_rule()
    }

    /// Returns the replacements of one tag that are to be deployed, and those that are only to be reported.
    fn split_by_action(
        &self,
        stack: &StackName,
        outdated: Vec<Replacement>,
    ) -> (Vec<Replacement>, Vec<Replacement>) {
        let users = outdated.iter().map(|replacement| &replacement.old.service);
        let applying =
            users.filter(|name| self.rule_of(stack, name).is_some_and(|rule| rule.applies));
        let applying = BTreeSet::from_iter(applying.map(|name| ServiceKey::new(stack, name)));
        let (applied, mut others): (_, Vec<_>) = outdated.into_iter().partition(|replacement| {
            let name = &replacement.old.service;
            // New code must not start without its own version of a migration.
            let awaits_it = |key| {
                self.service(key)
                    .is_some_and(|it| it.spec.awaits_completion_of(name))
            };
            applying
                .iter()
                .any(|key| key.service == *name || awaits_it(key))
        });
        others.retain(|replacement| self.rule_of(stack, &replacement.old.service).is_some());
        (applied, others)
    }

    fn hold_of(
        &self,
        stack: &StackName,
        history: &History,
        replacements: &[Replacement],
        now: Timestamp,
    ) -> Option<Hold> {
        let new = &replacements.first()?.new;
        if history.updates.is_rejected(new) {
            return Some(Hold::Rejected);
        }
        let rules = replacements
            .iter()
            .filter_map(|it| self.rule_of(stack, &it.old.service));
        let min_age_ms = rules.map(|rule| rule.min_age_ms).max().unwrap_or(0);
        let wait_ms = new.since.plus_ms(min_age_ms).ms_since(now);
        (self.hold_of_services(stack, history, replacements))
            .or_else(|| {
                self.unsettled_state(stack, history, now)
                    .map(Hold::Unsettled)
            })
            .or((wait_ms > 0).then_some(Hold::TooNew(wait_ms)))
    }

    fn hold_of_services(
        &self,
        stack: &StackName,
        history: &History,
        replacements: &[Replacement],
    ) -> Option<Hold> {
        let mut images = replacements.iter().map(|replacement| &replacement.old);
        if self.owner_of(stack).is_none()
            && let Some(built) = images.find(|old| old.usage == Usage::Base)
        {
            return Some(Hold::NeedsFiles(built.service.clone()));
        }
        let mut changed = self.changed_by(stack, replacements).into_iter();
        changed.find_map(|name| {
            let key = ServiceKey::new(stack, &name);
            let service = self.service(&key)?;
            let is_saved = service.spec.backup().is_some_and(|rule| rule.before_update);
            if history.updates.rolled_back.contains(&name) {
                Some(Hold::RolledBack(name))
            } else if !is_saved && self.keeps_data(&key, service) {
                Some(Hold::Unsaved(name))
            } else {
                (service.run != RunState::Started).then_some(Hold::Stopped(name))
            }
        })
    }

    /// Returns the services that get new containers, including all users of a rebuilt image.
    fn changed_by(&self, stack: &StackName, replacements: &[Replacement]) -> BTreeSet<String> {
        let images = replacements.iter().map(|replacement| &replacement.old);
        let mut changed = BTreeSet::from_iter(images.clone().map(|old| old.service.clone()));
        let rebuilt = images.filter(|old| old.usage == Usage::Base);
        let mut rebuilt = Vec::from_iter(rebuilt.map(|old| old.service.clone()));
        while let Some(name) = rebuilt.pop() {
            let service = self.service(&ServiceKey::new(stack, &name));
            let Some(image) = service.and_then(|it| it.spec.compose.image.as_deref()) else {
                continue;
            };
            for (key, other) in self.services_of_revision(stack) {
                let mut used = other.spec.images();
                let uses_it =
                    used.any(|used| used == image) || other.spec.base_images.contains_key(image);
                if uses_it && changed.insert(key.service.clone()) {
                    rebuilt.push(key.service);
                }
            }
        }
        changed
    }

    /// Returns whether a service can write to a lasting mount, or has written to an anonymous volume.
    fn keeps_data(&self, key: &ServiceKey, service: &Service) -> bool {
        let spec = &service.spec;
        let without_data = spec.targets_without_data();
        let mut mounts = spec.compose.volumes.iter();
        let has_written = |task: &crate::Task| match &task.status.data {
            Some(facts) => facts.has_written || facts.database.is_some(),
            // An agent of the previous release does not say.
            None => !task.status.volumes.is_empty(),
        };
        mounts.any(|mount| {
            spec.written_source(mount).is_some() && !without_data.contains(&mount.target)
        }) || self.tasks_of(key).any(has_written)
    }

    /// Returns the state of a stack that an update must leave alone. Its sync would deploy the newest commit.
    fn unsettled_state(
        &self,
        stack: &StackName,
        history: &History,
        now: Timestamp,
    ) -> Option<String> {
        // Somebody is working on it, and no visitor would test the release.
        if self.maintenance_of(stack).is_some() {
            return Some("in maintenance mode".to_owned());
        }
        // Only a rollout with a running deadline is sure to end.
        if history.is_rolling_out() && history.guard().is_none_or(|guard| guard.pause.is_some()) {
            return Some("not ready".to_owned());
        }
        if self.is_deploying(stack) {
            return None;
        }
        // A failed automatic rollback has the files of the last success, and only another image can repair it.
        let newest = history.newest()?;
        let is_rollback = newest.note.failure.is_some();
        let Some((_, source, followed)) = self.owner_of(stack) else {
            let has_failed = newest.rollout != Rollout::Succeeded && !is_rollback;
            return has_failed.then(|| "at a failed release".to_owned());
        };
        match self.sync_status(source, stack, followed, now).state {
            SyncState::Healthy => None,
            SyncState::Failed if is_rollback => None,
            state => Some(state.to_string()),
        }
    }

    /// Returns whether a stack has a release that is being built, rolled out or watched, or data that is being restored.
    #[must_use]
    pub fn is_deploying(&self, stack: &StackName) -> bool {
        let history = self.histories.get(stack);
        let is_requested = |(_, source, followed): (_, _, &crate::Followed)| {
            followed.update.is_some()
                && (self.sync_status(source, stack, followed, self.changed_at)).is_progressing
        };
        history.is_some_and(History::is_rolling_out)
            || self.watch_of(stack).is_some()
            || self.is_rolling_back(stack)
            || (self.jobs_of(stack)).any(|(job, _)| self.is_being_restored(&job.service))
            || self.owner_of(stack).is_some_and(is_requested)
    }

    /// Returns the run of a stack that is deploying an update.
    #[must_use]
    pub fn running_update<'a>(
        &'a self,
        stack: &'a StackName,
    ) -> Option<(&'a JobKey, &'a UpdateRun)> {
        self.jobs_of(stack).find_map(|(key, job)| {
            let update = job.running.as_ref()?.update.as_deref()?;
            (!update.replacements.is_empty()).then_some((key, update))
        })
    }

    /// Returns the request with the updates that a service's run may deploy, if there are any. A source makes its own
    /// request for [`ApplyStack::update`].
    #[must_use]
    pub fn due_update(&self, key: &ServiceKey, now: Timestamp) -> Option<ApplyStack> {
        let mut pending = self.pending_updates(&key.stack, now);
        pending.retain(|update| update.hold.is_none() && update.affects(&key.service));
        let replacements = Vec::from_iter(pending.into_iter().flat_map(|it| it.replacements));
        let services = replacements.iter().map(|it| it.old.service.clone());
        let services = BTreeSet::from_iter(services);
        let usual = match self.owner_of(&key.stack) {
            Some((_, _, followed)) => followed.definition.policy.timeout_ms,
            None => RolloutPolicy::new(DEFAULT_TIMEOUT.to_std(), true).timeout_ms,
        };
        let timeouts =
            (services.iter()).filter_map(|name| self.rule_of(&key.stack, name)?.timeout_ms);
        let update = ImageUpdate {
            replacements,
            at: now,
            automatic: Some(RolloutPolicy {
                timeout_ms: timeouts.max().unwrap_or(usual),
                rolls_back: true,
            }),
            ..ImageUpdate::default()
        };
        if services.is_empty() {
            return None;
        }
        let mut request = ApplyStack::new(self.running_spec(&key.stack));
        request.services = services.into_iter().collect();
        request.partial = true;
        update.apply_to(&mut request);
        request.update = Some(Box::new(update));
        Some(request)
    }

    /// Returns the command with which a user deploys the newest images of a stack.
    #[must_use]
    pub fn update_command(&self, stack: &StackName, replacements: &[Replacement]) -> String {
        let owner = self.owner_of(stack);
        let resume = owner.and_then(|(name, source, _)| source.resume_command(name, stack));
        let source = owner.map(|(name, ..)| name.as_str());
        Replacement::command(stack, source, resume.as_deref(), replacements)
    }
}

impl Replacement {
    /// Returns the command that deploys some replacements in a stack, which may belong to a source. A sync skips a
    /// suspended stack, so the command that resumes it comes first.
    #[must_use]
    pub fn command(
        stack: &StackName,
        source: Option<&str>,
        resume: Option<&str>,
        all: &[Self],
    ) -> String {
        let has_base = all.iter().any(|it| it.old.usage == Usage::Base);
        let build = if has_base { " --build" } else { "" };
        let services = BTreeSet::from_iter(all.iter().map(|it| it.old.service.as_str()));
        let services = Vec::from_iter(services).join(" ");
        let command = match source {
            Some(source) if source == stack.0 => format!("orc git sync --pull {source}"),
            Some(source) => format!("orc git sync --pull {source}/{stack}"),
            None => format!("orc up --wait --rollback{build} --pull always {services}"),
        };
        match resume {
            Some(resume) => format!("{resume} && {command}"),
            None => command,
        }
    }
}

impl UpdateRun {
    /// Describes the result of the deployment, once its stack is no longer deploying. Returns `None` if another
    /// deployment has taken its place.
    #[must_use]
    pub fn outcome(&self, stack: &StackName, history: &History) -> Option<Result<String, String>> {
        let number = *history
            .updates
            .automatic
            .range(self.revision + 1..)
            .next_back()?;
        let revision = history.revision(number)?;
        let images = Replacement::describe(&self.replacements);
        let logs = stack.logs_command(number);
        match &revision.rollout {
            Rollout::RolledBack(reason) => Some(Err(format!(
                "the newer {images} was rolled back; `{logs}` prints its logs: {reason}"
            ))),
            Rollout::Failed(reason) => Some(Err(format!(
                "the newer {images} has failed in r{number}: {reason}"
            ))),
            _ => {
                let deployed = history.deployed_images();
                let runs = |Replacement { old, new }: &Replacement| {
                    let mut images = deployed.iter();
                    images.any(|now| now.service == old.service && now.is(new))
                };
                let is_kept = self.replacements.iter().all(runs);
                is_kept.then(|| Ok(format!("r{number} has the newer {images}")))
            }
        }
    }
}
