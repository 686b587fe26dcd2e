//! Releases of a stack with `before_update`, whose database is running, stopped, down, scaled to zero or scaled up.
//!
//! Each release has a backup from before its migration. If that is impossible, it waits until a user skips the backup.

use cluster::jobs::{Action, BACKUP, Cause, JobKey, Verdict};
use cluster::{
    ApplyStack, ChangeKind, FileDigests, ResourceAction, RunAction, ServiceKey, StackSpec, State,
    Task,
};
use serde_json::json;

use super::disk::MIGRATION;
use super::{HOUR_MS, Life};
use crate::check::Violation;

const RELEASES: usize = 40;

/// What a user does with the stack before a release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Before {
    Nothing,
    Stop,
    Down,
}

/// What a release says about the database.
#[derive(Clone, Copy, Debug)]
struct Database {
    version: u64,
    replicas: u32,
    has_dump: bool,
    /// Whether it depends on a service that changes with each release.
    has_dependency: bool,
}

impl Life {
    /// Returns whether the release has needed a user to skip its backup.
    fn deploy(&mut self, database: Database) -> Result<bool, Violation> {
        let on_worker = json!({"constraints": ["node.role == worker"]});
        let deploy = json!({"placement": on_worker});
        let after = |name: &str| json!({name: {"condition": "service_started", "required": true}});
        let mut db = json!({
            "image": format!("store:r{}", database.version), "restart": "always", "stop_grace_period": "1s",
            "volumes": [{"type": "volume", "source": "data", "target": "/data"}, {"type": "volume", "target": "/cache"}],
            "deploy": {"placement": on_worker, "replicas": database.replicas},
            "x-backup": {"to": "vault", "schedule": "0 0 29 2 *", "before_update": true},
        });
        if database.has_dump {
            db["x-backup"]["consistency"] =
                json!({"dump": ["dump"], "load": ["load"], "covers": "/data"});
        }
        if database.has_dependency {
            db["depends_on"] = after("web");
        }
        let migrate = json!({"image": format!("{MIGRATION}{}", self.release), "deploy": deploy, "depends_on": after("db"), "x-workload": "once"});
        let web = json!({"image": format!("web:r{}", self.release), "restart": "always", "stop_grace_period": "1s"});
        let project = json!({
            "name": self.key.stack, "services": {"db": db, "migrate": migrate, "web": web},
            "volumes": {"data": {"name": self.volume_name()}},
        });
        let project = serde_json::from_value(project).expect("a project");
        let spec =
            StackSpec::from_project(&project, &FileDigests::default()).expect("a valid project");
        let request = ApplyStack::new(spec.clone());
        self.world
            .submit(&ChangeKind::ApplyStack(Box::new(request)));
        let runs = |state: &State, name: &String| {
            let (key, wanted) = (ServiceKey::new(&spec.name, name), &spec.services[name]);
            let is_done =
                |task: &Task| task.spec.hash == wanted.hash && task.is_ready_or_completed();
            state.tasks_of(&key).count() == wanted.replicas() as usize
                && state.tasks_of(&key).all(is_done)
        };
        let job = JobKey::new(&self.key, BACKUP);
        let is_stuck = |state: &State| {
            state
                .jobs
                .get(&job)
                .is_some_and(|job| job.update.as_ref().is_some_and(|update| update.has_failed))
        };
        let is_released = |state: &State| {
            spec.services.keys().all(|name| runs(state, name))
                && state.jobs.values().all(|job| job.update.is_none())
        };
        self.wait("the release runs or is stuck", |state| {
            is_released(state) || is_stuck(state)
        })?;
        let must_skip = is_stuck(self.world.leader_state()?);
        if must_skip {
            let skip = Box::new(Action::SkipBackup { job: job.clone() });
            self.world
                .submit(&ChangeKind::SetResource(ResourceAction::Jobs(skip)));
        }
        self.wait("the release runs", is_released)
            .map(|()| must_skip)
    }

    fn stop_stack(&mut self) -> Result<(), Violation> {
        let services = self.world.leader_state()?.services().map(|(key, _)| key);
        let stop = ChangeKind::SetRun {
            services: services.collect(),
            action: RunAction::Stop(Default::default()),
        };
        self.world.submit(&stop);
        self.wait("the stack stops", |state| {
            state.tasks.values().all(|task| !task.is_alive())
        })
    }

    fn release(&mut self, old: Database, new: Database, before: Before) -> Result<(), Violation> {
        match before {
            Before::Nothing => {}
            Before::Stop => self.stop_stack()?,
            Before::Down => self.down(false)?,
        }
        let (schema, last_id) = (self.files()?.schema, self.vault().last_id.clone());
        self.vault().now.0 += HOUR_MS;
        self.release += 1;
        let was_skipped = self.deploy(new)?;
        let vault = self.vault();
        let saved = (vault.last_id != last_id).then(|| vault.contents[&vault.last_id].schema);
        let is_possible = old.replicas <= 1
            || before == Before::Down
            || new.has_dump && before == Before::Nothing;
        if saved != (!was_skipped).then_some(schema) || is_possible && was_skipped {
            return Err(format!(
                "saved schema {saved:?} of {schema}, skipped: {was_skipped}"
            ));
        }
        Ok(())
    }

    fn check_backup_without_replicas(&mut self) -> Result<(), Violation> {
        match self.run_job(BACKUP, Cause::Command)? {
            (Verdict::Succeeded, _) => Ok(()),
            (verdict, detail) => Err(format!(
                "the backup without replicas has {verdict}: {detail}"
            )),
        }
    }
}

fn release_often(seed: u64) -> Result<(), Violation> {
    let mut life = Life::new(seed, None)?;
    life.down(true)?;
    life.is_bind_mount = false;
    let mut old = Database {
        version: 1,
        replicas: 1,
        has_dump: true,
        has_dependency: false,
    };
    life.deploy(old)?;
    for _ in 0..RELEASES {
        let rng = &mut life.world.rng;
        let new = Database {
            version: old.version + u64::from(rng.percent(30)),
            replicas: rng.choose(&[0, 1, 1, 1, 2]),
            has_dump: rng.percent(70),
            has_dependency: old.has_dependency ^ rng.percent(20),
        };
        let before = rng.choose(&[Before::Nothing, Before::Stop, Before::Down]);
        life.release(old, new, before)
            .map_err(|why| format!("from {old:?} to {new:?}, after {before:?}: {why}"))?;
        if new.replicas == 0 {
            life.check_backup_without_replicas()?;
        }
        old = new;
    }
    Ok(())
}

#[test]
fn each_release_has_a_backup_or_waits_for_a_user() {
    crate::run_seeds(3, release_often);
}
