//! Upgrades a cluster from the previous release, one node at a time.
//!
//! A manager of that release is today's core that exchanges no messages with upgraded ones. At its upgrade, its disk
//! gets the old format: each entry has the changes that led to its rows. `tests/e2e/upgrade` runs the real release.

use cluster::ClusterVersion;
use manager::core::{Content, Stored};

use crate::check::Violation;
use crate::relabel::with_release;
use crate::run_at_least;
use crate::user::UserRequest;
use crate::world::{Setup, World};

const UP: UserRequest = UserRequest::Up {
    web: 3,
    image: 7,
    force: false,
    expected: None,
};

fn setup(seed: u64) -> Setup {
    Setup {
        managers: [3, 3, 1, 2, 4, 5][seed as usize % 6],
        starts_old: true,
        ..Setup::SMALL
    }
}

#[test]
fn a_cluster_is_upgraded_while_anything_fails() {
    let runs = run_at_least(6, 1, |seed| {
        let mut world = World::new(seed, setup(seed));
        world.start_faults();
        for host in world.order_of_upgrades() {
            let ms = world.rng.range(0, 8_000);
            world.run_for(ms)?;
            world.upgrade(host, 4_000);
            if world.rng.percent(20) {
                world.run_for(ms)?;
                if world.downgrade(host) {
                    world.run_for(ms)?;
                    world.upgrade(host, 4_000);
                }
            }
            // The new leader, or a manager that follows it, fails at some point of the migration.
            if world.rng.percent(50) {
                world.crash_during_migration(3_000);
            }
        }
        world.run_for(10_000)?;
        world.heal()?;
        world.converge(30_000, World::check_upgraded)?;
        world.fulfil(&UP)?;
        world.fulfil(&UserRequest::Down { volumes: true })?;
        world.check_nothing_left().map(|()| world.occurred)
    });
    for effect in [
        "a manager is downgraded",
        "a manager fails during the migration",
    ] {
        let has_occurred = runs.iter().any(|occurred| occurred.contains(effect));
        assert!(has_occurred || !crate::expects_rare_events(), "{effect}");
    }
}

#[test]
fn an_upgrade_without_faults_stops_no_container() {
    run_at_least(6, 1, |seed| {
        let mut world = World::new(seed, setup(seed));
        world.create_secrets();
        world.heal()?;
        world.fulfil(&UP)?;
        world.checks.must_stay = true;
        for host in world.order_of_upgrades() {
            world.upgrade(host, 300);
            // Longer than a lease, which must be renewed in each mixed state.
            world.run_for(if host < world.managers.len() {
                40_000
            } else {
                2_000
            })?;
            world.await_acknowledgement()?;
        }
        world.converge(30_000, World::check_upgraded)?;
        world.converge(30_000, World::check_stacks)
    });
}

impl World {
    fn order_of_upgrades(&mut self) -> Vec<usize> {
        let mut hosts = Vec::from_iter(0..self.agents.len());
        let next = || (!hosts.is_empty()).then(|| hosts.swap_remove(self.rng.index(hosts.len())));
        std::iter::from_fn(next).collect()
    }

    /// Restarts an engine with this release within some milliseconds.
    fn upgrade(&mut self, host: usize, ms: u64) {
        self.log(format_args!("n{} is upgraded", host + 1));
        self.kill_engine(host, ms);
        self.old_hosts.remove(&host);
        self.convert_disk(host, ClusterVersion::PREVIOUS);
    }

    /// Goes back to the previous release, unless the upgraded managers have had a leader. Returns whether it did.
    fn downgrade(&mut self, host: usize) -> bool {
        if self.has_had_new_leader {
            return false;
        }
        self.log(format_args!("n{} is downgraded", host + 1));
        self.kill_engine(host, 4_000);
        self.old_hosts.insert(host);
        self.convert_disk(host, ClusterVersion::CURRENT);
        if host < self.managers.len() {
            self.occurred.insert("a manager is downgraded");
        }
        true
    }

    /// Gives a disk the format of the previous release, or the one in which the simulator runs that release.
    fn convert_disk(&mut self, host: usize, release: ClusterVersion) {
        let disk = self
            .managers
            .get_mut(host)
            .and_then(|host| host.disk.as_mut());
        let Some(Stored {
            snapshot, entries, ..
        }) = disk
        else {
            return;
        };
        snapshot.rows = with_release(&snapshot.rows, release);
        for entry in entries {
            if let Some(proposal) = self.proposals.get(&(entry.term, entry.index)) {
                entry.data = match release {
                    ClusterVersion::PREVIOUS => {
                        serde_json::to_vec(&proposal.changes).expect("JSON")
                    }
                    _ => proposal.data.clone(),
                };
            }
        }
    }

    /// Kills the next manager that is about to write the migration, if there is one within so many attempts.
    fn crash_during_migration(&mut self, attempts: u32) {
        let writes_migration = |host: &usize| {
            let mut entries = self.managers[*host]
                .writing
                .iter()
                .flat_map(|write| &write.entries);
            entries.any(|entry| matches!(Content::of(&entry.data), Content::Migration(_)))
        };
        match (0..self.managers.len()).find(writes_migration) {
            Some(host) => {
                self.occurred.insert("a manager fails during the migration");
                self.kill_engine(host, 2_000);
            }
            None if attempts > 0 => {
                self.later(3, move |world| world.crash_during_migration(attempts - 1))
            }
            None => {}
        }
    }

    /// Waits until a leader has acknowledged another request, whichever release it runs.
    fn await_acknowledgement(&mut self) -> Result<(), Violation> {
        let before = self.checks.group.acknowledged;
        self.converge(10_000, |world| {
            match world.checks.group.acknowledged > before {
                true => Ok(()),
                false => Err("no request is acknowledged".to_owned()),
            }
        })
    }

    fn check_upgraded(&mut self) -> Result<(), String> {
        let version = self.leader_state()?.cluster_version;
        let mut cores = self.managers.iter().flat_map(|host| &host.core);
        match version == ClusterVersion::CURRENT && !cores.any(|core| core.awaits_migration()) {
            true => Ok(()),
            false => Err(format!(
                "the upgrade has not ended, and the version is {version}"
            )),
        }
    }
}
