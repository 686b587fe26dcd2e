//! The steps of a restore that change the state: it stops the services on the data, records the new data, starts
//! them again, and returns to the previous data if that fails.

use std::collections::BTreeSet;
use std::path::Path;

use crate::apply::{Step, conflict};
use crate::jobs::{Cause, JobKey, Location, RestorePhase, Run, Snapshot, Verdict};
use crate::task::rules::decision::service_mut;
use crate::{
    ClusterVersion, FoundVolume, Home, NodeId, Refusal, RunState, Service, ServiceKey, StackName,
    StopOptions, VolumeName, limits,
};

/// A running restore.
struct Restore {
    snapshot: Snapshot,
    node: NodeId,
    places: Vec<Location>,
    is_in_place: bool,
}

fn volumes_in(places: &[Location]) -> impl Iterator<Item = &VolumeName> {
    places.iter().filter_map(|place| match place {
        Location::Volume(name, _) => Some(name),
        Location::Host(_) => None,
    })
}

impl Step<'_> {
    fn restore_of(&mut self, key: &JobKey, number: u64) -> Result<Restore, Refusal> {
        let Cause::Restore(snapshot, node) = self.running(key, number)?.cause.clone() else {
            return Err(conflict(format!("job `{key}` is not a restore")));
        };
        let run = self.running(key, number)?;
        if run.restore.is_in_place {
            let node = run.place.map_or(node, |(_, node)| node);
            return Ok(Restore {
                snapshot: *snapshot,
                node,
                places: Vec::new(),
                is_in_place: true,
            });
        }
        let destinations = self
            .state
            .destinations(&key.service, &snapshot)
            .map_err(conflict)?;
        Ok(Restore {
            snapshot: *snapshot,
            node,
            is_in_place: false,
            places: destinations.into_iter().map(|(_, place)| place).collect(),
        })
    }

    /// Stops the services on the data of a restore. While a dump is loaded, their dependents must not write either.
    pub(crate) fn hold_for_restore(&mut self, key: &JobKey, number: u64) -> Result<(), Refusal> {
        let restore = self.restore_of(key, number)?;
        let mut held = self.stop_users(key, &restore);
        held.extend(self.state.left_stopped_by(key));
        self.running(key, number)?.stopped.extend(held);
        Ok(())
    }

    fn stop_users(&mut self, key: &JobKey, restore: &Restore) -> BTreeSet<ServiceKey> {
        let mut held = self.state.users_of_data(&key.service, &restore.places);
        if restore.snapshot.is_dump() {
            held = self.state.with_dependents(held);
        }
        held.extend(
            self.state
                .newer_than_backup(&key.service, &restore.snapshot),
        );
        if restore.is_in_place {
            held.remove(&key.service);
        }
        held.retain(|key| self.needs_stop(key));
        for service in &held {
            self.set_service_run(service, RunState::Stopped(StopOptions::default()));
        }
        held
    }

    /// Returns whether a service must stop before data is replaced. Stopping a finished migration would make it run
    /// again later, and a one-off ends without a stop.
    pub(super) fn needs_stop(&self, key: &ServiceKey) -> bool {
        let runs = |own: &Service| {
            own.run == RunState::Started && !own.removing && own.spec.one_off.is_none()
        };
        let tasks = Vec::from_iter(self.state.tasks_of(key));
        let is_done = !tasks.is_empty() && tasks.iter().all(|task| self.state.has_completed(task));
        self.state.service(key).is_some_and(runs) && !is_done
    }

    /// Makes the node of a restore the home of the data. An old node keeps its copy.
    pub(crate) fn switch_to_restored(
        &mut self,
        key: &JobKey,
        number: u64,
        kept: &[VolumeName],
    ) -> Result<(), Refusal> {
        let restore = self.restore_of(key, number)?;
        let previous_node = self.state.node_with_data(&key.service);
        if !self.running(key, number)?.has_switched {
            let undone = self
                .state
                .revisions_undone_by(&key.service, &restore.snapshot);
            self.running(key, number)?.restore.previously_undone =
                self.set_undone(&key.service, undone);
        }
        let run = self.running(key, number)?;
        if !run.has_switched {
            run.restore.previous_node = previous_node.filter(|_| !restore.is_in_place);
            run.restore.kept_volumes = kept.to_vec();
        }
        run.has_switched = true;
        self.add_volumes_on(restore.node, kept);
        if restore.is_in_place {
            return Ok(());
        }
        self.move_data(&key.service, &restore.places, restore.node);
        self.move_project(&key.service.stack, &restore);
        for name in volumes_in(&restore.places) {
            self.expect_new_data(name, restore.node);
        }
        if restore.snapshot.is_dump() {
            self.start_again(&key.service);
            self.announce_endpoints(&key.service);
        }
        Ok(())
    }

    /// Moves the services of a removed node that have needed it only for project files, which the restore has brought back.
    fn move_project(&mut self, stack: &StackName, restore: &Restore) {
        let state = &*self.state;
        let is_restored = |path: &String| {
            restore
                .snapshot
                .project_paths()
                .any(|top| Path::new(path).starts_with(top))
        };
        let can_move = |service: &Service| {
            let spec = &service.spec;
            service
                .home
                .is_some_and(|home| !state.nodes.contains_key(&home))
                && spec.node_paths(false).next().is_none()
                && spec.node_paths(true).next().is_some()
                && spec.node_paths(true).all(is_restored)
        };
        let services = state
            .services_of_revision(stack)
            .filter(|(_, service)| can_move(service));
        for key in Vec::from_iter(services.map(|(key, _)| key)) {
            if let Some(service) = service_mut(self.state, &key) {
                service.home = Some(restore.node);
            }
            self.move_home(&key, restore.node);
            self.touch_service(&key);
        }
    }

    /// Starts the services that the restore has stopped. The run goes on until its own service works.
    pub(crate) fn resume_after_restore(
        &mut self,
        key: &JobKey,
        number: u64,
    ) -> Result<(), Refusal> {
        let run = self.running(key, number)?;
        if run.has_switched && run.restore.phase == RestorePhase::Replacing {
            run.restore.phase = RestorePhase::Starting;
            let (stopped, cause) = (run.stopped.clone(), run.cause.clone());
            let is_in_place = run.restore.is_in_place;
            if let Cause::Restore(snapshot, _) = cause {
                if !is_in_place {
                    self.restart_after_load(&key.service, &snapshot);
                }
                self.running(key, number)?.restore.migrations =
                    self.migrate_restored(&key.service, &snapshot, &stopped);
            }
            for service in stopped {
                self.start_again(&service);
            }
            self.announce_endpoints(&key.service);
        }
        Ok(())
    }

    /// Restarts a service that has loaded a dump, because `load` may have replaced files that its program has open or reads
    /// only at its start. A well-known database server receives the dump itself, and may not have written it to disk.
    pub(crate) fn restart_after_load(&mut self, key: &ServiceKey, snapshot: &Snapshot) {
        let has_database = |spec: &crate::ServiceSpec, target: &str| {
            if let Some(earlier) = self.state.earlier_data_rules {
                return (earlier.has_database_at)(spec, target);
            }
            let mut databases = self.state.tasks_of(key).filter_map(crate::Task::database);
            spec.is_database_path(target) || databases.any(|database| database.mount == target)
        };
        let needs_restart = |service: &Service| {
            let mut dumped = snapshot
                .mounts
                .iter()
                .filter(|mount| snapshot.has_database_in(mount));
            service.run == RunState::Started
                && snapshot.recipe().is_none()
                && !dumped.any(|mount| has_database(&service.spec, &mount.target))
        };
        if !self.state.predates(ClusterVersion::V0_5)
            && snapshot.is_dump()
            && self.state.service(key).is_some_and(needs_restart)
        {
            self.change_tasks(key, |task| {
                task.generation += 1;
                task.restart_options = StopOptions::default();
                true
            });
        }
    }

    /// Stops the services again, so that the node can put the previous data back.
    pub(crate) fn abort_restore(
        &mut self,
        key: &JobKey,
        number: u64,
        reason: &str,
    ) -> Result<(), Refusal> {
        let restore = self.restore_of(key, number)?;
        let run = self.running(key, number)?;
        if run.has_switched {
            run.restore.phase = RestorePhase::Reverting;
            run.detail = reason.chars().take(limits::RUN_DETAIL_CHARS).collect();
            let mut stopped = self.stop_users(key, &restore);
            // A database that was started only for its dump stays stopped.
            stopped.remove(&key.service);
            self.running(key, number)?.stopped.extend(stopped);
            // It may have exited with code 0, and must run again on the previous data.
            if !restore.is_in_place {
                self.set_service_run(&key.service, RunState::Stopped(StopOptions::default()));
                self.announce_endpoints(&key.service);
            }
        }
        Ok(())
    }

    /// Records that the previous data is in use again, and that the restored data is in the `rejected` volumes.
    pub(crate) fn revert_restore(
        &mut self,
        key: &JobKey,
        number: u64,
        rejected: &[VolumeName],
    ) -> Result<(), Refusal> {
        let restore = self.restore_of(key, number)?;
        let run = self.running(key, number)?;
        if run.restore.phase != RestorePhase::Reverting {
            return Ok(());
        }
        run.restore.phase = RestorePhase::Reverted;
        run.has_switched = false;
        let previous_node = run.restore.previous_node.unwrap_or(restore.node);
        let had_no_copy = run.restore.kept_volumes.is_empty();
        let progress = run.restore.clone();
        let kept = std::mem::take(&mut run.restore.kept_volumes);
        for emptied in kept.into_iter().filter(|_| !restore.is_in_place) {
            // This fails only if a user has removed it, or has begun to use it.
            let _ = self.remove_volume(&emptied);
        }
        self.set_undone(&key.service, progress.previously_undone);
        for migration in &progress.migrations {
            self.skip_repeated_migration(migration);
        }
        self.add_volumes_on(restore.node, rejected);
        self.move_to_trash(rejected, restore.node);
        self.doubt_volume_ids(&restore.places, restore.node);
        if previous_node != restore.node {
            self.move_data(&key.service, &restore.places, previous_node);
            if had_no_copy && !rejected.is_empty() {
                self.discard_emptied(&restore);
            }
        }
        self.announce_endpoints(&key.service);
        Ok(())
    }

    /// Deletes the volumes that a reverted restore has created on its node. Their files have gone to the rejected ones.
    fn discard_emptied(&mut self, restore: &Restore) {
        for place in &restore.places {
            if let Location::Volume(name, subpath) = place
                && subpath.is_empty()
            {
                self.change_volume(name, |volume| {
                    if volume.further_nodes.remove(&restore.node) {
                        volume.tracking.discarded.insert(restore.node);
                    }
                });
            }
        }
    }

    /// Lets clients reach the service again, and accepts the data that its node has if the result is uncertain.
    pub(crate) fn clean_up_restore(&mut self, key: &JobKey, run: &Run) {
        let Cause::Restore(snapshot, node) = &run.cause else {
            return;
        };
        self.announce_endpoints(&key.service);
        let destinations = self.state.destinations(&key.service, snapshot);
        let places = destinations.into_iter().flatten().map(|(_, place)| place);
        let places = Vec::from_iter(places);
        if run.verdict() == Some(Verdict::Unknown) || run.restore.phase == RestorePhase::Reverting {
            self.doubt_volume_ids(&places, *node);
        } else if run.verdict() == Some(Verdict::Succeeded) {
            self.move_to_trash(&run.restore.kept_volumes, *node);
            self.retry_awaited_backup(&key.service);
            for place in places {
                self.record_filled(&match place {
                    Location::Volume(name, _) => crate::Place::Volume(name),
                    Location::Host(path) => crate::Place::Host(path),
                });
            }
        }
    }

    /// Removes the copies that a restore no longer needs, unless that would delete them for good.
    fn move_to_trash(&mut self, copies: &[VolumeName], node: NodeId) {
        if !self.state.has_trash(node) {
            return;
        }
        for name in copies {
            // This fails only if a user has removed it, or has begun to use it.
            let _ = self.remove_volume(name);
        }
    }

    fn doubt_volume_ids(&mut self, places: &[Location], node: NodeId) {
        for name in volumes_in(places) {
            if self.state.volume_id(name, node).is_some() {
                self.expect_new_data(name, node);
            }
        }
    }

    /// Sends the endpoints of a service to the nodes again, because [`crate::State::is_loading_dump`] may have changed.
    fn announce_endpoints(&mut self, service: &ServiceKey) {
        let tasks = self.state.tasks_of(service);
        for (id, node) in Vec::from_iter(tasks.map(|task| (task.id, task.node))) {
            self.touch_task(id, service, node);
        }
    }

    fn add_volumes_on(&mut self, node: NodeId, names: &[VolumeName]) {
        for name in names {
            let found = FoundVolume {
                name: name.clone(),
                last_move: 0,
            };
            self.add_found(node, &found);
        }
    }

    /// Makes a node the home of some places of a service, and of all services that use them.
    fn move_data(&mut self, key: &ServiceKey, places: &[Location], node: NodeId) {
        let old = self.state.node_with_data(key);
        let users = self.state.users_of_data(key, places);
        let members = BTreeSet::from_iter(self.state.nodes.keys().copied());
        for name in volumes_in(places) {
            self.add_volumes_on(node, std::slice::from_ref(name));
            self.change_volume(name, |volume| {
                if volume.spec.has_one_home() {
                    volume.further_nodes.extend(volume.node.replace(node));
                    volume
                        .further_nodes
                        .retain(|other| *other != node && members.contains(other));
                } else {
                    volume.add_node(node);
                }
                volume.tracking.is_restored = false;
            });
        }
        for place in places {
            if let (Location::Host(path), Some(old)) = (place, old.filter(|old| *old != node))
                && let Some(history) = self.state.histories.get_mut(&key.stack)
            {
                history.record_left_copy(&key.service, crate::Place::Host(path.clone()), old);
            }
        }
        // A renamed service has left a home for the same path, which would tie the new one to the old node.
        let homes = self.state.homes.get_mut(&key.stack).into_iter().flatten();
        let is_restored = |home: &&mut Home| {
            Some(home.node) == old && places.contains(&Location::Host(home.place.to_string()))
        };
        homes.filter(is_restored).for_each(|home| home.node = node);
        for user in users.iter().filter(|_| old != Some(node)) {
            let left = self.state.homes_outside(user, places);
            let moves = |home: &&mut Home| {
                home.service == user.service && Some(home.node) == old && !left.contains(home)
            };
            let homes = self.state.homes.get_mut(&user.stack).into_iter().flatten();
            homes.filter(moves).for_each(|home| home.node = node);
            if let Some(service) = service_mut(self.state, user).filter(|own| own.home.is_some()) {
                service.home = Some(node);
            }
            self.move_home(user, node);
            self.touch_service(user);
        }
    }
}
