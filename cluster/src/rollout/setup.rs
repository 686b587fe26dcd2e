//! Tells setup services from migrations. Both run once before other services start, but a rollback must restore the files
//! of a setup service, and must not run an old migration on a newer schema.

use compose_spec::{Condition, OnRollback};

use crate::jobs::Location;
use crate::{History, ServiceSpec, StackSpec};

impl History {
    /// Returns whether a rollback to these specs runs the one-time work of a service again. The user's latest word counts,
    /// because it cannot be added to an old revision.
    #[must_use]
    pub fn repeats_on_rollback(&self, restored: &StackSpec, name: &str) -> bool {
        let revisions = self.revisions.iter().rev();
        let mut specs = revisions.filter_map(|own| self.specs.get(&own.services.get(name)?.spec));
        match specs.find_map(|spec| spec.compose.on_rollback().ok()?) {
            Some(choice) => choice == OnRollback::Run,
            None => restored.is_setup(name),
        }
    }
}

impl StackSpec {
    /// Returns whether a service runs once, needs no server, and writes files that the servers can only read.
    fn is_setup(&self, name: &str) -> bool {
        let is_awaited = |name: &str| {
            let mut all = self.services.values();
            all.any(|other| other.awaits_completion_of(name))
        };
        let Some(spec) = self.services.get(name).filter(|_| is_awaited(name)) else {
            return false;
        };
        let mut dependencies = spec.compose.depends_on.values();
        if dependencies.any(|on| on.condition != Condition::CompletedSuccessfully) {
            return false;
        }
        let written = Vec::from_iter(spec.locations().filter(|(_, is_read_only)| !is_read_only));
        let servers = self.services.iter().filter(|(name, _)| !is_awaited(name));
        let mut shared = servers
            .flat_map(|(_, server)| server.locations())
            .filter(|(location, _)| written.iter().any(|(own, _)| overlap(own, location)))
            .peekable();
        shared.peek().is_some() && shared.all(|(_, is_read_only)| is_read_only)
    }
}

impl ServiceSpec {
    /// Returns the volumes and paths that the service mounts, each with whether it can only read them.
    pub(crate) fn locations(&self) -> impl Iterator<Item = (Location, bool)> {
        let mounts = self.compose.volumes.iter();
        mounts.filter_map(|mount| Some((self.location_of(mount)?, mount.read_only)))
    }
}

fn overlap(a: &Location, b: &Location) -> bool {
    let is_nested = |a: &String, b: &String| {
        std::path::Path::new(a).starts_with(b) || std::path::Path::new(b).starts_with(a)
    };
    match (a, b) {
        (Location::Volume(a, in_a), Location::Volume(b, in_b)) => a == b && is_nested(in_a, in_b),
        (Location::Host(a), Location::Host(b)) => is_nested(a, b),
        _ => false,
    }
}
