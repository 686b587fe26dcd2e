//! Due times, updates that wait for a backup, and the copy that tests backups.

use cluster::jobs::{BACKUP, Saved, Snapshot, Target, VERIFY, Verdict};
use cluster::{ChangeKind, ResourceAction, StackName};
use serde_json::json;

use super::*;
use crate::testing::{Bench, key, one, stack};

const MINUTE: u64 = 60_000;
/// A midnight.
const DAY: u64 = 20_000 * 24 * 60 * MINUTE;

fn act(bench: &mut Bench, action: Action) -> Result<(), cluster::Refusal> {
    bench
        .apply(ChangeKind::SetResource(ResourceAction::Jobs(Box::new(
            action,
        ))))
        .map(drop)
}

#[test]
fn a_due_time_starts_one_run_and_a_late_one_replaces_all_missed_ones() {
    let mut bench = Bench::with_nodes(1);
    let jobs = json!({"tick": {"schedule": "0 * * * *", "exec": true, "command": ["true"]}});
    bench
        .up(one(json!({"image": "a", "x-jobs": jobs})))
        .unwrap();
    let (mut timetable, job) = (Timetable::default(), JobKey::new(&key("web"), "tick"));
    let year = 365 * 24 * 60;
    for (minute, due, why) in [
        (5, None, "a new schedule has missed nothing"),
        (59, None, "too early"),
        (60, Some(60), "on time"),
        (61, None, "it has run"),
        (500, Some(480), "after an outage"),
        (430, None, "the clock is set back over missed times"),
        (480, None, "the clock meets a time again"),
        (year + 10, Some(year), "the clock is a year ahead"),
        (540, Some(540), "the clock is right again"),
    ] {
        let (actions, _) = timetable.decide(&bench.state, Timestamp(DAY + minute * MINUTE));
        actions
            .iter()
            .for_each(|action| act(&mut bench, action.clone()).unwrap());
        let run = bench.state.jobs[&job].running.clone();
        assert_eq!(
            run.as_ref().map(|run| run.cause.clone()),
            due.map(|due| Cause::Due(Timestamp(DAY + due * MINUTE))),
            "{why}"
        );
        if let Some(run) = run {
            act(
                &mut bench,
                Action::Finish(job.clone(), run.number, Verdict::Succeeded, String::new()),
            )
            .unwrap();
            assert!(
                act(&mut bench, actions[0].clone()).is_err(),
                "an old leader repeats it"
            );
        }
    }
}

fn shop(image: &str) -> Bench {
    let mut bench = Bench::with_nodes(2);
    let target = Target {
        location: "/vault".to_owned(),
        digest: String::new(),
    };
    act(&mut bench, Action::Target("vault".to_owned(), Some(target))).unwrap();
    update(&mut bench, image);
    bench
}

fn update(bench: &mut Bench, image: &str) {
    let data = json!({"type": "volume", "source": "data", "target": "/data"});
    let socket = json!({"type": "bind", "source": "/var/run/docker.sock", "target": "/socket"});
    let services = json!({
        "db": {"image": "db", "volumes": [data], "x-backup": {"to": "vault", "schedule": "0 0 29 2 *", "before_update": true}},
        "web": {"image": image, "ports": [{"target": 80, "published": "80"}], "volumes": [socket], "x-jobs": {"mail": {}}},
    });
    bench
        .up(stack(
            json!({"name": "hello", "services": services, "volumes": {"data": {}}}),
        ))
        .unwrap();
    bench.converge();
}

#[test]
fn an_update_of_any_service_waits_until_a_backup_has_succeeded() {
    let (mut bench, job) = (shop("web:1"), JobKey::new(&key("db"), BACKUP));
    let running = |bench: &Bench| {
        Vec::from_iter(
            bench
                .state
                .tasks_of(&key("web"))
                .filter(|own| own.is_running())
                .flat_map(|own| own.spec.compose.image.clone()),
        )
    };
    for (number, verdict, image) in [
        (1, Verdict::Failed, "web:1"),
        (2, Verdict::Succeeded, "web:2"),
    ] {
        update(&mut bench, "web:2");
        assert_eq!(running(&bench), ["web:1"]);
        assert_eq!(
            other_cause(&bench.state, &job, &bench.state.jobs[&job]),
            Some(Cause::Update)
        );
        act(&mut bench, Action::Start(job.clone(), Cause::Update)).unwrap();
        act(
            &mut bench,
            Action::Finish(job.clone(), number, verdict, String::new()),
        )
        .unwrap();
        bench.converge();
        assert_eq!(running(&bench), [image]);
    }
}

/// Deploys a database with a dump.
fn deploy_database(bench: &mut Bench, image: &str, replicas: u32) {
    let data = json!({"type": "volume", "source": "data", "target": "/data"});
    let dump = json!({"dump": ["dump"], "load": ["load"]});
    let backup = json!({"to": "vault", "schedule": "0 0 29 2 *", "before_update": true, "consistency": dump});
    let db = json!({"image": image, "volumes": [data], "deploy": {"replicas": replicas}, "x-backup": backup});
    let project = json!({"name": "hello", "services": {"db": db}, "volumes": {"data": {}}});
    bench.up(stack(project)).unwrap();
    bench.converge();
}

fn database() -> (Bench, JobKey) {
    let mut bench = Bench::with_nodes(1);
    let target = Target {
        location: "/vault".to_owned(),
        digest: String::new(),
    };
    act(&mut bench, Action::Target("vault".to_owned(), Some(target))).unwrap();
    deploy_database(&mut bench, "db:1", 1);
    (bench, JobKey::new(&key("db"), BACKUP))
}

fn set_run(bench: &mut Bench, action: cluster::RunAction) {
    let services = vec![key("db")];
    bench
        .apply(ChangeKind::SetRun { services, action })
        .unwrap();
    bench.converge();
}

#[test]
fn an_update_waits_for_the_backup_of_a_stopped_database() {
    let (mut bench, job) = database();
    set_run(&mut bench, cluster::RunAction::Stop(Default::default()));
    deploy_database(&mut bench, "db:2", 1);
    let job = &bench.state.jobs[&job];
    assert_eq!((job.update.is_some(), job.count), (true, 0));
}

#[test]
fn the_last_container_outlasts_a_failed_backup_until_a_user_removes_it() {
    let (mut bench, job) = database();
    deploy_database(&mut bench, "db:2", 0);
    act(&mut bench, Action::Start(job.clone(), Cause::Update)).unwrap();
    let failure = Action::Finish(job.clone(), 1, Verdict::Failed, "no space".to_owned());
    act(&mut bench, failure).unwrap();
    bench.converge();
    assert!(bench.task("db", 1).is_running());
    assert!(
        bench
            .waits()
            .contains("no space; `orc -p hello backup run db`")
    );
    set_run(&mut bench, cluster::RunAction::Stop(Default::default()));
    assert!(bench.task("db", 1).is_fully_stopped());
    set_run(&mut bench, cluster::RunAction::Remove(Default::default()));
    assert_eq!(bench.state.tasks.len(), 0);
    act(&mut bench, Action::SkipBackup { job: job.clone() }).unwrap();
    assert!(act(&mut bench, Action::SkipBackup { job }).is_err());
}

#[test]
fn only_another_release_waits_for_a_backup_after_down() {
    for (image, waits) in [("db:1", false), ("db:2", true)] {
        let (mut bench, job) = database();
        let down = ChangeKind::RemoveStack {
            stack: job.service.stack.clone(),
            volumes: false,
            only: None,
            stop_options: Default::default(),
        };
        bench.apply(down).unwrap();
        bench.converge();
        deploy_database(&mut bench, image, 1);
        assert_eq!(
            bench.state.tasks.values().any(|task| task.is_running()),
            !waits,
            "{image}"
        );
        assert_eq!(bench.state.jobs[&job].update.is_some(), waits, "{image}");
    }
}

#[test]
fn a_plan_lists_only_the_backups_that_its_own_stack_waits_for() {
    let mut bench = shop("web:1");
    update(&mut bench, "web:2");
    for (name, is_listed) in [("hello", true), ("blog", false)] {
        let request = stack(json!({"name": name, "services": {"cms": {"image": "cms"}}}));
        let kind = ChangeKind::ApplyStack(Box::new(request));
        let plan = crate::dry_run(
            &bench.state,
            cluster::Change {
                at: bench.now,
                kind,
            },
        );
        assert_eq!(
            plan.unwrap().to_string().contains("backup of db"),
            is_listed
        );
    }
}

#[test]
fn the_copy_that_tests_backups_reaches_nothing_and_leaves_nothing() {
    let (mut bench, job) = (shop("web:1"), JobKey::new(&key("db"), VERIFY));
    let (copy, before) = (
        StackName("hello".to_owned()).copy(),
        (bench.state.volumes.len(), bench.state.networks.len()),
    );
    let snapshot = Snapshot {
        mounts: vec![Saved {
            target: "/data".to_owned(),
            empty: None,
        }],
        ..Snapshot::default()
    };
    act(&mut bench, Action::Start(job.clone(), Cause::Command)).unwrap();
    let mut backups = BTreeMap::new();
    for (name, snapshot) in [("db", snapshot), ("web", Snapshot::default())] {
        backups.insert(name.to_owned(), snapshot);
        act(
            &mut bench,
            Action::Copy(job.clone(), 1, backups.clone(), false),
        )
        .unwrap();
        bench.converge();
        assert!(bench.state.stacks[&copy].services.keys().eq(backups.keys()));
    }
    for spec in bench.state.stacks[&copy]
        .services
        .values()
        .map(|own| &own.spec)
    {
        assert!(spec.compose.ports.is_empty() && !spec.has_jobs() && spec.binds().next().is_none());
        assert!(
            spec.volumes
                .values()
                .all(|name| name.0.starts_with(&copy.0))
        );
        assert!(
            spec.networks
                .keys()
                .all(|name| bench.state.networks[name].spec.compose.internal)
        );
    }
    act(
        &mut bench,
        Action::Finish(job, 1, Verdict::Unknown, String::new()),
    )
    .unwrap();
    bench.converge();
    assert!(!bench.state.stacks.contains_key(&copy));
    assert_eq!(
        (bench.state.volumes.len(), bench.state.networks.len()),
        before
    );
}
