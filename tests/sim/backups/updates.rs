//! Releases of a stack with `before_update`, whose database is running, stopped, scaled to zero or scaled up.
//!
//! Each release must come through. It has a backup from before its migration, or a problem says why it has none.

use cluster::jobs::{BACKUP, Cause, JobKey, Verdict};
use cluster::problems::Kind;
use cluster::{ApplyStack, ChangeKind, FileDigests, RunAction, ServiceKey, StackSpec, State, Task};
use serde_json::json;

use super::disk::MIGRATION;
use super::{HOUR_MS, Life};
use crate::check::Violation;

const RELEASES: usize = 40;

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
    fn deploy(&mut self, database: Database) -> Result<(), Violation> {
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
        self.wait("the release runs", |state| {
            spec.services.keys().all(|name| runs(state, name))
                && state.jobs.values().all(|job| job.update.is_none())
        })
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

    fn release(&mut self, old: Database, new: Database, stops: bool) -> Result<(), Violation> {
        if stops {
            self.stop_stack()?;
        }
        let (before, last_id) = (self.files()?.schema, self.vault().last_id.clone());
        self.vault().now.0 += HOUR_MS;
        self.release += 1;
        self.deploy(new)?;
        let problems = self.world.problems();
        let is_reported = (problems.iter()).any(|problem| problem.kind == Kind::BackupMissing);
        let vault = self.vault();
        let saved = (vault.last_id != last_id).then(|| vault.contents[&vault.last_id].schema);
        let is_possible = old.replicas == 1 || old.replicas > 1 && new.has_dump && !stops;
        if saved != is_possible.then_some(before) || is_reported == is_possible {
            return Err(format!(
                "saved schema {saved:?} of {before}, with {problems:?}"
            ));
        }
        Ok(())
    }

    fn check_backup_without_replicas(&mut self) -> Result<(), Violation> {
        let began_at = self.world.now;
        let (verdict, detail) = self.run_job(BACKUP, Cause::Command)?;
        match verdict == Verdict::Failed && self.world.now.ms_since(began_at) < 10_000 {
            true => Ok(()),
            false => Err(format!(
                "{} has {verdict} late: {detail}",
                JobKey::new(&self.key, BACKUP)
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
        let stops = rng.percent(50);
        life.release(old, new, stops)
            .map_err(|why| format!("from {old:?} to {new:?}, stopped: {stops}: {why}"))?;
        if new.replicas == 0 {
            life.check_backup_without_replicas()?;
        }
        old = new;
    }
    Ok(())
}

#[test]
fn each_release_has_a_backup_or_says_why_not() {
    crate::run_seeds(3, release_often);
}
