//! The history of stacks: reads it, compares revisions, and prepares the request that restores one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::control::GetHistoryRequest;
use api::convert;
use cluster::diff::{Difference, differences, image_difference};
use cluster::view::StackView;
use cluster::{
    ApplyStack, History, PinnedImage, Revision, RevisionNote, RevisionOrigin, ServiceSpec,
    VolumeName,
};

use crate::client::{Client, incompatible_reply, refusal};
use crate::failure::{Failure, Outcome};
use crate::logs::{Lines, Query};
use crate::report::Report;

/// Characters of a container's output that explain a rollback.
const REASON_CHARS: usize = 200;

impl Client {
    /// Returns the history of a stack, if there is one. It remains for a while after the stack was removed.
    pub async fn history(&mut self, stack: &str) -> Outcome<Option<History>> {
        let stack = stack.to_owned();
        let reply = self.control.get_history(GetHistoryRequest { stack }).await;
        let reply = reply.map_err(|status| refusal("cannot read the history", &status))?;
        let json = self.unpack(reply).history_json;
        if json.is_empty() {
            return Ok(None);
        }
        let history = convert::from_json(&json, "a history");
        history
            .map(Some)
            .map_err(|status| incompatible_reply(&status))
    }

    /// Returns whether a rollback has restored one of these services, and says so. The Compose file probably still describes
    /// the release that was rolled back, so only `up` may apply it.
    pub async fn keeps_rollback(
        &mut self,
        stack: &str,
        services: &[String],
        output: &dyn Report,
    ) -> Outcome<bool> {
        let history = self.history(stack).await?.unwrap_or_default();
        let restored = services
            .iter()
            .find_map(|name| Some((name, restored_by(&history, name)?)));
        if let Some((name, revision)) = restored {
            output.note(&format!(
                "`{name}` keeps the configuration that r{revision} rolled back to; `orc up` applies the Compose file"
            ));
        }
        Ok(restored.is_some())
    }
}

/// Returns the number of the rollback that gave a service the spec and image that it has now.
pub(crate) fn restored_by(history: &History, service: &str) -> Option<u64> {
    let mut changes = history.revisions.windows(2).rev().filter_map(|pair| {
        let [before, after] = pair else { return None };
        let new = after.services.get(service)?;
        let is_same = before
            .services
            .get(service)
            .is_some_and(|old| history.is_same_service(old, new));
        (!is_same).then_some(after)
    });
    let last_change = changes.next().filter(|_| history.removed_at.is_none())?;
    (last_change.note.origin == RevisionOrigin::Rollback).then_some(last_change.number)
}

/// The services of a stack with their specs, and with the ids of their images if they are known.
pub type Services = BTreeMap<String, (Arc<ServiceSpec>, Option<PinnedImage>)>;

/// Returns the services of a revision.
pub fn services_of(history: &History, revision: &Revision) -> Services {
    let services = history.services(revision);
    let owned = |(name, spec, image): (&String, &Arc<ServiceSpec>, Option<&PinnedImage>)| {
        (name.clone(), (spec.clone(), image.cloned()))
    };
    services.map(owned).collect()
}

/// Returns the services that run now.
pub fn running_services(history: Option<&History>) -> Services {
    let history = history.filter(|history| history.removed_at.is_none());
    let newest = history.and_then(|history| Some((history, history.newest()?)));
    newest.map_or_else(Services::new, |(history, newest)| {
        services_of(history, newest)
    })
}

/// Returns the services of a request, with the images that `up` would replace their containers for.
pub fn services_in(put: &ApplyStack) -> Services {
    let with_image = |(name, spec): (&String, &Arc<ServiceSpec>)| {
        let image = match put.newer_images.contains(name) {
            true => spec.image_id.clone(),
            false => None,
        };
        (name.clone(), (spec.clone(), image))
    };
    put.spec.services.iter().map(with_image).collect()
}

/// The difference between two versions of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServiceChange {
    /// Only the new version of the stack has the service.
    Added,
    /// Only the old version of the stack has the service.
    Removed,
    /// These attributes differ.
    Changed(Vec<Difference>),
}

/// Returns the services that differ between two versions of a stack.
pub fn compare(old: &Services, new: &Services) -> BTreeMap<String, ServiceChange> {
    let names: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    let change = |name: &String| match (old.get(name), new.get(name)) {
        (None, _) => Some(ServiceChange::Added),
        (_, None) => Some(ServiceChange::Removed),
        (Some((old, old_image)), Some((new, new_image))) => {
            let mut found = differences(old, new);
            let name = new.compose.image.as_deref().unwrap_or_default();
            if let (Some(before), Some(after)) = (old_image, new_image)
                && before != after
                && old.compose.image == new.compose.image
            {
                found.insert(0, image_difference(name, before, after));
            }
            (!found.is_empty()).then_some(ServiceChange::Changed(found))
        }
    };
    names
        .into_iter()
        .filter_map(|name| Some((name.clone(), change(name)?)))
        .collect()
}

/// Finds a revision by the number that users see, such as `r2`.
pub fn find<'a>(history: &'a History, stack: &str, name: &str) -> Outcome<&'a Revision> {
    let number = name.strip_prefix('r').unwrap_or(name).parse().ok();
    let found = number.and_then(|number| history.revision(number));
    found.ok_or_else(|| {
        let (first, last) = (history.revisions.first(), history.newest());
        let number = |revision: Option<&Revision>| revision.map_or(0, |revision| revision.number);
        Failure::new(format!("stack `{stack}` has no revision `{name}`")).hint(format!(
            "it has r{} to r{}; see `orc history`",
            number(first),
            number(last)
        ))
    })
}

/// Returns the request that restores a revision. Services that the user has scaled keep their number of replicas,
/// and unchanged jobs do not run again.
pub fn restore(
    history: &History,
    revision: &Revision,
    view: Option<&StackView>,
    stack: &str,
    note: RevisionNote,
) -> ApplyStack {
    let stack = cluster::StackName(stack.to_owned());
    let mut put = history.restore(&stack, revision, note);
    if let Some(view) = view {
        view.keep_manual_changes(&mut put);
    }
    put
}

/// Returns the last line that a failed container of the stack has printed, with these secrets masked.
pub async fn last_words(client: &Client, view: &StackView, secrets: &[String]) -> Option<String> {
    let health = cluster::health::StackHealth::of(view);
    let failed = view.services.values().find_map(|service| {
        let mut current = service.tasks.values().filter(|view| view.current);
        current.find(|view| health.replica(service, view).has_crashed())
    });
    let failed = &failed?.task;
    let query = Query {
        tail: Some(1),
        ..Query::default()
    };
    let mut lines = Lines::new(client.clone(), query);
    lines.add_tasks(view, |_, task| task.id == failed.id);
    let line = lines.next().await.ok()??.line;
    let mut text = String::from_utf8_lossy(&line).into_owned();
    failed.spec.mask(&mut text, secrets);
    let text: String = text.trim().chars().take(REASON_CHARS).collect();
    Some(text).filter(|text| !text.is_empty())
}

/// Returns the volumes of a revision that a rollback leaves as they are.
pub fn volumes_of(revision: &Revision) -> BTreeSet<VolumeName> {
    let volumes = revision
        .volumes
        .values()
        .filter(|spec| !spec.is_working_directory());
    volumes.map(|spec| spec.name.clone()).collect()
}

/// Returns where a revision came from, for users.
pub fn origin_text(history: &History, revision: &Revision) -> String {
    match &revision.note.origin {
        RevisionOrigin::Up if history.updates.is_automatic(revision.number) => {
            "x-update".to_owned()
        }
        RevisionOrigin::Up => "orc up".to_owned(),
        RevisionOrigin::Rollback => "rollback".to_owned(),
        RevisionOrigin::Source { source, commit } => {
            format!("{source} {}", cluster::short_commit(commit))
        }
    }
}

/// Returns the result of a rollout in one word, and its reason.
pub fn result_parts(rollout: &cluster::Rollout) -> (&'static str, &str) {
    match rollout {
        cluster::Rollout::Running(reason) => ("in progress", reason),
        cluster::Rollout::Succeeded => ("succeeded", ""),
        cluster::Rollout::Replaced => ("replaced", ""),
        cluster::Rollout::Failed(reason) => ("failed", reason),
        cluster::Rollout::RolledBack(reason) => ("rolled back", reason),
    }
}

/// Returns the remarks on the result of a revision: that it is still being watched, and which services do not count.
pub fn remarks(history: &History, revision: &Revision) -> Vec<String> {
    let mut remarks = Vec::new();
    if history.is_watched(revision) {
        remarks.push("still watching".to_owned());
    }
    if history
        .newest()
        .is_some_and(|newest| newest.number == revision.number)
    {
        let excused = history.excused().iter();
        remarks.extend(excused.map(|name| format!("`{name}` was already failing")));
    }
    remarks
}
