//! Prepares the volumes of a task, and the tracked files in them.

use std::path::PathBuf;

use cluster::{Task, VolumeName};

use super::{Files, LocalTask, Step, Todo};
use crate::core::action::{Action, CheckOut};
use crate::core::context::TaskContext;
use crate::core::translate;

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
        let named: Vec<_> = self
            .origin
            .iter()
            .flat_map(|origin| origin.volumes.clone())
            .collect();
        self.wait_for(named.iter().map(|name| context.volumes.get(name)))?;
        self.check_out(Files::Present)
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
