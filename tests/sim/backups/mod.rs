//! Months in the life of a database: writes, backups, renames, accidents, drills and restores in a random order.
//!
//! After each step, the last successful backup of each volume that has ever existed must be listed with its rows.
//! The application must run, on the schema of its release.

mod disk;
mod habits;
mod updates;
mod vault;

use std::collections::{BTreeMap, BTreeSet};

use cluster::jobs::{Action, BACKUP, Cause, JobKey, RESTORE, RepositoryName, Snapshot, Verdict};
use cluster::{
    ApplyStack, Change, ChangeKind, FileDigests, ResourceAction, ServiceKey, StackName, StackSpec,
    State, VolumeName,
};
use serde_json::json;

use self::disk::{DISK, MIGRATION};
pub(crate) use self::vault::Vault;
use crate::check::Violation;
use crate::machine::VolumeFiles;
use crate::runs::JobDriver;
use crate::sabotage::Sabotage;
use crate::world::{Setup, World};

const STEPS: usize = 80;
const ROUND_MS: u64 = 50;
const PATIENCE_MS: u64 = 120_000;
const HOUR_MS: u64 = 3_600_000;
/// The only worker, which has the data.
const HOST: usize = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Backup,
    Weeks,
    TargetFails,
    DownWithVolumes,
    RenameService,
    RenameStack,
    MoveMount,
    SwitchVolume,
    Restore,
    RestoreCrashes,
    DiskIsMissing,
    RestoredCopy,
    Drill,
    SwitchKind,
    Release,
    DumpFails,
    DeleteDirectory,
    EmptyDirectory,
    CopyDirectory,
    DiskIsReset,
}

#[rustfmt::skip]
const EVENTS: [Event; 25] = {
    use Event::*;
    [Backup, Backup, Backup, Weeks, TargetFails, DownWithVolumes, RenameService, RenameStack, MoveMount, SwitchVolume,
     Restore, Restore, RestoreCrashes, DiskIsMissing, RestoredCopy, Drill, SwitchKind, SwitchKind,
     Release, Release, DumpFails, DeleteDirectory, EmptyDirectory, CopyDirectory, DiskIsReset]
};

struct Life {
    world: World,
    driver: JobDriver,
    key: ServiceKey,
    mount: String,
    volume: String,
    is_bind_mount: bool,
    release: u64,
    keep: serde_json::Value,
    /// The id and the rows of the last successful backup, by repository and by the origin of the data.
    promised: BTreeMap<(String, u64), (String, Vec<u64>)>,
}

fn start_job(key: &JobKey, cause: Cause) -> ChangeKind {
    ChangeKind::SetResource(ResourceAction::Jobs(Box::new(Action::Start(
        key.clone(),
        cause,
    ))))
}

impl Life {
    fn new(seed: u64, sabotage: Option<Sabotage>) -> Result<Self, Violation> {
        let setup = Setup {
            managers: 1,
            nodes: 2,
            sabotage,
            ..Setup::SMALL
        };
        let mut life = Self {
            world: World::new(seed, setup),
            driver: JobDriver::default(),
            key: ServiceKey::new(&StackName("shop".to_owned()), "db"),
            mount: "/data".to_owned(),
            volume: "rows".to_owned(),
            is_bind_mount: seed % 2 == 1,
            release: 1,
            keep: [
                json!({"last": 1}),
                json!({"hourly": 24, "daily": 14}),
                json!({"weekly": 2}),
            ][seed as usize % 3]
                .clone(),
            promised: BTreeMap::new(),
        };
        life.driver.vault = Some(Vault::default());
        life.wait("the cluster is complete", |state| state.nodes.len() == 2)?;
        life.vault().now = life.world.now.plus_ms(24 * HOUR_MS);
        let target = crate::jobs::toggle_target(life.world.leader_state()?);
        life.world.submit(&ChangeKind::SetResource(target));
        life.up().map(|()| life)
    }

    fn vault(&mut self) -> &mut Vault {
        self.driver.vault.get_or_insert_default()
    }

    fn volume_name(&self) -> String {
        let name = format!("{}_{}", self.key.stack, self.volume);
        if self.is_bind_mount {
            format!("{DISK}/{name}")
        } else {
            name
        }
    }

    fn files(&mut self) -> Result<&mut VolumeFiles, Violation> {
        let name = self.volume_name();
        let volumes = &mut self.world.agents[HOST].machine.volumes;
        volumes
            .get_mut(&name)
            .ok_or(format!("volume {name} is missing"))
    }

    fn wait(&mut self, goal: &str, holds: impl Fn(&State) -> bool) -> Result<(), Violation> {
        for _ in 0..PATIENCE_MS / ROUND_MS {
            self.world.run_for(ROUND_MS)?;
            let now = self.world.now;
            self.driver.round(&mut self.world, 0, now);
            if self.world.leader_state().is_ok_and(&holds) {
                return Ok(());
            }
        }
        Err(format!("timed out waiting until {goal}"))
    }

    fn await_service(&mut self) -> Result<(), Violation> {
        let (key, mount) = (self.key.clone(), self.mount.clone());
        let name = self.volume_name();
        let has_data = |state: &State, task: &cluster::Task| {
            let mounted = &task.spec.compose.volumes[0];
            let location = task.spec.location_of(mounted);
            mounted.target == mount
                && location.as_ref().map(disk::name_of) == Some(&name)
                && task
                    .volumes()
                    .all(|volume| state.volume_id(volume, task.node).is_some())
        };
        let web = ServiceKey::new(&key.stack, "web");
        self.wait("the services run on their data", |state| {
            let only_task = |key| match Vec::from_iter(state.tasks_of(key))[..] {
                [task] if task.is_ready() => Some(task),
                _ => None,
            };
            let newest = state
                .histories
                .get(&key.stack)
                .and_then(|history| history.newest());
            only_task(&key).is_some_and(|task| has_data(state, task))
                && only_task(&web).is_some()
                && !state.has_unfinished_migration(&ServiceKey::new(&key.stack, "migrate"))
                && newest
                    .is_some_and(|newest| !matches!(newest.rollout, cluster::Rollout::Running(_)))
        })
    }

    fn up(&mut self) -> Result<(), Violation> {
        let mount = match self.is_bind_mount {
            true => {
                json!({"type": "bind", "source": self.volume_name(), "target": self.mount, "bind": {"create_host_path": true}})
            }
            false => json!({"type": "volume", "source": "data", "target": self.mount}),
        };
        let deploy = json!({"placement": {"constraints": ["node.role == worker"]}});
        let service = json!({
            "image": "store:1", "restart": "always", "stop_grace_period": "1s", "volumes": [mount], "deploy": deploy,
            "x-backup": {"to": "vault", "schedule": "0 0 29 2 *", "keep": self.keep},
        });
        let migrate = json!({
            "image": format!("{MIGRATION}{}", self.release), "deploy": deploy,
            "depends_on": {&self.key.service: {"condition": "service_started", "required": true}},
        });
        let web = json!({
            "image": format!("web:r{}", self.release), "restart": "always", "stop_grace_period": "1s",
            "depends_on": {"migrate": {"condition": "service_completed_successfully", "required": true}},
        });
        let project = json!({
            "name": self.key.stack, "services": {&self.key.service: service, "migrate": migrate, "web": web},
            "volumes": {"data": {"name": format!("{}_{}", self.key.stack, self.volume)}},
        });
        let mut project: cluster::compose_spec::Project =
            serde_json::from_value(project).expect("a project");
        project.relative_sources.insert(self.volume_name());
        let spec =
            StackSpec::from_project(&project, &FileDigests::default()).expect("a valid project");
        // A directory of the project is on the node where `up` runs.
        let origin = self.world.leader_state()?.nodes.keys().nth(HOST).copied();
        self.world
            .submit(&ChangeKind::ApplyStack(Box::new(ApplyStack {
                origin,
                ..ApplyStack::new(spec)
            })));
        self.await_service()
    }

    fn down(&mut self, volumes: bool) -> Result<(), Violation> {
        self.world.submit(&ChangeKind::RemoveStack {
            stack: self.key.stack.clone(),
            volumes,
            only: None,
            stop_options: Default::default(),
        });
        let stack = self.key.stack.clone();
        self.wait("the stack is removed", |state| {
            !state.stacks.contains_key(&stack)
        })
    }

    fn run_job(&mut self, name: &str, cause: Cause) -> Result<(Verdict, String), Violation> {
        let job = JobKey::new(&self.key, name);
        let number = self.world.leader_state()?.jobs[&job].count + 1;
        self.world.submit(&start_job(&job, cause));
        self.wait("the run ends", |state| {
            state.jobs[&job]
                .history
                .last()
                .is_some_and(|run| run.number == number)
        })?;
        let run = self.world.leader_state()?.jobs[&job]
            .history
            .last()
            .ok_or("no run")?;
        Ok((run.verdict().ok_or("no result")?, run.detail.clone()))
    }

    fn write_and_back_up(&mut self, after_hours: u64) -> Result<(), Violation> {
        let row = self.world.rng.next();
        self.files()?.rows.push(row);
        self.vault().now.0 += after_hours * HOUR_MS + 60_000;
        let (verdict, detail) = self.run_job(BACKUP, Cause::Command)?;
        if (verdict == Verdict::Succeeded) == self.vault().is_failing {
            return Err(format!("the backup has {verdict}: {detail}"));
        }
        if verdict == Verdict::Succeeded {
            let VolumeFiles { origin, rows, .. } = self.files()?.clone();
            let backup = (self.vault().last_id.clone(), rows);
            self.promised
                .insert((format!("stacks/{}", self.key), origin), backup);
        }
        Ok(())
    }

    /// Returns a backup as `orc backup ls` lists it.
    fn listed(&mut self, repository: &str, id: &str) -> Result<Snapshot, Violation> {
        let vault = self.vault();
        let (snapshots, now) = (vault.repositories[repository].clone(), vault.now);
        let backups = self
            .world
            .leader_state()?
            .rank_backups(None, &snapshots, now);
        let found = backups.into_iter().find(|backup| backup.id == id);
        found.ok_or(format!(
            "the last backup of a volume is gone: {id} in {repository}"
        ))
    }

    /// Restores the last backup of any volume. Returns the result and the rows of that backup.
    fn restore(&mut self) -> Result<(Verdict, Vec<u64>), Violation> {
        let index = self.world.rng.index(self.promised.len());
        let ((repository, _), (id, rows)) = self
            .promised
            .clone()
            .into_iter()
            .nth(index)
            .ok_or("no backup")?;
        let mut snapshot = self.listed(&repository, &id)?;
        if repository != format!("stacks/{}", self.key) {
            snapshot.set_repository(Some(&RepositoryName::new("vault", &repository)));
        }
        let state = self.world.leader_state()?;
        let node = state.restore_node(&self.key).ok_or("no node")?;
        if state.destinations(&self.key, &snapshot).is_err() {
            let name = VolumeName(self.volume_name());
            if snapshot
                .data_ids()
                .any(|(_, id)| Some(id) == state.volume_id(&name, node))
            {
                return Err("a backup of the mounted volume has no destination".to_owned());
            }
            // The error tells the user to mount a volume at the old path.
            snapshot.mounts[0].target.clone_into(&mut self.mount);
            self.up()?;
        }
        let (verdict, _) = self.run_job(RESTORE, Cause::Restore(Box::new(snapshot), node))?;
        Ok((verdict, rows))
    }

    fn restore_successfully(&mut self) -> Result<(), Violation> {
        let (verdict, rows) = self.restore()?;
        let state = self.world.leader_state()?;
        let is_running = state.tasks_of(&self.key).any(|task| task.is_ready());
        match verdict == Verdict::Succeeded && is_running && self.files()?.rows == rows {
            true => self.await_service(),
            false => Err(format!(
                "the restore has {verdict}, or the service does not run on its rows"
            )),
        }
    }

    fn restore_crashing_release(&mut self) -> Result<(), Violation> {
        let index = self.world.rng.index(self.promised.len());
        let ((repository, _), (id, _)) = self
            .promised
            .clone()
            .into_iter()
            .nth(index)
            .ok_or("no backup")?;
        let mut snapshot = self.listed(&repository, &id)?;
        snapshot.set_repository(Some(&RepositoryName::new("vault", &repository)));
        let before = self.files()?.clone();
        self.world.agents[HOST].machine.crashes_until = self.world.now.plus_ms(PATIENCE_MS);
        let node = self
            .world
            .leader_state()?
            .restore_node(&self.key)
            .ok_or("no node")?;
        let (verdict, detail) = self.run_job(RESTORE, Cause::Restore(Box::new(snapshot), node))?;
        self.world.agents[HOST].machine.crashes_until = self.world.now;
        match verdict == Verdict::Failed && *self.files()? == before {
            true => self.await_service(),
            false => Err(format!(
                "the previous data is not back after a restore that has {verdict}: {detail}"
            )),
        }
    }

    /// Lets a site that was restored on a spare machine make backups for some days.
    fn run_restored_copy(&mut self) -> Result<(), Violation> {
        let mut copy = self.world.leader_state()?.clone();
        if !self.world.has(Sabotage::SharedSeries) {
            copy.begin_series(self.world.rng.next());
        }
        let keep = copy.backups_of(&self.key.stack)[&self.key.service].keep;
        let (files, repository) = (self.files()?.clone(), copy.repository_of(&self.key));
        let mut labels = Snapshot {
            series: copy.own_series(),
            ..Snapshot::default()
        };
        labels.set_data_id(&self.mount, &files.id);
        for _ in 0..3 {
            self.vault()
                .upload(&repository, labels.clone(), files.clone(), keep)?;
        }
        Ok(())
    }

    fn run_drill(&mut self) -> Result<(), Violation> {
        let mut drill = self.world.leader_state()?.clone();
        let at = self.world.now.plus_ms(5 * 365 * 24 * HOUR_MS);
        drill.begin_drill(at);
        let (due, _) = scheduler::Timetable::default().decide(&drill, at);
        let kind = start_job(&JobKey::new(&self.key, BACKUP), Cause::Command);
        match due.is_empty() && drill.apply(Change { at, kind }).is_err() {
            true => Ok(()),
            false => Err("a drill starts a job".to_owned()),
        }
    }

    fn step(&mut self, event: Event) -> Result<(), Violation> {
        let other = |old: &str, one: &str, two: &str| if old == one { two } else { one }.to_owned();
        match event {
            Event::Backup => self.write_and_back_up(0)?,
            Event::Weeks => (0..8).try_for_each(|_| self.write_and_back_up(70))?,
            Event::TargetFails => {
                self.vault().is_failing = true;
                (0..3).try_for_each(|_| self.write_and_back_up(200))?;
                self.vault().is_failing = false;
            }
            Event::DownWithVolumes | Event::RenameService | Event::RenameStack => {
                self.down(event == Event::DownWithVolumes)?;
                match event {
                    Event::RenameService => {
                        self.key.service = other(&self.key.service, "db", "store")
                    }
                    Event::RenameStack => {
                        self.key.stack.0 = other(&self.key.stack.0, "shop", "mall")
                    }
                    _ => {}
                }
                self.up()?;
            }
            Event::MoveMount => {
                self.mount = other(&self.mount, "/data", "/data/18");
                self.up()?;
            }
            Event::SwitchVolume => {
                self.volume = other(&self.volume, "rows", "imported");
                self.up()?;
            }
            Event::Restore => self.restore_successfully()?,
            Event::RestoreCrashes => self.restore_crashing_release()?,
            Event::DiskIsMissing => self.boot_without_disk()?,
            Event::RestoredCopy => self.run_restored_copy()?,
            Event::Drill => self.run_drill()?,
            Event::SwitchKind => {
                self.is_bind_mount ^= true;
                self.up()?;
            }
            Event::Release => {
                self.release += 1;
                self.up()?;
            }
            Event::DumpFails => self.lose_rows_in_dumps()?,
            Event::DeleteDirectory => self.delete_directory()?,
            Event::EmptyDirectory => self.empty_directory()?,
            Event::CopyDirectory => self.copy_directory()?,
            Event::DiskIsReset => self.reset_disk()?,
        }
        if self.files()?.schema != self.release {
            return Err("the application runs on an old schema".to_owned());
        }
        for ((repository, _), (id, rows)) in self.promised.clone() {
            self.listed(&repository, &id)?;
            if self.vault().contents[&id].rows != rows {
                return Err(format!("backup {id} lacks its rows"));
            }
        }
        Ok(())
    }
}

/// Returns the kinds of events that have happened.
fn live(seed: u64, sabotage: Option<Sabotage>) -> Result<BTreeSet<Event>, Violation> {
    let mut life = Life::new(seed, sabotage)?;
    let mut events = vec![Event::Backup];
    events.extend((1..STEPS).map(|_| life.world.rng.choose(&EVENTS)));
    for (index, event) in events.iter().enumerate() {
        life.world.log(format_args!("{event:?}"));
        life.step(*event)
            .map_err(|why| format!("after {:?}: {why}", &events[..=index]))?;
    }
    Ok(BTreeSet::from_iter(events))
}

#[test]
fn the_last_backup_of_each_volume_survives_everything() {
    let seen = crate::run_seeds(1, |seed| live(seed, None));
    assert!(seen.iter().all(|events| events.len() >= 14), "{seen:?}");
}

#[test]
#[ignore = "slow"]
fn every_sabotage_of_backups_is_caught() {
    for (sabotage, expected) in [
        (
            Sabotage::BackupsWithoutIds,
            "the last backup of a volume is gone",
        ),
        (
            Sabotage::SharedSeries,
            "the last backup of a volume is gone",
        ),
        (Sabotage::IgnoredReverts, "the previous data is not back"),
    ] {
        let mut results = (0..40).map(|seed| live(seed, Some(sabotage)));
        assert!(
            results.any(|result| result.is_err_and(|why| why.contains(expected))),
            "{sabotage:?}"
        );
    }
}
