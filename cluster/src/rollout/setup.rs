//! Tells setup services from migrations. Both run once before other services start, but a rollback must restore the files
//! of a setup service, and must not run an old migration on a newer schema.

use compose_spec::{Condition, OnRollback};

use crate::jobs::Location;
use crate::{History, ServiceKey, ServiceSpec, StackSpec, State};

impl History {
    /// Returns a service's `x-on-rollback`. The user's latest word counts, because it cannot be added to an old revision.
    #[must_use]
    pub fn choice_on_rollback(&self, name: &str) -> Option<OnRollback> {
        let revisions = self.revisions.iter().rev();
        let mut specs = revisions.filter_map(|revision| self.spec_in(revision, name));
        specs.find_map(|spec| spec.compose.on_rollback().ok()?)
    }

    /// Returns whether a rollback to these specs runs the one-time work of a service again.
    #[must_use]
    pub fn repeats_on_rollback(&self, restored: &StackSpec, name: &str) -> bool {
        match self.choice_on_rollback(name) {
            Some(choice) => choice == OnRollback::Run,
            None => restored.is_setup(name),
        }
    }
}

impl State {
    /// Returns the same for the rollback of a single service, whose neighbors stay as they are.
    pub(crate) fn repeats_on_rollback(&self, key: &ServiceKey) -> bool {
        let services = self.services_of_revision(&key.stack);
        let stack = StackSpec {
            name: key.stack.clone(),
            services: services
                .map(|(key, service)| (key.service, service.spec.clone()))
                .collect(),
            networks: Default::default(),
            volumes: Default::default(),
        };
        let history = self.histories.get(&key.stack);
        history.is_some_and(|history| history.repeats_on_rollback(&stack, &key.service))
    }
}

impl StackSpec {
    /// Returns whether another service waits until this one has completed.
    #[must_use]
    pub fn is_awaited(&self, name: &str) -> bool {
        self.services
            .values()
            .any(|other| other.awaits_completion_of(name))
    }

    /// Returns whether a service runs once, needs no server, and writes files that the servers can only read.
    fn is_setup(&self, name: &str) -> bool {
        let Some(spec) = self.services.get(name).filter(|_| self.is_awaited(name)) else {
            return false;
        };
        let mut dependencies = spec.compose.depends_on.values();
        if dependencies.any(|on| on.condition != Condition::CompletedSuccessfully) {
            return false;
        }
        let written = Vec::from_iter(spec.written_locations());
        let servers = self
            .services
            .iter()
            .filter(|(name, _)| !self.is_awaited(name));
        let mut shared = Vec::from_iter(servers.flat_map(|(_, server)| server.locations()));
        shared.retain(|(read, _)| written.iter().any(|target| read.meets(target)));
        // A migration may mount the whole project, of which a server reads one file.
        let is_output = |read: &Location| {
            matches!(read, Location::Volume(..))
                || written.iter().any(|target| read.way_to(target).is_some())
        };
        shared.iter().any(|(read, _)| is_output(read))
            && shared.iter().all(|(_, is_read_only)| *is_read_only)
    }
}

impl ServiceSpec {
    /// Returns the volumes and paths that the service mounts, each with whether it can only read them.
    pub(crate) fn locations(&self) -> impl Iterator<Item = (Location, bool)> {
        let mounts = self.compose.volumes.iter();
        mounts.filter_map(|mount| Some((self.location_of(mount)?, mount.read_only)))
    }
}
