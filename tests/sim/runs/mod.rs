//! A backup, a restore, a backup test and a rollback with data, each with a fault after each of its steps.

mod driver;
mod edits;
mod node;
mod replicated;

use cluster::jobs::{
    Action, BACKUP, Cause, JobKey, RESTORE, RollbackPlan, RollbackStep, VERIFY, Verdict,
};
use cluster::{
    ApplyStack, ChangeKind, FileDigests, NodeId, ResourceAction, RevisionNote, RevisionOrigin,
    RunState, ServiceKey, StackName, StackSpec, State,
};
use serde_json::json;

pub(crate) use self::driver::{FIRST_REQUEST, JobDriver};
use self::node::{Content, snapshot_of};
use crate::check::Violation;
use crate::sabotage::Sabotage;
use crate::world::{Setup, World, host_of};

const ROUND_MS: u64 = 50;
const PATIENCE_MS: u64 = 120_000;
/// Each even seed tries one in so many steps, so the first 12 seeds try all of them.
const STRIDE: usize = 6;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Operation {
    Backup,
    Restore,
    Verify,
    Rollback,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    LeaderIsKilled,
    NodeIsCutOff,
    EngineRestarts,
}

fn stack() -> StackName {
    StackName("books".to_owned())
}

fn service(name: &str) -> ServiceKey {
    ServiceKey::new(&stack(), name)
}

fn release(version: u32) -> ChangeKind {
    release_edited(version, |_| {})
}

fn release_edited(version: u32, edit: impl FnOnce(&mut serde_json::Value)) -> ChangeKind {
    let store = |volume: &str, consistency| {
        json!({
            "image": format!("store:{version}"), "restart": "always", "stop_grace_period": "1s",
            "volumes": [{"type": "volume", "source": volume, "target": "/data"}],
            "deploy": {"placement": {"constraints": ["node.role == worker"]}},
            "x-backup": {"to": "vault", "schedule": "0 0 29 2 *", "consistency": consistency},
        })
    };
    let mut services = json!({
        "db": store("rows", json!({"dump": ["dump"], "load": ["load"]})),
        "files": store("uploads", json!("freeze")),
        "app": {"image": format!("app:{version}"), "stop_grace_period": "1s", "depends_on": {"db": {"condition": "service_started"}}},
    });
    edit(&mut services);
    let volumes = json!({"rows": {}, "uploads": {}, "replica": {"name": "rows-{{.Task.Slot}}"}});
    let project = json!({"name": "books", "services": services, "volumes": volumes});
    let project = serde_json::from_value(project).expect("a project");
    let spec = StackSpec::from_project(&project, &FileDigests::default()).expect("a valid project");
    ChangeKind::ApplyStack(Box::new(ApplyStack {
        remove_orphans: true,
        ..ApplyStack::new(spec)
    }))
}

/// Renames `files` in the second release.
fn renaming_release(version: u32) -> ChangeKind {
    release_edited(version, |services| {
        let files = services.as_object_mut().and_then(|all| all.remove("files"));
        services[if version == 1 { "files" } else { "media" }] = files.expect("a service");
    })
}

impl Operation {
    fn job(self) -> JobKey {
        JobKey::new(
            &service("db"),
            match self {
                Self::Backup => BACKUP,
                Self::Restore | Self::Rollback => RESTORE,
                Self::Verify => VERIFY,
            },
        )
    }

    fn request(self, state: &State, node: NodeId) -> ChangeKind {
        let cause = match self {
            Self::Backup | Self::Verify => Cause::Command,
            Self::Restore => Cause::Restore(Box::new(snapshot_of("db")), node),
            Self::Rollback => {
                let history = &state.histories[&stack()];
                let note = RevisionNote {
                    origin: RevisionOrigin::Rollback,
                    ..RevisionNote::default()
                };
                let request = history.restore(&stack(), &history.revisions[0], note);
                let backups = ["db", "files"].map(|name| (name.to_owned(), snapshot_of(name)));
                let plan = Box::new(RollbackPlan::new(1, request, backups.into()));
                return ChangeKind::RollBack {
                    stack: stack(),
                    step: RollbackStep::Begin { plan },
                };
            }
        };
        ChangeKind::SetResource(ResourceAction::Jobs(Box::new(Action::Start(
            self.job(),
            cause,
        ))))
    }

    /// Returns the result once the operation has ended.
    fn result(self, state: &State) -> Option<(Verdict, String)> {
        if self == Self::Rollback {
            let status = &state.rollbacks.get(&stack())?.status;
            status.ended_at?;
            if let Some(reason) = &status.failure {
                return Some((Verdict::Failed, reason.clone()));
            }
        }
        let run = state.jobs.get(&self.job())?.history.last()?;
        Some((run.verdict()?, run.detail.clone()))
    }
}

struct Scenario {
    world: World,
    driver: JobDriver,
    operation: Operation,
}

impl Scenario {
    /// Deploys two revisions on a cluster with three managers and one worker.
    fn new(seed: u64, operation: Operation, sabotage: Option<Sabotage>) -> Result<Self, Violation> {
        Self::with_releases(seed, operation, sabotage, release)
    }

    fn with_releases(
        seed: u64,
        operation: Operation,
        sabotage: Option<Sabotage>,
        release: fn(u32) -> ChangeKind,
    ) -> Result<Self, Violation> {
        let mut world = World::new(
            seed,
            Setup {
                managers: 3,
                nodes: 4,
                sabotage,
                ..Setup::SMALL
            },
        );
        world.converge(PATIENCE_MS, |world| {
            world
                .complete_voters()
                .map(drop)
                .ok_or("voters are missing".to_owned())
        })?;
        let target = crate::jobs::toggle_target(world.leader_state()?);
        world.submit(&ChangeKind::SetResource(target));
        let mut scenario = Self {
            world,
            driver: JobDriver::default(),
            operation,
        };
        for version in [1, 2] {
            scenario.world.submit(&release(version));
            scenario.run_until("the release is deployed", |scenario| {
                let history = scenario
                    .world
                    .leader_state()
                    .ok()?
                    .histories
                    .get(&stack())?;
                (history.revisions.len() == version as usize && !history.is_rolling_out())
                    .then_some(())
            })?;
        }
        Ok(scenario)
    }

    fn run_until<T>(
        &mut self,
        goal: &str,
        find: impl Fn(&Self) -> Option<T>,
    ) -> Result<T, Violation> {
        for _ in 0..PATIENCE_MS / ROUND_MS {
            self.world.run_for(ROUND_MS)?;
            let now = self.world.now;
            for host in 0..self.world.managers.len() {
                self.driver.round(&mut self.world, host, now);
            }
            self.driver.nodes.check_loads()?;
            self.check_data()?;
            if let Some(found) = find(self) {
                return Ok(found);
            }
        }
        Err(format!("timed out waiting until {goal}"))
    }

    fn result(&self) -> Option<(Verdict, String)> {
        self.operation.result(self.world.leader_state().ok()?)
    }

    /// Runs the operation with a fault after some steps. Returns whether it had that many.
    fn run(mut self, fault: Fault, after_steps: u64) -> Result<bool, Violation> {
        let state = self.world.leader_state()?;
        let node = state
            .node_with_data(&service("db"))
            .ok_or("the database has no node")?;
        self.world.submit(&self.operation.request(state, node));
        let last_step = self.driver.steps + after_steps;
        self.run_until("the step is reached", |scenario| {
            (scenario.driver.steps >= last_step || scenario.result().is_some()).then_some(())
        })?;
        let is_interrupted = self.result().is_none();
        if is_interrupted {
            self.inject(fault, host_of(node.0));
        }
        let (verdict, detail) = self.run_until("the run ends", Self::result)?;

        let must_succeed =
            !is_interrupted || fault == Fault::LeaderIsKilled && verdict != Verdict::Skipped;
        let replaces_data = [Operation::Restore, Operation::Rollback].contains(&self.operation);
        if must_succeed
            && (verdict != Verdict::Succeeded || replaces_data && !detail.contains("db-before`"))
        {
            return Err(format!("the result is {verdict}: {detail}"));
        }
        if verdict == Verdict::Succeeded
            && replaces_data
            && self.driver.nodes.contents.get("db") != Some(&Content::Restored)
        {
            return Err("it has succeeded without restoring the database".to_owned());
        }
        if verdict == Verdict::Succeeded {
            let state = self.world.leader_state()?;
            self.driver.nodes.check_loaders_ended(state)?;
        }
        self.run_until("each service runs or has a listed problem", |scenario| {
            scenario.is_settled(verdict).then_some(())
        })?;
        let mut state = self.world.leader_state()?.clone();
        let is_left_stopped = state
            .rollbacks
            .values()
            .any(|rollback| !rollback.status.stopped.is_empty());
        if is_left_stopped
            && state
                .apply(cluster::Change {
                    at: self.world.now,
                    kind: release(3),
                })
                .is_ok()
        {
            return Err("a deployment starts the stack on incomplete data".to_owned());
        }
        Ok(is_interrupted)
    }

    fn inject(&mut self, fault: Fault, host: usize) {
        self.driver.lose_answers();
        let world = &mut self.world;
        match fault {
            Fault::LeaderIsKilled => world.kill_engine(world.leader().expect("a leader").0, 3_000),
            Fault::NodeIsCutOff => world.agents[host].offline_until = world.now.plus_ms(12_000),
            Fault::EngineRestarts => world.kill_engine(host, 500),
        }
    }

    /// The application must never meet an empty database, or the data of another revision.
    fn check_data(&self) -> Result<(), Violation> {
        let app = self
            .world
            .leader_state()
            .ok()
            .and_then(|state| state.service(&service("app")));
        let Some(app) = app.filter(|app| app.run == RunState::Started) else {
            return Ok(());
        };
        let contents = &self.driver.nodes.contents;
        let has_rolled_back = self.world.leader_state()?.histories[&stack()]
            .revisions
            .len()
            > 2;
        let is_mixed = self.operation == Operation::Rollback
            && contents.len() != if has_rolled_back { 2 } else { 0 };
        match is_mixed || contents.values().any(|content| *content == Content::Empty) {
            true => Err(format!(
                "{:?} runs on the wrong data: {contents:?}",
                app.spec.compose.image
            )),
            false => Ok(()),
        }
    }

    fn is_settled(&self, verdict: Verdict) -> bool {
        let Ok(state) = self.world.leader_state() else {
            return false;
        };
        let problems = self.world.problems();
        let has_error = problems
            .iter()
            .any(|problem| problem.is_error() && problem.subject.belongs_to(&stack()));
        let is_accounted_for = |(key, service): (ServiceKey, &cluster::Service)| match service.run {
            _ if key.stack.is_copy() => false,
            RunState::Started => state
                .tasks_of(&key)
                .any(|task| task.is_ready() && state.is_up(task.node)),
            _ => has_error && verdict != Verdict::Succeeded,
        };
        state.services().all(is_accounted_for)
    }
}

/// Tries a fault after these steps, until the operation ends before its fault. Returns the number of faults.
fn try_steps(
    seed: u64,
    operation: Operation,
    fault: Fault,
    steps: impl Iterator<Item = u64>,
    sabotage: Option<Sabotage>,
) -> Result<usize, Violation> {
    let mut faults = 0;
    for step in steps {
        let releases = match operation == Operation::Rollback && step % 4 < 2 {
            true => renaming_release,
            false => release,
        };
        let result = Scenario::with_releases(seed, operation, sabotage, releases)?.run(fault, step);
        if !result
            .map_err(|why| format!("in a {operation:?} with {fault:?} after step {step}: {why}"))?
        {
            break;
        }
        faults += 1;
    }
    Ok(faults)
}

#[test]
fn every_run_ends_safely_after_a_fault_at_any_step() {
    let faults = crate::run_seeds(2, |seed| {
        let mut faults = 0;
        for operation in [
            Operation::Backup,
            Operation::Restore,
            Operation::Verify,
            Operation::Rollback,
        ] {
            for fault in [
                Fault::LeaderIsKilled,
                Fault::NodeIsCutOff,
                Fault::EngineRestarts,
            ] {
                let steps = (1 + seed / 2 % STRIDE as u64..).step_by(STRIDE);
                faults += try_steps(seed, operation, fault, steps, None)?;
            }
        }
        Ok(faults)
    });
    assert!(faults.iter().all(|count| *count >= 9), "{faults:?}");
}

#[test]
#[ignore = "slow"]
fn every_sabotage_of_runs_is_caught() {
    for (sabotage, fault, expected) in [
        (
            Sabotage::AbandonedRuns,
            Fault::LeaderIsKilled,
            "until the run ends",
        ),
        (
            Sabotage::ForgottenLoads,
            Fault::LeaderIsKilled,
            "loaded twice",
        ),
        (
            Sabotage::HiddenProblems,
            Fault::NodeIsCutOff,
            "has a listed problem",
        ),
        (
            Sabotage::CertainVerdicts,
            Fault::NodeIsCutOff,
            "runs on the wrong data",
        ),
    ] {
        let result = try_steps(1, Operation::Restore, fault, 1.., Some(sabotage));
        assert!(
            result.as_ref().is_err_and(|why| why.contains(expected)),
            "{sabotage:?}: {result:?}"
        );
    }
}
