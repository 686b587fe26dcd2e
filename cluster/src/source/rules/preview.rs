//! Adds, updates and removes previews, and keeps their specs away from production.

use std::collections::BTreeMap;

use crate::access::AuditResult;
use crate::apply::{Step, conflict, conflict_with_hint};
use crate::view::{PortChoice, port_choice};
use crate::{
    Branch, ClusterVersion, Event, Permit, Preview, PreviewEnd, Refusal, Removal, ServiceSpec,
    Source, SourceAction, StackName, StackSpec, State, StopOptions, Timestamp, Volume, VolumeSpec,
    limits,
};

impl Step<'_> {
    /// Records a listing of the branches that match a rule.
    pub(crate) fn record_branches(
        &self,
        source: &mut Source,
        commits: BTreeMap<String, String>,
        at: Timestamp,
    ) {
        source.listed_at = if commits.is_empty() { Timestamp(0) } else { at };
        let mut known = std::mem::take(&mut source.branches);
        for (name, commit) in commits {
            let unchanged = known.remove(&name).filter(|old| old.commit == commit);
            let branch = unchanged.unwrap_or_else(|| Branch {
                commit,
                pushed_at: self.at,
                removed: Default::default(),
            });
            source.branches.insert(name, branch);
        }
    }

    /// Brings the previews that a change of a source affects up to date. That source may be a preview itself.
    pub(crate) fn update_previews(&mut self, name: &str) {
        let preview = (self.state.sources.get(name)).and_then(|source| source.preview.as_ref());
        let parent = preview.map_or(name, |preview| &preview.source).to_owned();
        self.forget_if_ended(name);
        let Some(source) = self.state.sources.get(&parent) else {
            return;
        };
        for preview in self.state.plan_previews(&parent, source).changes {
            self.put_preview(preview);
        }
    }

    /// Moves the previews of a source to its new name, or removes them with their source.
    pub(crate) fn move_previews(&mut self, old: &str, new: Option<&String>) {
        let previews = self.state.previews_of(old);
        for mut source in Vec::from_iter(previews.map(|(source, _)| source.clone())) {
            if let Some(preview) = &mut source.preview {
                match new {
                    Some(new) => preview.source.clone_from(new),
                    None => preview.end = Some(PreviewEnd::NoRule),
                }
            }
            self.put_preview(source);
        }
    }

    /// Removes a preview until its branch gets another commit.
    pub(crate) fn remove_preview(&mut self, mut source: Source) {
        let Some(preview) = source.preview.as_mut().filter(|it| it.end.is_none()) else {
            return;
        };
        preview.end = Some(PreviewEnd::Removed);
        let parent = preview.source.clone();
        if let Some(branch) = (self.state.sources.get_mut(&parent))
            .and_then(|parent| parent.branches.get_mut(&preview.branch))
        {
            branch.removed.insert(preview.stack.clone());
            self.events.insert(Event::Source(parent.clone()));
        }
        self.put_preview(source);
        self.update_previews(&parent);
    }

    fn put_preview(&mut self, mut new: Source) {
        let name = new.first_name.clone();
        let old = self.state.sources.get(&name);
        if old.is_none_or(|old| (&old.settings, &old.preview) != (&new.settings, &new.preview)) {
            new.version = self.version;
            self.events.extend(old.map(|_| Event::Files));
        }
        if let Some(old) = old.filter(|old| old.permits != new.permits) {
            let host = Permit::host();
            let changes_specs = old.permits.contains(&host) != new.permits.contains(&host);
            for stack in new.stacks.values_mut() {
                stack.rejection = None;
                stack.is_outdated |= changes_specs && stack.is_owned;
            }
        }
        if new.is_ending() {
            new.suspension = None;
            new.stacks.retain(|_, stack| stack.applied.is_some());
            for stack in new.stacks.values_mut() {
                (stack.removal, stack.suspension) = (Some(Removal::Due), None);
            }
        }
        self.state.sources.insert(name.clone(), new);
        self.forget_if_ended(&name);
        self.events.insert(Event::Source(name));
    }

    /// Forgets a removed preview once its stack is gone, and deletes its volumes if the rule says so.
    fn forget_if_ended(&mut self, name: &str) {
        let source = self.state.sources.get(name);
        let ended = source.filter(|source| source.is_ending() && source.stacks.is_empty());
        let Some(preview) = ended.and_then(|source| source.preview.as_ref()) else {
            return;
        };
        let stack = preview.name();
        // Another source may have adopted the stack.
        let is_free =
            !self.state.stacks.contains_key(&stack) && self.state.owner_of(&stack).is_none();
        let deletes_volumes = preview.deletes_volumes();
        // This comes first, because the trash records the owner of a deleted volume.
        let directory = VolumeSpec::working_directory(name).name;
        let volume = self.state.volumes.get(&directory);
        let is_kept = volume.is_some_and(|kept| kept.spec.is_working_directory() && !kept.removing);
        if is_kept && is_free {
            self.state
                .mark_volume(&directory, |marks| marks.left_by = Some(stack.clone()));
            self.touch_volume(&directory);
        }
        if deletes_volumes && is_free {
            self.delete_preview_data(name, &stack);
        }
        self.state.sources.remove(name);
        self.events
            .extend([Event::Source(name.to_owned()), Event::Files]);
    }

    fn delete_preview_data(&mut self, source: &str, stack: &StackName) {
        // The history stays, because it tells the nodes which images they can remove.
        let history = self.state.histories.get(stack).cloned();
        let result = match self.state.has_leftovers(stack) {
            true => self.remove_stack(stack, true, None, &StopOptions::default()),
            false => Ok(()),
        };
        if let Some(history) = history {
            self.state.lookup.update_history(stack, Some(&history));
            self.state.histories.insert(stack.clone(), history);
        }
        let directory = VolumeSpec::working_directory(source).name;
        let result = result.and_then(|()| match self.state.volumes.contains_key(&directory) {
            true => self.remove_volume(&directory),
            false => Ok(()),
        });
        // The data that restores have replaced may be a copy of production's.
        let prefixes = [format!("{stack}_"), format!("{directory}-")];
        let is_replaced = |volume: &&Volume| {
            let has_prefix = prefixes
                .iter()
                .any(|prefix| volume.spec.name.0.starts_with(prefix));
            has_prefix
                && volume.tracking.is_undeclared
                && !self.state.predates(ClusterVersion::V0_5)
        };
        let replaced = self.state.volumes.values().filter(is_replaced);
        let replaced = Vec::from_iter(replaced.map(|volume| volume.spec.name.clone()));
        let result = result.and_then(|()| {
            replaced
                .iter()
                .try_for_each(|name| self.remove_volume(name))
        });
        // A volume that another stack uses, or that is being moved, stays.
        let result = result.map_or(AuditResult::Failed, |()| AuditResult::Accepted);
        self.audit_source(source, "down -v", stack, result);
    }
}

/// Returns the action that a request means for a preview, whose settings are derived from its source.
pub(crate) fn action_for_preview(
    source: &Source,
    preview: &Preview,
    action: SourceAction,
) -> Result<SourceAction, Refusal> {
    let (name, parent) = (preview.name(), &preview.source);
    let refuse = |problem: &str, command: &str| {
        let message = format!("`{name}` is a preview, {problem}");
        Err(conflict_with_hint(
            message,
            &format!("use `orc git {command}`"),
        ))
    };
    match action {
        SourceAction::Follow(settings) if settings == source.settings => {
            Ok(SourceAction::UpdatePreviews)
        }
        SourceAction::Follow(_) | SourceAction::Rename(_) | SourceAction::SetPreviews(_) => refuse(
            "which has no settings of its own",
            &format!("set {parent} --previews"),
        ),
        SourceAction::Permit(..) => refuse(
            "which has no permissions of its own",
            &format!("grant {parent} --previews"),
        ),
        SourceAction::Resume(_) if source.suspension.is_some() => {
            refuse("and its source is suspended", &format!("resume {parent}"))
        }
        // A late read must not bring the stack back.
        SourceAction::Read { .. } | SourceAction::Suspend(..) if source.is_ending() => {
            Ok(SourceAction::UpdatePreviews)
        }
        SourceAction::Suspend(None, suspension) => {
            Ok(SourceAction::Suspend(Some(name), suspension))
        }
        other => Ok(other),
    }
}

impl State {
    /// Refuses what no permit gives to a preview. The loader removes most of it from the project.
    pub(crate) fn check_preview(&self, preview: &Preview, spec: &StackSpec) -> Result<(), Refusal> {
        check_size(spec)?;
        let label = preview.label();
        for (name, service) in &spec.services {
            let mut ports = service.compose.ports.iter().map(port_choice);
            let jobs = service.compose.jobs().unwrap_or_default();
            if ports.any(|port| port != PortChoice::Any)
                || service.backup().is_some()
                || jobs.values().any(|job| job.schedule.is_some())
            {
                return Err(conflict(format!(
                    "service `{name}`: a preview cannot have fixed host ports, schedules or backups"
                )));
            }
            for host in service.routes().into_iter().map(|route| route.host) {
                let mut routes = self.lookup.routes.all();
                let problem = if !host.contains(&label) {
                    "the hostname of a preview must contain `${ORC_PREVIEW}`"
                } else if routes.any(|(key, other)| key.stack != spec.name && other.host == host) {
                    "another stack has this hostname"
                } else {
                    continue;
                };
                return Err(conflict_with_hint(
                    format!("service `{name}` cannot use `{host}`: {problem}"),
                    "take the hostname from a variable, and set that variable in `previews.env`",
                ));
            }
        }
        Ok(())
    }
}

fn check_size(spec: &StackSpec) -> Result<(), Refusal> {
    let sum = |count: fn(&ServiceSpec) -> usize| spec.services.values().map(|it| count(it)).sum();
    let containers =
        sum(|it| it.autoscale().map_or(it.replicas(), |rule| rule.max).max(1) as usize);
    let jobs = sum(|it| it.compose.jobs().unwrap_or_default().len());
    for (objects, count, limit) in [
        ("containers", containers, limits::PREVIEW_CONTAINERS),
        (
            "routes",
            sum(|it| it.routes().len()),
            limits::PREVIEW_OBJECTS,
        ),
        ("jobs", jobs, limits::PREVIEW_OBJECTS),
        ("networks", spec.networks.len(), limits::PREVIEW_OBJECTS),
    ] {
        if count > limit {
            return Err(conflict_with_hint(
                format!("the stack has {count} {objects}; the limit for a preview is {limit}"),
                "reduce them in `previews.override_file`",
            ));
        }
    }
    Ok(())
}
