//! A job that is due each minute, while leaders fail and clocks jump. The time of day passes faster than all other time.

use std::collections::BTreeMap;

use cluster::jobs::{Action, Cause, JobKey, Target};
use cluster::{
    ApplyStack, ChangeKind, FileDigests, ResourceAction, ServiceKey, StackName, StackSpec, State,
    TaskId, Timestamp,
};
use serde_json::json;

use crate::check::Violation;
use crate::phases::FAULTS_MS;
use crate::runs::JobDriver;
use crate::world::{Setup, World};

const SPEED: u64 = 60;
const LOOK_MS: u64 = 200;

/// The runs that any manager has applied.
#[derive(Default)]
struct Seen {
    runs: BTreeMap<Timestamp, u64>,
    tasks: BTreeMap<ServiceKey, TaskId>,
}

pub(crate) fn toggle_target(state: &State) -> ResourceAction {
    let target = Target {
        location: "/vault".to_owned(),
        digest: "0".repeat(64),
    };
    ResourceAction::Jobs(Box::new(Action::Target(
        "vault".to_owned(),
        state.targets.is_empty().then_some(target),
    )))
}

fn key() -> JobKey {
    JobKey::new(
        &ServiceKey::new(&StackName("clock".to_owned()), "app"),
        "tick",
    )
}

impl Seen {
    fn look(&mut self, state: &State) -> Result<(), Violation> {
        for run in state
            .jobs
            .values()
            .flat_map(|job| job.history.iter().chain(&job.running))
        {
            if let Cause::Due(due) = run.cause
                && *self.runs.entry(due).or_insert(run.number) != run.number
            {
                return Err(format!("{due:?} has a second run, number {}", run.number));
            }
        }
        let mut tasks = state
            .tasks
            .values()
            .filter(|task| task.service.stack == key().service.stack);
        match tasks
            .find(|task| *self.tasks.entry(task.service.clone()).or_insert(task.id) != task.id)
        {
            Some(task) => Err(format!("{} has a second container", task.service)),
            None => Ok(()),
        }
    }
}

impl World {
    /// Lets each manager that believes that it leads decide by its own time of day.
    fn run_jobs(
        &mut self,
        ms: u64,
        driver: &mut JobDriver,
        seen: &mut Seen,
        offsets: &mut [i64],
    ) -> Result<(), Violation> {
        for _ in 0..ms / LOOK_MS {
            self.run_for(LOOK_MS)?;
            for (host, offset) in offsets.iter_mut().enumerate() {
                if self.faults && self.rng.percent(3) {
                    let jump = [90_000, 3_600_000, 86_400_000, 400 * 86_400_000][self.rng.index(4)];
                    *offset = [0, jump, -jump][self.rng.index(3)];
                }
                if let Some(core) = self.managers[host].as_leader() {
                    seen.look(core.state())?;
                }
                let now = Self::START.0 + self.now.ms_since(Self::START) * SPEED;
                driver.round(self, host, Timestamp(now.saturating_add_signed(*offset)));
            }
        }
        Ok(())
    }
}

#[test]
fn no_due_time_runs_twice() {
    let counts = crate::run_at_least(12, 4, |seed| {
        let mut world = World::new(
            seed,
            Setup {
                managers: 3,
                ..Setup::SMALL
            },
        );
        let app =
            json!({"image": "job", "scale": 0, "x-jobs": {"tick": {"schedule": "* * * * *"}}});
        let project = serde_json::from_value(json!({"name": "clock", "services": {"app": app}}))
            .expect("a project");
        let spec =
            StackSpec::from_project(&project, &FileDigests::default()).expect("a valid project");
        world.converge(30_000, |world| {
            world.submit(&ChangeKind::ApplyStack(Box::new(ApplyStack::new(
                spec.clone(),
            ))));
            world
                .leader_state()?
                .jobs
                .get(&key())
                .map(drop)
                .ok_or("no job".to_owned())
        })?;
        let (mut seen, mut offsets) = (Seen::default(), [0; 3]);
        let mut driver = JobDriver::default();
        world.start_faults();
        world.run_jobs(FAULTS_MS, &mut driver, &mut seen, &mut offsets)?;
        world.heal()?;
        let before = seen.runs.len();
        // The times that a wrong clock has used up stay so, at most for some hours.
        world.run_jobs(10_000, &mut driver, &mut seen, &mut [3 * 86_400_000; 3])?;
        match seen.runs.len() - before {
            0..5 => Err("the job does not run after the faults".to_owned()),
            _ => Ok((before, seen.tasks.len())),
        }
    });
    assert!(
        counts
            .iter()
            .any(|(runs, containers)| *runs > 20 && *containers > 10),
        "{counts:?}"
    );
}
