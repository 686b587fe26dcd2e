//! What users do before, during and after a run, and what the state makes of it.

use cluster::problems::{Kind, Survey};
use cluster::{Change, Rollout, RolloutPolicy, RunAction, Task, Timestamp};

use super::*;

fn deployed(operation: Operation) -> Scenario {
    Scenario::new(1, operation, None).expect("a deployed stack")
}

fn apply(state: &mut State, kind: ChangeKind) -> Result<(), cluster::Refusal> {
    let at = Timestamp(1 << 40);
    state.apply(Change { at, kind }).map(drop)
}

fn set_run(names: &[&str], action: RunAction) -> ChangeKind {
    let services = names.iter().map(|name| service(name)).collect();
    ChangeKind::SetRun { services, action }
}

/// Returns a release that adds the service `name` as a copy of `files` on the same volume.
fn release_with(name: &str) -> ChangeKind {
    release_edited(2, |services| services[name] = services["files"].clone())
}

/// Rolls back to the first revision, and fails once that has been prepared.
fn fail_halfway(state: &mut State) {
    let begin = Operation::Rollback.request(state, NodeId(4));
    apply(state, begin).expect("the rollback begins");
    let reason = "the dump is damaged".to_owned();
    for step in [RollbackStep::Prepare, RollbackStep::Fail { reason }] {
        let stack = stack();
        apply(state, ChangeKind::RollBack { stack, step }).expect("a step of the rollback");
    }
}

/// Returns whether a failed rollback is listed, and checks that deployments are refused exactly then.
fn is_blocked(state: &State) -> bool {
    let problems = Survey::run(Timestamp(1 << 40), |survey| {
        survey.check_rollback(&stack(), &state.rollbacks[&stack()].status);
    });
    let is_listed = problems
        .iter()
        .any(|problem| problem.kind == Kind::RollbackFailed);
    assert_eq!(apply(&mut state.clone(), release(4)).is_err(), is_listed);
    is_listed
}

#[test]
fn a_failed_rollback_blocks_deployments_until_the_user_accepts_the_data() {
    const ALL: [&str; 3] = ["app", "db", "files"];
    let mut scenario = deployed(Operation::Rollback);
    let running = scenario.world.leader_state().expect("a leader").clone();
    let mut extended = running.clone();
    apply(&mut extended, release_with("worker")).expect("a new revision");
    let stop = set_run(&ALL, RunAction::Stop(Default::default()));
    scenario.world.submit(&stop);
    let has_stopped = |scenario: &Scenario| {
        let state = scenario.world.leader_state().ok()?;
        let mut tasks = state.tasks.values();
        tasks.all(Task::is_fully_stopped).then(|| state.clone())
    };
    let stopped = scenario.run_until("it stops", has_stopped).unwrap();

    let start = set_run(&ALL, RunAction::Start);
    let remove = set_run(&ALL, RunAction::Remove(Default::default()));
    let mut removed = stopped.clone();
    apply(&mut removed, remove.clone()).expect("no container runs");
    for (case, mut state, after) in [
        ("a running stack", running, &start),
        ("a service that the old revision lacks", extended, &start),
        ("a stopped stack", stopped.clone(), &start),
        ("containers that are removed afterwards", stopped, &remove),
        ("containers that were removed before", removed, &remove),
    ] {
        fail_halfway(&mut state);
        assert!(is_blocked(&state), "{case}");
        apply(&mut state, after.clone()).expect(case);
        assert!(!is_blocked(&state), "{case}");
    }
}

#[test]
fn a_backup_test_reports_only_the_backups_that_it_began_with() {
    let mut scenario = deployed(Operation::Verify);
    let state = scenario.world.leader_state().expect("a leader");
    let request = Operation::Verify.request(state, NodeId(4));
    scenario.world.submit(&request);
    let has_copy = |scenario: &Scenario| {
        let state = scenario.world.leader_state().ok()?;
        state.stacks.get(&stack().copy()).map(drop)
    };
    scenario.run_until("the copy starts", has_copy).unwrap();
    scenario.world.submit(&release_with("late"));
    let (verdict, detail) = scenario.run_until("it ends", Scenario::result).unwrap();
    assert_eq!(verdict, Verdict::Succeeded, "{detail}");
    assert!(!detail.contains("late"), "{detail}");
}

/// Returns a release with a migration, whose updates wait for a backup.
fn guarded_release(version: u32) -> ChangeKind {
    release_edited(version, |services| {
        services["db"]["x-backup"]["before_update"] = true.into();
        let on_database = services["app"]["depends_on"].clone();
        services["migrate"] =
            json!({"image": format!("migration:{version}"), "depends_on": on_database});
        services["app"]["depends_on"] =
            json!({"migrate": {"condition": "service_completed_successfully"}});
    })
}

#[test]
fn a_deployment_at_any_step_of_a_restore_is_refused_or_follows_it() {
    let mut accepted = Vec::new();
    for steps in 0.. {
        let mut scenario =
            Scenario::with_releases(1, Operation::Restore, None, guarded_release).unwrap();
        let state = scenario.world.leader_state().expect("a leader");
        let node = state.node_with_data(&service("db")).expect("a node");
        scenario
            .world
            .submit(&Operation::Restore.request(state, node));
        let last_step = scenario.driver.steps + steps;
        let is_reached = |scenario: &Scenario| {
            (scenario.driver.steps > last_step || scenario.result().is_some()).then_some(())
        };
        scenario
            .run_until("the step is reached", is_reached)
            .unwrap();
        if scenario.result().is_some() {
            break;
        }
        scenario.world.submit(&guarded_release(3));
        let (verdict, detail) = scenario
            .run_until("the restore ends", Scenario::result)
            .unwrap();
        assert_eq!(verdict, Verdict::Succeeded, "after step {steps}: {detail}");
        let revisions = |scenario: &Scenario| {
            let history = &scenario.world.leader_state().ok()?.histories[&stack()];
            (!history.is_rolling_out()).then_some(history.revisions.len())
        };
        accepted.push(scenario.run_until("the update ends", revisions).unwrap() == 3);
    }
    assert!(
        accepted.contains(&true) && accepted.contains(&false),
        "{accepted:?}"
    );
}

const TIMEOUT_MS: u64 = 30_000;

/// Lets the engine roll a release back if it fails.
fn supervised(mut release: ChangeKind) -> ChangeKind {
    if let ChangeKind::ApplyStack(request) = &mut release {
        let timeout = std::time::Duration::from_millis(TIMEOUT_MS);
        request.rollout = Some(RolloutPolicy::new(timeout, true));
    }
    release
}

impl Scenario {
    /// Returns the result of the third revision, once it has one.
    fn third_result(&self) -> Option<Rollout> {
        let history = &self.world.leader_state().ok()?.histories[&stack()];
        let result = history.revision(3)?.rollout.clone();
        (!matches!(result, Rollout::Running(_))).then_some(result)
    }
}

#[test]
fn a_release_waits_for_a_failed_backup_until_another_one_succeeds() {
    let mut scenario =
        Scenario::with_releases(1, Operation::Backup, None, guarded_release).unwrap();
    scenario.driver.nodes.is_target_missing = true;
    scenario.world.submit(&supervised(guarded_release(3)));
    let end = scenario.world.now.plus_ms(2 * TIMEOUT_MS);
    let is_over = |scenario: &Scenario| (scenario.world.now > end).then_some(());
    scenario.run_until("the timeout is over", is_over).unwrap();
    assert_eq!(scenario.third_result(), None);

    scenario.driver.nodes.is_target_missing = false;
    let state = scenario.world.leader_state().expect("a leader");
    let retry = Operation::Backup.request(state, NodeId(4));
    scenario.world.submit(&retry);
    let result = scenario.run_until("the update ends", Scenario::third_result);
    assert_eq!(result, Ok(Rollout::Succeeded));
}

/// Returns a release with a job that needs its migration.
fn release_with_job(version: u32, migration: &str) -> ChangeKind {
    release_edited(version, |services| {
        let migrated = json!({"migrate": {"condition": "service_completed_successfully"}});
        services["migrate"] = json!({"image": format!("{migration}:{version}")});
        services["app"]["depends_on"] = migrated.clone();
        services["reports"] = json!({
            "image": format!("job:{version}"), "scale": 0, "depends_on": migrated, "x-jobs": {"daily": {"schedule": "0 0 29 2 *"}},
        });
    })
}

#[test]
fn a_job_that_waits_for_a_migration_runs_only_if_that_succeeds() {
    for (migration, expected) in [
        ("migration", Verdict::Succeeded),
        ("crashing", Verdict::Skipped),
    ] {
        let releases = |version| release_with_job(version, "migration");
        let mut scenario = Scenario::with_releases(1, Operation::Backup, None, releases).unwrap();
        let job = JobKey::new(&service("reports"), "daily");
        let start = Action::Start(job.clone(), Cause::Command);
        let world = &mut scenario.world;
        world.submit(&supervised(release_with_job(3, migration)));
        world.submit(&ChangeKind::SetResource(ResourceAction::Jobs(Box::new(
            start,
        ))));
        let verdict = |scenario: &Scenario| {
            let state = scenario.world.leader_state().ok()?;
            state.jobs[&job].history.last()?.verdict()
        };
        assert_eq!(scenario.run_until("the run ends", verdict), Ok(expected));
    }
}
