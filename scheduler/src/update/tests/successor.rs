//! Old tasks that run until their successors are prepared.

use cluster::{ChangeKind, ContainerState, Exit, Phase, RunAction, Task, TaskStatus};
use serde_json::json;

use super::{perform_work, report, task, updated, web};
use crate::testing::{Bench, check, key, stack};

#[test]
fn a_serving_task_stays_until_its_successor_may_start() {
    let project = |image: &str| {
        json!({"name": "hello", "services": {
            "db": {"image": image},
            "web": {"image": image, "depends_on": {"db": {"condition": "service_healthy"}}}
        }})
    };
    let mut bench = Bench::with_nodes(1);
    bench.up(stack(project("old"))).unwrap();
    bench.converge();
    bench.up(stack(project("new"))).unwrap();
    check(&bench.decide().0, "prepare db-1 on a\nprepare web-1 on a");
    perform_work(&mut bench);
    check(&bench.decide().0, "remove db-1");
    assert!(
        bench
            .waits()
            .contains("web-1: will be replaced once `db` is healthy"),
        "{}",
        bench.waits()
    );
    check(
        &bench.converge(),
        "forget task db-1\nopen db-1\nremove web-1\nforget task web-1\nopen web-1",
    );
}

#[test]
fn recreating_a_network_replaces_all_its_tasks_at_once() {
    let project = |image: &str| {
        json!({"name": "hello", "services": {"web": {
            "image": image,
            "deploy": {"replicas": 2, "update_config": {"parallelism": 1}}
        }}, "networks": {"default": {"internal": image == "2"}}})
    };
    let mut bench = Bench::with_nodes(1);
    bench.up(stack(project("1"))).unwrap();
    bench.converge();
    bench.up(stack(project("2"))).unwrap();
    check(&bench.decide().0, "prepare web-1 on a\nprepare web-2 on a");
    perform_work(&mut bench);
    check(&bench.decide().0, "remove web-1\nremove web-2");
    bench.converge();
    assert!(bench.state.tasks.values().all(Task::is_ready));
}

#[test]
fn anonymous_volumes_are_renewed_only_for_replaced_tasks() {
    let mut bench = Bench::with_nodes(1);
    let renewing = |image: &str| cluster::ApplyStack {
        renew_volumes: true,
        ..web(image, 1, &json!({}))
    };
    bench.up(web("old", 1, &json!({}))).unwrap();
    bench.converge();
    bench.up(renewing("old")).unwrap();
    bench.converge();
    assert_eq!(
        task(&bench, 1, "old").volume_renewals,
        0,
        "nothing was replaced"
    );
    bench.up(web("new", 1, &json!({}))).unwrap();
    bench.converge();
    assert_eq!(
        task(&bench, 1, "new").volume_renewals,
        0,
        "nobody asked for it"
    );
    bench.up(renewing("newer")).unwrap();
    bench.converge();
    assert_eq!(task(&bench, 1, "newer").volume_renewals, 1);
}

/// Reports that the agent cannot prepare the new task of `web-1`.
fn fail_to_prepare(bench: &mut Bench, image: &str) {
    let retry_at = Some(bench.now.plus_ms(1_000));
    report(bench, 1, image, |status, _| {
        status.phase = Phase::Preparing;
        status.problem = Some(cluster::Problem {
            message: "no such image".into(),
            retry_at,
        });
        status.generation = u64::MAX;
    });
}

#[test]
fn a_task_stays_when_its_successor_cannot_be_prepared() {
    let mut bench = updated(1, &json!({}));
    let old = task(&bench, 1, "old").id;
    check(&bench.decide().0, "prepare web-1 on a");
    fail_to_prepare(&mut bench, "new");
    check(&bench.decide().0, "");
    assert_eq!(
        bench.waits(),
        "web-1: running until its replacement is prepared"
    );
    // A new spec replaces the failed update.
    bench.up(web("newer", 1, &json!({}))).unwrap();
    check(&bench.decide().0, "remove web-1");
    perform_work(&mut bench);
    check(&bench.decide().0, "forget task web-1\nprepare web-1 on a");
    fail_to_prepare(&mut bench, "newer");
    // The user returns to the version that still runs.
    bench.up(web("old", 1, &json!({}))).unwrap();
    check(&bench.converge(), "remove web-1\nforget task web-1");
    assert_eq!(
        (task(&bench, 1, "old").id, task(&bench, 1, "old").generation),
        (old, 1)
    );
}

#[test]
fn the_next_up_cancels_a_failed_forced_replacement() {
    let mut bench = Bench::with_nodes(1);
    let plain = || web("old", 1, &json!({}));
    bench.up(plain()).unwrap();
    bench.converge();
    let old = task(&bench, 1, "old").id;
    bench
        .up(cluster::ApplyStack {
            force_recreate: ["web".to_owned()].into(),
            ..plain()
        })
        .unwrap();
    check(&bench.decide().0, "prepare web-1 on a");
    let new = bench
        .state
        .tasks
        .values()
        .find(|task| task.id != old)
        .unwrap();
    let (id, node, mut status) = (new.id, new.node, new.status.clone());
    status.problem = Some(cluster::Problem {
        message: "no such image".into(),
        retry_at: None,
    });
    status.generation = 1;
    let ended = Default::default();
    bench
        .apply(ChangeKind::Report {
            node,
            statuses: vec![(id, status)],
            ended,
        })
        .unwrap();
    bench.up(plain()).unwrap();
    check(&bench.converge(), "remove web-1\nforget task web-1");
    assert_eq!(bench.state.tasks.keys().collect::<Vec<_>>(), [&old]);
}

#[test]
fn a_task_that_waits_for_its_successor_can_be_stopped_and_started() {
    let mut bench = updated(1, &json!({}));
    bench.decide();
    fail_to_prepare(&mut bench, "new");
    let run = |action| ChangeKind::SetRun {
        services: vec![key("web")],
        action,
    };
    bench
        .apply(run(RunAction::Stop(Default::default())))
        .unwrap();
    check(&bench.decide().0, "stop web-1\nstop web-1");
    let ends = |status: &mut TaskStatus, at| {
        let container = status.container.as_mut().unwrap();
        container.state = ContainerState::Exited;
        container.exit = Some(Exit {
            code: 143,
            oom: false,
            error: None,
            unhealthy: false,
            at,
        });
        status.stopped_generation = Some(1);
    };
    report(&mut bench, 1, "old", ends);
    check(&bench.decide().0, "");
    bench.apply(run(RunAction::Start)).unwrap();
    check(&bench.decide().0, "run web-1\nrun web-1\nopen web-1");
    assert_eq!(task(&bench, 1, "old").desired, cluster::DesiredState::Run);
    assert_eq!(task(&bench, 1, "new").gate, cluster::Gate::Held);
}

#[test]
fn a_task_that_is_started_again_stays_while_its_successor_may_not_start() {
    let project = |image: &str| {
        stack(json!({"name": "hello", "services": {
            "db": {"image": "db"},
            "web": {"image": image, "depends_on": {"db": {"condition": "service_started"}}}
        }}))
    };
    let run = |bench: &mut Bench, service: &str, action| {
        let services = vec![key(service)];
        bench
            .apply(ChangeKind::SetRun { services, action })
            .unwrap();
        bench.converge();
    };
    let stop = || RunAction::Stop(Default::default());
    let no_deps = RunAction::RestartNoDeps(Default::default());
    for (start, runs) in [(RunAction::Start, false), (no_deps, true)] {
        let mut bench = Bench::with_nodes(1);
        bench.up(project("old")).unwrap();
        bench.converge();
        bench.up(project("new")).unwrap();
        run(&mut bench, "db", stop());
        run(&mut bench, "web", stop());
        run(&mut bench, "web", start);
        assert_eq!(task(&bench, 1, "old").is_serving(), runs);
        assert!(bench.waits().contains("(permanent)"), "{}", bench.waits());
        run(&mut bench, "db", RunAction::Start);
        assert!(task(&bench, 1, "new").is_serving());
        assert_eq!(bench.state.tasks_of(&key("web")).count(), 1);
    }
}

#[test]
fn names_and_ports_follow_the_running_version() {
    let project = |image: &str, port: &str| {
        stack(json!({"name": "hello", "services": {"web": {
            "image": image, "ports": [{"target": 80, "published": port}, {"target": 81}],
            "networks": {"default": {"aliases": [image]}}
        }}, "networks": {"default": {}}}))
    };
    let mut bench = Bench::with_nodes(1);
    bench.up(project("old", "8080")).unwrap();
    bench.converge();
    let known = |bench: &Bench| {
        let endpoints = bench
            .state
            .endpoints(&key("web"), bench.state.service(&key("web")).unwrap());
        let ports: Vec<u16> = endpoints.ports.iter().map(|port| port.host_port).collect();
        (
            ports,
            endpoints
                .aliases
                .into_values()
                .flatten()
                .collect::<Vec<_>>(),
        )
    };
    let before = known(&bench);
    bench.up(project("new", "9090")).unwrap();
    bench.decide();
    assert_eq!(known(&bench), before);
    let mut other = project("x", "8080");
    other.spec.name = cluster::StackName("other".into());
    assert!(bench.up(other).is_err(), "the port is in use");
    bench.converge();
    let (ports, names) = known(&bench);
    assert_eq!((ports[0], names), (9090, vec!["new".to_owned()]));
}

#[test]
fn a_successor_needs_no_extra_memory() {
    let reserved = json!({"resources": {"reservations": {"memory": "6442450944"}}});
    let mut bench = updated(1, &reserved);
    check(
        &bench.converge(),
        "prepare web-1 on a\nremove web-1\nforget task web-1\nopen web-1",
    );
}

#[test]
fn successors_reuse_the_host_ports_of_a_full_range() {
    let project = |target: u32| {
        let ports = json!([{"target": target, "published": "8000-8001"}]);
        stack(
            json!({"name": "hello", "services": {"web": {"image": "x", "scale": 2, "ports": ports}}}),
        )
    };
    let mut bench = Bench::with_nodes(1);
    bench.up(project(80)).unwrap();
    bench.converge();
    bench.up(project(81)).unwrap();
    bench.converge();
    let ports = bench.state.service(&key("web")).unwrap().published_ports();
    let ports: Vec<_> = ports
        .iter()
        .map(|port| (port.host_port, port.target))
        .collect();
    assert_eq!(
        (ports, bench.waits().as_str()),
        (vec![(8000, 81), (8001, 81)], "")
    );
}

#[test]
fn a_network_is_recreated_only_when_all_its_services_can_be_replaced() {
    let project = |image: &str, is_internal: bool| {
        stack(
            json!({"name": "hello", "services": {"db": {"image": "x"}, "web": {"image": image}},
            "networks": {"default": {"internal": is_internal}}}),
        )
    };
    let mut bench = Bench::with_nodes(1);
    bench.up(project("old", false)).unwrap();
    bench.converge();
    bench.up(project("new", true)).unwrap();
    check(&bench.decide().0, "prepare web-1 on a");
    fail_to_prepare(&mut bench, "new");
    check(&bench.decide().0, "");
    assert!(
        bench
            .waits()
            .contains("db-1: running until the new container of `web` is prepared"),
        "{}",
        bench.waits()
    );
    bench.up(project("old", true)).unwrap();
    bench.converge();
    assert!(
        bench.state.tasks.values().all(Task::is_ready),
        "{}",
        bench.waits()
    );
    assert_eq!(bench.state.tasks.len(), 2);
}
