//! Creates the volumes that tasks need, and deletes those that a manager names. No other volume with data is ever deleted.

use std::collections::BTreeSet;

use cluster::{
    AssignedVolume, ExpectedVolume, StackName, Task, TaskId, Timestamp, TrashOwner, VolumeName,
};

use super::action::{Action, Outcome, Output};
use super::shared::{Operation, Step};
use super::task::{Files, LocalTask};
use super::{AgentCore, Key, Owner};

/// Returns the action that looks for a volume, if it has had data on this node and so must not be created.
pub(super) fn find_if_expected(volume: &AssignedVolume) -> Option<Action> {
    let id = match volume.expected.clone() {
        Some(ExpectedVolume::Exactly { id }) => Some(id),
        Some(ExpectedVolume::Existing) => None,
        _ if volume.tracking.is_restored && volume.spec.compose.driver_opts.is_empty() => None,
        _ => return None,
    };
    let name = volume.spec.name.0.clone();
    Some(Action::FindVolume { name, id })
}

/// Returns the action that removes a volume. Only the copy that has tested a backup is not worth keeping.
fn removal(name: &VolumeName, assigned: Option<&AssignedVolume>) -> Action {
    let owner = assigned.and_then(|volume| volume.tracking.trash_owner.clone());
    let owner = owner.unwrap_or_else(|| TrashOwner {
        stack: assigned.map_or_else(StackName::standalone, |volume| volume.stack.clone()),
        users: BTreeSet::new(),
    });
    match owner.stack.is_copy() {
        true => Action::RemoveVolume(name.0.clone()),
        false => Action::TrashVolume(name.0.clone(), owner),
    }
}

impl AgentCore {
    pub(super) fn reconcile_volume(
        &mut self,
        name: &VolumeName,
        now: Timestamp,
        outputs: &mut Vec<Output>,
    ) {
        let assigned = self
            .assigned
            .as_ref()
            .and_then(|assigned| assigned.volumes.get(name));
        let is_assigned = assigned.is_some();
        let removing = assigned.is_some_and(|volume| volume.removing);
        let is_mounted =
            |local: &LocalTask| !local.is_gone() && local.kept_volumes().contains(name);
        // Stored assignments may be about an earlier copy of the volume.
        let may_remove = removing && self.synced && !self.tasks.values().any(is_mounted);
        let find = assigned.and_then(find_if_expected);
        let labels = assigned
            .map(|volume| volume.spec.compose.labels.clone())
            .unwrap_or_default();
        let is_id_wanted = matches!(
            assigned.and_then(|volume| volume.expected.as_ref()),
            Some(ExpectedVolume::New | ExpectedVolume::Existing)
        );
        if is_id_wanted && self.synced && self.identified.insert(name.clone()) {
            let action = Action::IdentifyVolume {
                name: name.0.clone(),
            };
            self.begin(Owner::VolumeId(name.clone()), action, outputs);
        }
        let Some(shared) = self.volumes.get_mut(name) else {
            return;
        };
        let mut wake = None;
        // A removed task can stay assigned for longer than its volume, and must not bring that back.
        let is_wanted = |id| {
            self.assigned
                .as_ref()?
                .tasks
                .get(&id)
                .filter(|task| task.is_wanted())
        };
        let is_needed = is_assigned || shared.users().iter().copied().find_map(is_wanted).is_some();
        match shared.next(may_remove, !removing && is_needed, now) {
            Step::Nothing => {}
            Step::Wait(at) => wake = Some(at),
            Step::Report => self.removed.volumes.push(name.clone()),
            Step::Do(operation) => {
                let action = match operation {
                    Operation::Create => {
                        find.unwrap_or_else(|| Action::EnsureVolume(name.0.clone(), labels))
                    }
                    Operation::Remove => removal(
                        name,
                        self.assigned
                            .as_ref()
                            .and_then(|assigned| assigned.volumes.get(name)),
                    ),
                };
                self.begin(Owner::Volume(name.clone()), action, outputs);
            }
        }
        self.timers.set(&Key::Volume(name.clone()), wake);
        let shared = self.volumes.get(name);
        if !is_assigned && shared.is_some_and(|shared| shared.is_unused()) {
            self.volumes.remove(name);
        }
    }

    /// Reads the id of a volume again if the manager still wants it, because the volume may exist now.
    pub(super) fn identify_again(&mut self, name: VolumeName) {
        if self.identified.remove(&name) {
            self.touched.volumes.insert(name);
        }
    }

    /// Handles a task that may have just created an anonymous volume, or found one that was missing.
    pub(super) fn check_volumes_again(&mut self, task: TaskId) {
        let Some(local) = self.tasks.get(&task) else {
            return;
        };
        for name in local.used_resources().1 {
            if let Some(shared) = self
                .volumes
                .get_mut(&name)
                .filter(|shared| shared.problem().is_some())
            {
                shared.invalidate();
                self.touched.volumes.insert(name);
            }
        }
        for name in local.kept_volumes() {
            self.identify_again(name);
        }
    }

    pub(super) fn report_volume_id(&mut self, name: VolumeName, outcome: Option<Outcome>) {
        // The volume may have been removed or replaced since the action began.
        if let Some(Outcome::VolumeId(Some(id))) = outcome
            && self.identified.contains(&name)
        {
            self.removed.volume_ids.push((name, id));
        }
    }

    /// Handles the volumes of a task that is gone.
    pub(super) fn release_volumes(&mut self, gone: &mut LocalTask) {
        self.touched.volumes.extend(gone.kept_volumes());
        let had_checked_out =
            std::mem::replace(&mut gone.preparation.files, Files::Missing) == Files::Current;
        let Some(failed) = gone
            .task
            .as_ref()
            .filter(|task| had_checked_out && !task.spec.bundles.is_empty())
        else {
            return;
        };
        // An older version that has outlived this one gets its files back.
        let is_older = |task: &Task| {
            task.service == failed.service
                && task.created_at < failed.created_at
                && task.spec.bundles != failed.spec.bundles
        };
        for local in self
            .tasks
            .values_mut()
            .filter(|local| local.task.as_ref().is_some_and(is_older))
        {
            local.preparation.files = local.preparation.files.min(Files::Present);
            self.touched.tasks.insert(local.id);
        }
    }

    /// Returns the names of the volumes that the manager knows, or that hold no data.
    #[must_use]
    pub fn known_volumes(&self) -> BTreeSet<String> {
        let assigned = self
            .assigned
            .iter()
            .flat_map(|assigned| assigned.volumes.keys());
        assigned
            .map(|name| name.0.clone())
            .chain(self.tasks.values().flat_map(LocalTask::copies))
            .collect()
    }
}
