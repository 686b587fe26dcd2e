//! Converts a state to a later cluster version, as each release did when that version rose.

use std::collections::BTreeSet;

use crate::apply::{Step, service_mut};
use crate::jobs::JobKey;
use crate::source::permit::{FIRST_UNPRIVILEGED_PORT, Kind};
use crate::{ClusterVersion, Event, Permit, ServiceSpec, StackName};

impl Step<'_> {
    pub(super) fn convert_to(&mut self, version: ClusterVersion) {
        let old = self.state.cluster_version;
        if old >= version {
            return;
        }
        let reaches = |release| old < release && release <= version;
        self.state.cluster_version = version;
        if reaches(ClusterVersion::V0_4) {
            self.keep_rights_of_restricted_sources();
        }
        if reaches(ClusterVersion::V0_5) {
            // The replay has seen only the statuses since the rows were saved.
            self.state.facts = Default::default();
            // The replay has recorded consent to starts on other data, which no user has given.
            for stack in self.state.stacks.values_mut() {
                stack
                    .services
                    .values_mut()
                    .for_each(|service| service.data_check = Default::default());
            }
            self.move_rights_to_stacks();
        }
        if reaches(ClusterVersion::V0_2) {
            self.start_tracking();
        }
        if version >= ClusterVersion::V0_4 {
            for target in Vec::from_iter(self.state.targets.keys().cloned()) {
                self.sync_jobs(&JobKey::of_target(&target).service);
            }
            self.reload_followed_stacks();
        }
        for key in Vec::from_iter(self.state.services().map(|(key, _)| key)) {
            self.pin_image(&key);
        }
        self.events.insert(Event::Membership);
    }

    /// Leaves the proxy on all nodes if a load balancer checks them, because it may know only the workers.
    pub(super) fn keep_proxies_behind_load_balancer(&mut self) {
        let mut nodes = self.state.nodes.values();
        let has_workers = nodes.any(|node| node.member.role == crate::Role::Worker);
        let settings = &mut self.state.routing.settings;
        if has_workers && settings.front.health_port.is_some() && settings.constraints.is_empty() {
            settings
                .constraints
                .push("node.platform.os==linux".to_owned());
        }
    }

    /// Records the homes of all services, when the cluster reaches the version that has homes.
    fn start_tracking(&mut self) {
        let mut tasks: Vec<_> = self
            .state
            .tasks
            .values()
            .map(|task| (task.is_wanted(), task.has_run(), task.id))
            .collect();
        tasks.sort_unstable();
        tasks.into_iter().for_each(|(.., id)| self.record_homes(id));
        let free = self.state.services().filter(|(_, service)| {
            service.home.is_some() && !self.state.keeps_paths(&service.spec)
        });
        for key in free.map(|(key, _)| key).collect::<Vec<_>>() {
            service_mut(self.state, &key)
                .into_iter()
                .for_each(|service| service.home = None);
            self.touch_service(&key);
        }
    }

    /// Gives the sources that an earlier release has restricted the permits for what they could do without one.
    fn keep_rights_of_restricted_sources(&mut self) {
        let permits = [
            Permit::host(),
            Permit::for_ports(1, FIRST_UNPRIVILEGED_PORT - 1),
        ];
        for (name, source) in self
            .state
            .sources
            .select_mut(|source| source.settings.restricted)
        {
            source.permits.extend(permits.clone());
            self.events.insert(Event::Source(name.clone()));
        }
    }

    /// Gives stacks the image names and the confinement that belonged to users up to cluster version 0.4.
    fn move_rights_to_stacks(&mut self) {
        let users = Vec::from_iter(
            self.state
                .users
                .iter()
                .map(|(name, user)| (name.clone(), user.clone())),
        );
        for (user_name, mut user) in users {
            for name in Vec::from_iter(
                user.permits
                    .iter()
                    .filter(|permit| permit.kind == Kind::Build)
                    .cloned(),
            ) {
                let state = &*self.state;
                let named = state
                    .stack_named_in(&user, &name.name, &['-', '_'])
                    .filter(|_| !name.name.contains('/'));
                let runs = |stack: &&StackName| {
                    state
                        .known_specs(stack)
                        .flat_map(ServiceSpec::images)
                        .any(|image| Permit::for_build(image) == name)
                };
                let running = Vec::from_iter(state.known_stacks().into_iter().filter(runs));
                let preferred = named
                    .as_ref()
                    .filter(|named| running.is_empty() || running.contains(named));
                let deployed = running.iter().copied().find(|stack| user.deploys(stack));
                let Some(owner) = state
                    .owner_of_image(&name)
                    .or(preferred)
                    .or(deployed)
                    .cloned()
                else {
                    continue;
                };
                // Builds have added these permissions, and an admin has granted the others.
                if named.is_some() {
                    user.permits.remove(&name);
                }
                let mut rights = state.rights_of(&owner).clone();
                rights.keep([name]);
                self.store_rights(&owner, rights);
            }
            self.state.users.insert(user_name, user);
        }
        let stacks = self
            .state
            .known_stacks()
            .into_iter()
            .chain(self.state.rights.keys());
        for stack in BTreeSet::from_iter(stacks.filter(|stack| !stack.is_standalone()).cloned()) {
            self.adopt_confinement(&stack);
        }
    }
}
