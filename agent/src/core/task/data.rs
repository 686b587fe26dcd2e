//! Checks the data of a task's mounts before each start, and records it after each start and exit.

use std::path::Path;

use cluster::compose_spec::{Mount, MountKind};
use cluster::jobs::Location;
use cluster::view::Assignments;
use cluster::{Directory, PathKind, Place, Task, VolumeName};

use super::{Container, LocalTask, Step, Todo};
use crate::core::action::{Action, Outcome};
use crate::core::context::TaskContext;
use crate::core::data_check::{CheckData, DataMount, RecordData, STARTED_WITHOUT};

/// The progress of a task's data checks.
#[derive(Clone, Debug, Default)]
pub(crate) struct DataUse {
    /// Whether the mounts were checked for the next step.
    pub(super) is_checked: bool,
    /// The mounts that are recorded as in use, or `None` if the container's start is not recorded.
    in_use: Option<Vec<DataMount>>,
    pub(super) writes: super::database::Writes,
    /// Whether another server had its database's files when it was to start.
    pub(super) is_refused: bool,
    /// The directories that the managers keep, until they are reported.
    pub(crate) shared: Vec<(String, Directory)>,
}

impl LocalTask {
    /// Checks that the mounts have not lost their data.
    pub(super) fn check_data(&self, task: &Task, context: &TaskContext<'_>) -> Todo {
        let Some(assigned) = context.assigned.filter(|_| !self.data.is_checked) else {
            return Ok(());
        };
        let mounts = self.data_mounts(task, assigned);
        if mounts.is_empty() {
            return Ok(());
        }
        let service = assigned.services.get(&task.service);
        let mut orders = service.and_then(|service| service.data_check.clone());
        // A consent in stored assignments was given before the boot.
        if let Some(orders) = orders.as_mut().filter(|_| !context.synced) {
            orders.consent = None;
        }
        let has_run = !matches!(self.container, Container::Absent | Container::Created);
        Step::CheckData.with(Action::CheckData(Box::new(CheckData {
            stack: task.service.stack.clone(),
            mounts,
            orders,
            has_run,
        })))
    }

    pub(super) fn data_checked(&mut self, outcome: Outcome) {
        self.data.is_checked = true;
        let generation = self.task.as_ref().map_or(0, |task| task.generation);
        let is_new_request = self.starts.record.generation < generation
            && !matches!(self.container, Container::Absent | Container::Created);
        let earlier = self.report.warning.as_deref();
        let earlier = earlier.or(self.report.sent.warnings.data.as_deref());
        if let Outcome::Warning(warning) = outcome {
            self.report.warning = Some(warning);
        } else if is_new_request && earlier.is_some_and(|text| text.ends_with(STARTED_WITHOUT)) {
            // That was about an earlier start. With `None`, the status would keep the text that was sent.
            self.report.warning = Some(String::new());
        }
    }

    /// Returns the action that records the mounts, if the container has just started or exited.
    pub(super) fn record_data(&mut self, context: &TaskContext<'_>) -> Option<Action> {
        let is_in_use = matches!(self.container, Container::Running { .. });
        let mounts = match (is_in_use, &self.data.in_use) {
            (true, Some(_)) => return None,
            (true, None) => {
                let mounts = self.data_mounts(self.task.as_ref()?, context.assigned?);
                self.data.in_use.insert(mounts).clone()
            }
            (false, _) => {
                let mut mounts = self.data.in_use.take()?;
                let others = context
                    .tasks
                    .values()
                    .flat_map(|other| other.data.in_use.iter().flatten());
                mounts.retain(|mount| others.clone().all(|other| other.location != mount.location));
                mounts
            }
        };
        (!mounts.is_empty()).then_some(Action::RecordData(RecordData { mounts, is_in_use }))
    }

    fn data_mounts(&self, task: &Task, assigned: &Assignments) -> Vec<DataMount> {
        let spec = &task.spec;
        let database = self
            .origin
            .as_ref()
            .and_then(|origin| origin.database.as_ref());
        let data_mount = |target: &String, (place, location)| DataMount {
            target: target.clone(),
            place,
            location,
            is_database: database
                .is_some_and(|database| Path::new(&database.mount) == Path::new(target)),
            is_shared: false,
            key: None,
        };
        let declared = spec.compose.volumes.iter().filter_map(|mount| {
            let mut found = data_mount(&mount.target, locate(task, mount, assigned)?);
            found.is_shared = spec.path_kind(mount) == PathKind::Shared;
            if let Location::Host(path) = &found.location {
                found.key = task.directory_key(mount, path);
            }
            Some(found)
        });
        let anonymous = self
            .origin
            .iter()
            .flat_map(|origin| &origin.anonymous)
            .filter(|(target, _)| !spec.targets_without_data().contains(*target))
            .map(|(target, name)| {
                let name = VolumeName(name.clone());
                let location = Location::Volume(name.clone(), String::new());
                data_mount(target, (Place::Volume(name), location))
            });
        let mut mounts = Vec::from_iter(declared.chain(anonymous));
        // An export or a move checks the whole volume, even if containers mount only parts of it.
        let whole = Vec::from_iter(mounts.iter().filter_map(|mount| {
            match (&mount.place, &mount.location) {
                (Place::Volume(name), Location::Volume(_, inner)) if !inner.is_empty() => {
                    Some(DataMount {
                        location: Location::Volume(name.clone(), String::new()),
                        ..mount.clone()
                    })
                }
                _ => None,
            }
        }));
        mounts.extend(whole);
        mounts
    }
}

/// Returns where the files of a mount are, if they are meant to last and this node can see them before the start.
fn locate(task: &Task, mount: &Mount, assigned: &Assignments) -> Option<(Place, Location)> {
    let on_host = |path: String| {
        // Each boot empties `/tmp`. Deeper paths in it belong to projects.
        let lasts = Path::new(&path).parent() != Some(Path::new("/tmp"));
        lasts.then(|| (Place::Host(path.clone()), Location::Host(path)))
    };
    let source = mount.source.as_ref()?;
    match (mount.kind, task.spec.path_kind(mount)) {
        (MountKind::Bind, PathKind::Data | PathKind::Shared) => on_host(source.clone()),
        (MountKind::Volume, PathKind::Data) => {
            let name = task.spec.volumes.get(source)?;
            if let Some(device) = assigned.volumes.get(name)?.spec.device().ok()? {
                let is_bind = device
                    .options
                    .split(',')
                    .any(|option| matches!(option, "bind" | "rbind"));
                return on_host(device.source).filter(|_| is_bind);
            }
            let subpath = mount
                .volume
                .as_ref()
                .and_then(|options| options.subpath.clone());
            let place = task
                .spec
                .place_of(mount)
                .unwrap_or(Place::Volume(name.clone()));
            Some((
                place,
                Location::Volume(name.clone(), subpath.unwrap_or_default()),
            ))
        }
        _ => None,
    }
}
