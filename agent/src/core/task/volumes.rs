//! Prepares the volumes of a task, and the tracked files in them.

use std::path::PathBuf;

use cluster::{ExpectedVolume, Task, VolumeName};

use super::{Container, Files, LocalTask, Step, Todo};
use crate::core::action::{Action, CheckOut};
use crate::core::context::TaskContext;
use crate::core::translate;
use crate::core::volumes::find_if_expected;

impl LocalTask {
    pub(super) fn prepare_volumes(&mut self, task: &Task, context: &TaskContext<'_>) -> Todo {
        let mut copies = translate::copies(task).chain(translate::writable_copies(task));
        if let Some((name, bundle)) =
            copies.find(|(name, _)| !self.preparation.own_volumes.contains_key(name))
        {
            let action = Action::CopyBundle(name.clone(), bundle.parts.clone());
            return Step::OwnVolume(name).with(action);
        }
        let mut own = self.origin.iter().flat_map(|origin| &origin.anonymous);
        if let Some((target, name)) =
            own.find(|(_, name)| !self.preparation.own_volumes.contains_key(*name))
        {
            let (step, labels) = (
                Step::OwnVolume(name.clone()),
                translate::volume_labels(task, target),
            );
            return step.with(Action::EnsureVolume(name.clone(), labels));
        }
        self.wait_for_named_volumes(context)?;
        // The image and the commit would fill an empty directory, and the old container must not stop in vain.
        if task.desired == cluster::DesiredState::Run {
            self.check_data(task, context)?;
        }
        self.check_out(Files::Present)
    }

    pub(super) fn wait_for_named_volumes(&mut self, context: &TaskContext<'_>) -> Todo {
        let origin = self.origin.iter();
        let named = Vec::from_iter(origin.flat_map(|origin| origin.volumes.clone()));
        self.wait_for(named.iter().map(|name| context.volumes.get(name)))
    }

    /// Checks before each start that the volumes with data are still there. The shim would create empty directories.
    pub(super) fn confirm_volumes(&self, task: &Task, context: &TaskContext<'_>) -> Todo {
        let Some((origin, assigned)) = self.origin.as_ref().zip(context.assigned) else {
            return Ok(());
        };
        let named = origin.volumes.iter().map(|name| (None, &name.0));
        let anonymous = origin
            .anonymous
            .iter()
            .map(|(target, name)| (Some(target), name));
        for (target, name) in named.chain(anonymous) {
            let volume = assigned.volumes.get(&VolumeName(name.clone()));
            let Some((volume, expected)) =
                volume.and_then(|volume| Some((volume, volume.expected.clone()?)))
            else {
                continue;
            };
            let is_cache =
                target.is_some_and(|target| task.spec.targets_without_data().contains(target));
            let action = match target {
                _ if is_cache || self.preparation.confirmed_volumes.contains(name) => None,
                _ if expected != ExpectedVolume::New => find_if_expected(volume),
                // A user has given up its data.
                Some(target) if matches!(self.container, Container::Ended(_)) => Some(
                    Action::EnsureVolume(name.clone(), translate::volume_labels(task, target)),
                ),
                _ => None,
            };
            if let Some(action) = action {
                return Step::ConfirmVolume(name.clone()).with(action);
            }
        }
        Ok(())
    }

    /// Brings the tracked files into a state.
    pub(super) fn check_out(&mut self, wanted: Files) -> Todo {
        let Some((task, origin)) = self
            .task
            .as_ref()
            .zip(self.origin.as_ref())
            .filter(|_| self.preparation.files < wanted)
        else {
            return Ok(());
        };
        let mounts = translate::checkouts(task);
        if mounts.is_empty() {
            return Ok(());
        }
        let request = CheckOut {
            task: self.id,
            image: origin.image.clone(),
            user: task.spec.compose.user.clone(),
            mounts,
            only_missing: wanted == Files::Present,
        };
        Step::CheckOut(wanted).with(Action::CheckOut(Box::new(request)))
    }

    /// Checks the tracked files once before each requested start, because a restore may have brought older ones.
    pub(super) fn check_out_again(&mut self, generation: u64) -> Todo {
        let preparation = &mut self.preparation;
        if std::mem::replace(&mut preparation.checkout_generation, generation) != generation {
            preparation.files = preparation.files.min(Files::Present);
        }
        self.check_out(Files::Current)
    }

    pub(super) fn checked_out(&mut self, files: Files, saved: &[PathBuf]) {
        self.preparation.files = files;
        if let [first, others @ ..] = saved {
            let more = if others.is_empty() {
                String::new()
            } else {
                format!(", with {} more", others.len())
            };
            self.report.warning = Some(format!(
                "a commit has replaced a file that a container wrote; it is kept as `{}`{more}",
                first.display()
            ));
        }
    }

    /// Returns the volumes of the slot that outlive the task.
    pub(crate) fn kept_volumes(&self) -> Vec<VolumeName> {
        match &self.origin {
            Some(origin) => origin
                .anonymous
                .values()
                .chain(&origin.writable_copies)
                .cloned()
                .map(VolumeName)
                .collect(),
            None => self.report.sent.volumes.clone(),
        }
    }
}
