//! The risks to data that cause no failure.

use std::collections::{BTreeMap, BTreeSet};

use super::{Kind, Problem, Subject, Survey};
use crate::limits::COMMIT_WARNING_MS;
use crate::{History, Revision, StackName, State};

impl Survey {
    /// Checks the disks behind writable mounts. Every user sees a node's problems, so only the detail has the paths.
    pub(super) fn check_data_disks(&mut self, state: &State) {
        for node in state.nodes.values().filter(|node| state.is_up(node.id)) {
            let disks = Vec::from_iter(state.full_data_disks(node.id));
            if !disks.is_empty() {
                let name = node.name().to_owned();
                let message = format!("containers on {name} write to a nearly full disk");
                let mut problem =
                    Problem::new(Kind::DataDiskLow, Subject::Node { name }, self.now, message);
                problem.detail = disks.join(", ");
                self.add(problem.hint("see `orc df`, and enlarge the disk"));
            }
        }
    }

    /// Checks for volumes that their services have left behind on a node, as after a restore on another node.
    pub(super) fn check_volume_copies(&mut self, state: &State) {
        let mut stacks = BTreeMap::<_, Vec<_>>::new();
        for (name, volume) in &state.volumes {
            let is_unused = |node: &&crate::NodeId| {
                state.is_up(**node) && state.tasks_on(**node).all(|task| !task.may_mount(name))
            };
            let has_one_copy = |key: &crate::ServiceKey| {
                state
                    .service(key)
                    .is_some_and(|service| !service.spec.is_global())
            };
            if let Some(node) = volume.further_nodes.iter().find(is_unused)
                && volume.spec.has_one_home()
                && volume.node.is_some()
                && let users = state.users_of_volume(name)
                && users.iter().all(has_one_copy)
                && let Some(user) = users.first()
            {
                let node = state.name_of_node(*node).unwrap_or_default();
                stacks
                    .entry(user.stack.clone())
                    .or_default()
                    .push((name, node));
            }
        }
        for (stack, copies) in stacks {
            let texts = copies
                .iter()
                .map(|(name, node)| format!("{node} has another copy of volume `{name}`"));
            let message = format!(
                "{}, which may contain writes that the copy in use lacks",
                Vec::from_iter(texts).join(", and ")
            );
            let (name, node) = &copies[0];
            let problem = Problem::new(
                Kind::VolumeDiverged,
                Subject::Stack { name: stack },
                self.now,
                message,
            );
            self.add(problem.hint(format!(
                "save it with `orc volume export {name} --node {node} -o FILE`; only then run `orc volume rm {name} --node {node}`"
            )));
        }
    }

    /// Lists the data that services were started without.
    pub(super) fn check_left_data(&mut self, state: &State) {
        for (stack, history) in &state.histories {
            let left = Vec::from_iter(history.left_data.iter().filter(|left| {
                !state.is_deleted(&left.place) && left.node.is_none_or(|node| state.is_up(node))
            }));
            if left.is_empty() {
                continue;
            }
            let commands = left.iter().map(|left| left.place.forget_command());
            let texts = left.iter().map(|left| {
                let node = left.node.and_then(|node| state.name_of_node(node));
                let node = node.map(|name| format!(" on {name}")).unwrap_or_default();
                format!(
                    "`{}` no longer uses its data in `{}`{node}",
                    left.service, left.place
                )
            });
            let message = format!("in stack {stack}, {}", Vec::from_iter(texts).join("; "));
            let subject = Subject::Stack {
                name: stack.clone(),
            };
            let problem = Problem::new(Kind::DataLeft, subject, self.now, message);
            self.add(problem.hint(format!(
                "switch back to that data; or if you have copied it or do not need it, run `{}`, which deletes no files",
                Vec::from_iter(commands).join("` and `")
            )));
        }
    }

    /// Lists the warnings about data that recent commits have caused, because nobody sees the output of their deployment.
    pub(super) fn check_commit_warnings(&mut self, state: &State, stack: &StackName) {
        let Some(history) = state
            .histories
            .get(stack)
            .filter(|history| history.removed_at.is_none())
        else {
            return;
        };
        let revisions = &history.revisions;
        let baseline = revisions
            .iter()
            .rposition(|revision| self.has_passed(revision.at.plus_ms(COMMIT_WARNING_MS)));
        let recent = &revisions[baseline.map_or(0, |index| index + 1)..];
        let Some((first, newest)) = recent.first().zip(recent.last()) else {
            return;
        };
        let mut warnings = backup_warnings(stack, history, newest);
        if let Some(index) = baseline {
            warnings = &warnings - &backup_warnings(stack, history, &revisions[index]);
        }
        for (key, service) in state.services_of_revision(stack) {
            let name = &key.service;
            let had_backups = |revision: &Revision| {
                let spec = history.spec_in(revision, name);
                spec.is_some_and(|spec| spec.backup().is_some())
            };
            // A rollback that ends the backups is a `BackupMissing`.
            if service.spec.backup().is_none()
                && newest.note.origin != crate::RevisionOrigin::Rollback
                && revisions[baseline.unwrap_or(0)..].iter().any(had_backups)
            {
                warnings.insert(format!(
                    "`{name}` gets no further backups without `x-backup`"
                ));
            }
            let new_tasks = state
                .tasks_of(&key)
                .filter(|task| task.created_at >= first.at);
            let texts = new_tasks.filter_map(|task| task.status.warnings.data.as_deref());
            warnings.extend(texts.map(|text| format!("`{name}`: {text}")));
        }
        if !warnings.is_empty() {
            let message = format!("in stack {stack}, {}", Vec::from_iter(warnings).join("; "));
            let subject = Subject::Stack {
                name: stack.clone(),
            };
            let problem = Problem::new(Kind::CommitWarning, subject, newest.at, message);
            self.add(problem.hint("if that is intended, this warning ends after a day"));
        }
    }
}

fn backup_warnings(stack: &StackName, history: &History, revision: &Revision) -> BTreeSet<String> {
    let services = history.services(revision);
    let spec = crate::StackSpec {
        name: stack.clone(),
        services: services
            .map(|(name, spec, _)| (name.clone(), spec.clone()))
            .collect(),
        networks: BTreeMap::new(),
        volumes: revision.volumes.clone(),
    };
    spec.services
        .keys()
        .flat_map(|name| spec.backup_warnings(name, &history.config_files))
        .collect()
}
