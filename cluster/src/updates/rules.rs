//! Records the checks of `x-update`, begins its deployments, and remembers the images that rollbacks leave.

use std::collections::{BTreeMap, BTreeSet};

use super::{ImageUpdate, Replacement, TaggedImage, Usage, identity};
use crate::access::{AuditEntry, AuditResult, ENGINE};
use crate::apply::{Step, conflict};
use crate::jobs::{JobKey, Verdict};
use crate::{ChangeKind, Event, History, KnownImages, Refusal, RevisionOrigin, StackName, limits};

impl Step<'_> {
    /// Stores what the tags of a run's service point to.
    pub(crate) fn record_tags(
        &mut self,
        (key, number): (&JobKey, u64),
        found: BTreeMap<String, TaggedImage>,
    ) -> Result<(), Refusal> {
        let time = self.running(key, number)?.nominal_time();
        self.record_chosen_images(&key.service.stack);
        let Some(history) = self.state.histories.get_mut(&key.service.stack) else {
            return Ok(());
        };
        let deployed = history.deployed_images();
        let tags = &mut history.updates.tags;
        let mut has_news = false;
        for (name, mut image) in found {
            // A mixed cluster runs the other platforms of an index, too.
            let runs_index = deployed
                .iter()
                .any(|it| it.name == name && it.usage != Usage::Base && it.image.is_digest());
            let known = tags.remove(&name).filter(|known| {
                known.digest == image.digest || known.id == image.id && !runs_index
            });
            image.since = known.as_ref().map_or(time, |known| known.since);
            has_news |= known.is_none();
            if let Some(known) = known {
                let earlier = &mut image.earlier_digests;
                for digest in known.earlier_digests.into_iter().chain([known.digest]) {
                    if digest != image.digest && !earlier.contains(&digest) {
                        earlier.push(digest);
                    }
                }
                // The first one may be the deployed digest.
                if earlier.len() > limits::REJECTED_IMAGES {
                    earlier.remove(1);
                }
            }
            if !image.digest.is_empty() {
                tags.insert(name, image);
            }
        }
        tags.retain(|name, _| deployed.iter().any(|image| image.name == *name));
        let run = self.running(key, number)?;
        run.update.get_or_insert_default().has_news |= has_news;
        Ok(())
    }

    /// Deploys the replacements that a run has pulled, unless the stack has changed since `revision`.
    pub(crate) fn deploy_update(
        &mut self,
        (key, number): (&JobKey, u64),
        (revision, replacements): (u64, Vec<Replacement>),
        images: KnownImages,
    ) -> Result<(), Refusal> {
        let (stack, time) = (
            &key.service.stack,
            self.running(key, number)?.nominal_time(),
        );
        let state = &*self.state;
        let newest = state.histories.get(stack).and_then(History::newest);
        let is_free = !state.is_deploying(stack)
            && state.running_update(stack).is_none()
            && newest.is_some_and(|newest| newest.number == revision);
        let due = state.due_update(&key.service, time).filter(|request| {
            is_free && (request.update.as_ref()).is_some_and(|it| it.replacements == replacements)
        });
        let mut request =
            due.ok_or_else(|| conflict(format!("stack `{stack}` has changed during the update")))?;
        let source = state.owner_of(stack).map(|(name, ..)| name.clone());
        let detail = request.services.join(", ");
        let update = self.running(key, number)?.update.get_or_insert_default();
        (update.revision, update.replacements) = (revision, replacements);
        let result = match source {
            Some(source) => {
                self.change_followed(source, stack, |followed| followed.update = request.update);
                Ok(())
            }
            None => {
                request.images = images;
                self.keep_manual_changes(&mut request, |_| true);
                self.apply_kind(ChangeKind::ApplyStack(Box::new(request)))
            }
        };
        let verdict = match result {
            Ok(()) => AuditResult::Accepted,
            Err(refusal) => {
                self.fail_update(stack, &refusal.with_hint());
                AuditResult::Failed
            }
        };
        self.audit(AuditEntry::new(
            ENGINE,
            "image update",
            Some(stack),
            &detail,
            verdict,
        ));
        Ok(())
    }

    /// Ends the run whose update cannot be deployed.
    pub(crate) fn fail_update(&mut self, stack: &StackName, reason: &str) {
        if let Some((key, update)) = self.state.running_update(stack) {
            let images = Replacement::describe(&update.replacements);
            let detail = format!("cannot deploy the newer {images}: {reason}");
            self.finish_run(&key.clone(), Verdict::Failed, detail);
            self.events.insert(Event::Jobs);
        }
    }

    /// Takes back the update that a run has requested from a source.
    pub(crate) fn withdraw_update(&mut self, stack: &StackName) {
        let is_automatic = |update: &ImageUpdate| update.automatic.is_some();
        if let Some((source, _, followed)) = self.state.owner_of(stack)
            && followed.update.as_deref().is_some_and(is_automatic)
        {
            self.change_followed(source.clone(), stack, |followed| followed.update = None);
        }
    }
}

impl History {
    /// Records which images the revision that was just added has replaced under the same tag. The services in `untried`
    /// never got to start the previous ones.
    pub(crate) fn record_replaced_images(&mut self, untried: &BTreeSet<String>) {
        let [.., previous, newest] = &self.revisions[..] else {
            return;
        };
        let mut left = self.images_of(previous);
        let present = self.images_of(newest);
        let present = BTreeMap::from_iter(present.iter().map(|it| ((&it.service, &it.name), it)));
        let is_rollback = newest.note.origin == RevisionOrigin::Rollback;
        left.retain(|old| match present.get(&(&old.service, &old.name)) {
            Some(new) => new.image != old.image,
            None => !is_rollback,
        });
        let record = &mut self.updates;
        for old in left {
            if !is_rollback {
                record.rolled_back.remove(&old.service);
                continue;
            }
            if newest.note.failure.is_none() {
                record.rolled_back.insert(old.service.clone());
            }
            for image in old.image.ids().map(identity) {
                if !untried.contains(&old.service) && !record.rejected.iter().any(|it| it == image)
                {
                    record.rejected.push(image.to_owned());
                }
            }
        }
        let surplus = record
            .rejected
            .len()
            .saturating_sub(limits::REJECTED_IMAGES);
        record.rejected.drain(..surplus);
        let revisions = &self.revisions;
        (record.automatic).retain(|number| revisions.iter().any(|it| it.number == *number));
    }

    /// Records that `x-update` has deployed the newest revision.
    pub(crate) fn mark_automatic_update(&mut self) {
        let newest = self.newest().map(|newest| newest.number);
        self.updates.automatic.extend(newest);
    }
}
