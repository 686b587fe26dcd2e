//! Records which starts a user has asked for, and the directories at host paths. See `cluster/src/data/check.rs`.

use std::collections::BTreeSet;

use compose_spec::{Mount, MountKind};

use crate::apply::Step;
use crate::task::rules::decision::service_mut;
use crate::{
    Consent, DataCheck, Directory, NodeId, Place, RunAction, RunState, ServiceKey, Task, TaskId,
    limits,
};

impl Step<'_> {
    /// Records the consent for the starts that a request has just caused. `None` stands for an unattended request.
    pub(crate) fn set_consent(&mut self, key: &ServiceKey, consent: Option<Consent>) {
        let state = &*self.state;
        let Some(service) = state.service(key) else {
            return;
        };
        let is_needed = |consent: &Consent| match consent {
            Consent::Forget(_) => {
                service.run != RunState::Started || state.awaits_start(key, service)
            }
            _ => !service.spec.compose.volumes.is_empty() && state.awaits_start(key, service),
        };
        // Data stays given up for the next start, whoever asks for that.
        let given_up = service.data_check.consent.clone().filter(|old| {
            matches!(old, Consent::Forget(_)) && !matches!(consent, Some(Consent::Forget(_)))
        });
        let consent = given_up.or(consent).filter(is_needed);
        self.change_data_check(key, |check| check.consent = consent);
    }

    /// Records the consent of `orc start` or `orc restart`.
    pub(crate) fn consent_to_run(&mut self, key: &ServiceKey, action: &RunAction) {
        // `create` followed by `start` is the same as `up`.
        let is_new = |task: &Task| !task.has_run() && task.lost_place().is_none();
        let is_first_start = self.state.tasks_of(key).all(is_new);
        match crate::stack::rules::run::needs_container(action) {
            true if is_first_start => self.set_consent(key, Some(Consent::Up)),
            true => self.set_consent(key, Some(Consent::Start)),
            false => self.expire_consent(key),
        }
    }

    /// Ends the consent once the containers have started.
    pub(crate) fn expire_consent(&mut self, key: &ServiceKey) {
        let service = self.state.service(key);
        if let Some(consent) = service.and_then(|service| service.data_check.consent.clone()) {
            self.set_consent(key, Some(consent));
        }
    }

    /// Lets the services that wait for the data in a place start without it. Returns whether there are any.
    pub(crate) fn give_up_lost_data(&mut self, place: &Place) -> bool {
        let state = &*self.state;
        let waiting = state.tasks.values().filter(|task| {
            let should_run = state
                .service(&task.service)
                .is_some_and(|service| service.run == RunState::Started);
            task.lost_place().is_some_and(|lost| place.contains(&lost))
                && should_run
                && task.is_wanted()
                && state.is_up(task.node)
                && state.checks_data(&task.service)
        });
        let services = BTreeSet::from_iter(waiting.map(|task| task.service.clone()));
        for key in &services {
            self.start_without(key, place);
        }
        !services.is_empty()
    }

    /// Lets the stopped services that mount a place start without its data later.
    pub(crate) fn give_up_for_stopped(&mut self, place: &Place) {
        let stopped = self.state.services().filter(|(_, service)| {
            let volumes = service.spec.volumes.values().cloned().map(Place::Volume);
            let mut mounted = service.spec.places().map(|(_, place)| place).chain(volumes);
            service.run != RunState::Started && mounted.any(|mounted| place.contains(&mounted))
        });
        for key in Vec::from_iter(stopped.map(|(key, _)| key)) {
            self.set_consent(&key, Some(Consent::Forget(place.clone())));
        }
    }

    /// Starts the waiting tasks of a service without the data in a place.
    pub(crate) fn start_without(&mut self, key: &ServiceKey, place: &Place) {
        self.request_start(key);
        self.set_consent(key, Some(Consent::Forget(place.clone())));
    }

    /// Records the directory that a task has found at a host path.
    pub(crate) fn record_shared(
        &mut self,
        node: NodeId,
        (id, path, directory): &(TaskId, String, Directory),
    ) {
        let task = self.state.tasks.get(id);
        let Some(task) =
            task.filter(|task| task.node == node && directory.disk.len() <= limits::REPORTED_TEXT)
        else {
            return;
        };
        let key = task.service.clone();
        // Templates give each replica its own path.
        let tasks = self.state.tasks_of(&key);
        let mounted = BTreeSet::from_iter(tasks.flat_map(|task| self.directory_keys(task)));
        if !self.directory_keys(task).contains(path) {
            return;
        }
        self.change_data_check(&key, |check| {
            check.shared.insert(path.clone(), directory.clone());
            check.shared.retain(|path, _| mounted.contains(path));
        });
    }

    /// Returns the keys under which a task may report directories.
    fn directory_keys(&self, task: &Task) -> Vec<String> {
        let key_of = |mount: &Mount| {
            let source = mount.source.as_ref()?;
            if mount.kind == MountKind::Bind {
                return task.directory_key(mount, source);
            }
            let volume = self.state.volumes.get(task.spec.volumes.get(source)?)?;
            task.directory_key(mount, &volume.spec.device().ok()??.source)
        };
        Vec::from_iter(task.spec.compose.volumes.iter().filter_map(key_of))
    }

    fn change_data_check(&mut self, key: &ServiceKey, change: impl FnOnce(&mut DataCheck)) {
        let is_checked = self.state.checks_data(key);
        let Some(service) = service_mut(self.state, key).filter(|_| is_checked) else {
            return;
        };
        let old = service.data_check.clone();
        change(&mut service.data_check);
        if service.data_check != old {
            self.touch_allocations(key);
        }
    }
}
