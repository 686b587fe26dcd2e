//! Tests of explanations.

use cluster::{ContainerState, ContainerStatus, Exit, Problem, StackName, StopOptions, Version};

use super::*;
use crate::status::task_text::tests::{service, task};

const NOW: Timestamp = Timestamp(61_000);

fn stack(services: Vec<(&str, ServiceView)>) -> StackView {
    StackView {
        name: StackName("shop".into()),
        version: Version(1),
        removing: false,
        services: services
            .into_iter()
            .map(|(name, service)| (name.to_owned(), service))
            .collect(),
        networks: Default::default(),
        volumes: Default::default(),
        config_files: Vec::new(),
        maintenance: None,
    }
}

/// Returns the stages of `web` and its dependencies, one per line. `!` marks a failed stage, `?` one that waits.
fn explained(view: &StackView) -> Vec<String> {
    let line = |replica: &Explanation, stage: &Stage| {
        let mark = match stage.state {
            StageState::Ok => "",
            StageState::Waiting => "?",
            StageState::Failed => "!",
        };
        format!("{} {mark}{}: {}", replica.name, stage.stage, stage.text)
    };
    explain(view, None, "web", &Pulls::default(), NOW)
        .iter()
        .flat_map(|replica| replica.stages.iter().map(|stage| line(replica, stage)))
        .collect()
}

/// Returns the stages of a task of `web`, without `requested` and `placed`.
fn explained_task(task: TaskView) -> Vec<String> {
    explained(&stack(vec![("web", service(1, vec![task]))])).split_off(2)
}

fn container(state: ContainerState, change: impl FnOnce(&mut ContainerStatus)) -> TaskView {
    let mut view = task(1, Some(state));
    let container = view.task.status.container.as_mut().unwrap();
    container.image = "sha256:0123456789abcdef".into();
    change(container);
    view
}

fn exit(code: i32, error: Option<&str>) -> Option<Exit> {
    Some(Exit {
        code,
        oom: code == 137,
        error: error.map(Into::into),
        unhealthy: false,
        at: Timestamp(59_000),
    })
}

#[test]
fn the_stages_end_with_the_state_of_the_container() {
    let image = "web-1 image:  (0123456789ab)";
    let check = |view: TaskView, expect: &[&str]| {
        assert_eq!(explained_task(view), [&[image], expect].concat());
    };
    check(
        container(ContainerState::Running, |_| {}),
        &["web-1 started: started 1m ago"],
    );
    let restarting = container(
        ContainerState::Restarting {
            at: Timestamp(65_000),
        },
        |c| {
            (c.exit, c.restarts) = (exit(137, None), 4);
        },
    );
    check(
        restarting,
        &[
            "web-1 started: started 1m ago (4 restarts so far)",
            "web-1 !exited: killed by signal 9 (out of memory), 2s ago",
            "web-1 ?next: restarting in 4s (4 restarts so far)",
        ],
    );
    let not_found = container(ContainerState::Exited, |c| {
        c.exit = exit(127, Some("`x` is not in the image"))
    });
    check(
        not_found,
        &[
            "web-1 !started: `x` is not in the image",
            "web-1 !exited: exited with code 127, 2s ago",
            "web-1 !next: not restarted (restart policy `no`); run `orc up -d` to retry",
        ],
    );
    let done = container(ContainerState::Exited, |c| c.exit = exit(0, None));
    check(
        done,
        &[
            "web-1 started: started 1m ago",
            "web-1 completed: exited with code 0, 2s ago",
        ],
    );
    let unhealthy = container(ContainerState::Running, |c| {
        c.health = cluster::Health::Unhealthy {
            failing_streak: 3,
            output: "no route\n".into(),
        };
    });
    check(
        unhealthy,
        &[
            "web-1 started: started 1m ago",
            "web-1 !health: 3 health checks failed in a row; last output: no route",
        ],
    );
}

#[test]
fn a_running_container_is_marked_only_after_a_recent_crash() {
    for (code, restarts, at, summary) in [
        (1, 1, 59_000, "has crashed recently"),
        (1, 1, 500, "is running"),
        (0, 1, 59_000, "is running"),
        // A user has restarted it.
        (143, 0, 59_000, "is running"),
    ] {
        let task = container(ContainerState::Running, |container| {
            container.restarts = restarts;
            container.exit = exit(code, None).map(|exit| Exit {
                at: Timestamp(at),
                ..exit
            });
        });
        let view = stack(vec![("web", service(1, vec![task]))]);
        assert_eq!(
            explain(&view, None, "web", &Pulls::default(), NOW)[0].summary(),
            summary
        );
    }
}

#[test]
fn a_failed_preparation_shows_when_it_is_retried() {
    let mut view = task(1, None);
    view.task.status.problem = Some(Problem {
        message: "cannot pull `x`".into(),
        retry_at: Some(Timestamp(64_000)),
    });
    assert_eq!(
        explained_task(view.clone()),
        [
            "web-1 !image: cannot pull `x`",
            "web-1 ?next: retrying in 3s"
        ]
    );
    view.task.status.problem = Some(Problem {
        message: "cannot pull `x`".into(),
        retry_at: None,
    });
    assert_eq!(
        explained_task(view)[1],
        "web-1 !next: will not be retried: fix the Compose file, then run `orc up -d`"
    );
}

#[test]
fn a_service_that_should_not_run_has_one_stage() {
    let mut stopped = service(1, Vec::new());
    stopped.run = RunState::Stopped(StopOptions::default());
    assert_eq!(
        explained(&stack(vec![("web", stopped)])),
        ["web !requested: stopped on request; start it with `orc start`"]
    );
    assert_eq!(
        explained(&stack(vec![("web", service(0, Vec::new()))])),
        ["web !requested: scaled to 0; use `orc scale` to start some"]
    );
}

#[test]
fn dependencies_come_before_the_service_that_waits_for_them() {
    let wait = |reason: &str| Wait {
        reason: reason.into(),
        permanent: false,
        needs_node: false,
        since: Timestamp(51_000),
    };
    let mut web = task(1, None);
    web.waits = Some(wait("waiting for `db` to become healthy"));
    let mut web = service(1, vec![web]);
    let mut spec = (*web.spec).clone();
    let healthy = compose_spec::Dependency {
        condition: Condition::Healthy,
        ..Default::default()
    };
    spec.compose.depends_on.insert("db".into(), healthy);
    spec.compose
        .depends_on
        .insert("log".into(), compose_spec::Dependency::default());
    web.spec = spec.into();
    let mut db = service(2, Vec::new());
    db.pending.insert(2, wait("no node fits"));
    let log = service(1, vec![task(3, Some(ContainerState::Running))]);
    assert_eq!(
        explained(&stack(vec![("web", web), ("db", db), ("log", log)])),
        [
            "db-2 requested: 2 replicas requested",
            "db-2 ?placed: no node fits, for 10s",
            "web-1 requested: should be running (a server or a one-time command)",
            "web-1 placed: on this machine, 1m ago",
            "web-1 ?dependencies: waiting for `db` to become healthy, for 10s",
        ]
    );
}

#[test]
fn a_changed_service_still_says_that_its_node_is_down() {
    let mut old = container(ContainerState::Running, |_| {});
    (old.current, old.is_node_down) = (false, true);
    old.waits = Some(Wait {
        reason: "its data is on n3, which is down".into(),
        permanent: false,
        needs_node: true,
        since: NOW,
    });
    let stages = explained(&stack(vec![("web", service(1, vec![old]))]));
    assert!(stages[1].starts_with("web-1 ?placed: its data is on n3"));
}

#[test]
fn a_followed_stack_is_told_to_scale_only_if_it_allows_that() {
    let view = stack(vec![("web", service(0, Vec::new()))]);
    for (refuses_scaling, expected) in [
        (true, "scaled to 0; push a commit to run it"),
        (false, "scaled to 0; use `orc scale` to start some"),
    ] {
        let source = "infra".to_owned();
        let owner = Owner {
            source,
            refuses_scaling,
        };
        let web = explain(&view, Some(&owner), "web", &Pulls::default(), NOW).remove(0);
        assert_eq!(web.stages[0].text, expected);
    }
}
