//! What counts as evidence against a release, and what does not.

use cluster::convergence::{Convergence, Goal, convergence};
use cluster::problems::{Kind, Survey};

use super::*;

fn settled(web: Value) -> Shop {
    let mut shop = Shop::new(1);
    shop.deploy(json!({"web": web}));
    shop.run_for(80_000);
    assert_eq!(shop.results(), ["succeeded"]);
    shop
}

fn server(image: &str, update: &Value) -> Value {
    json!({"image": image, "ports": [{"target": 80}], "deploy": {"replicas": 2, "update_config": update}})
}

/// Reports an exit of `web` that happened at a time, and the state that has followed.
fn report_exit(shop: &mut Shop, at: Timestamp, error: Option<&str>, state: ContainerState) {
    shop.bench.report("web", 1, |status| {
        let container = status.container.as_mut().unwrap();
        container.state = state;
        container.exit = Some(Exit {
            code: 137,
            oom: false,
            error: error.map(str::to_owned),
            unhealthy: false,
            at,
        });
    });
}

fn problems(shop: &Shop) -> Vec<Kind> {
    let (waits, observed) = Default::default();
    let check = |survey: &mut Survey| survey.check_state(&shop.bench.state, &waits, &observed);
    Vec::from_iter(
        Survey::run(shop.bench.now, check)
            .iter()
            .map(|problem| problem.kind),
    )
}

#[test]
fn a_server_that_exits_with_code_0_replaces_no_good_replica() {
    let update = json!({"order": "start-first"});
    let mut shop = settled(server("one", &update));
    shop.deploy(json!({"web": server("job-200", &update)}));
    shop.run_for(20_000);
    assert_eq!(shop.results()[1], "rolled back");
    assert_eq!(shop.starts, ["web one", "web one", "web job-200"]);
    assert_eq!(problems(&shop), []);
}

#[test]
fn a_killed_shim_does_not_fail_an_update_but_a_killed_program_does() {
    let update = json!({"monitor": "30s", "failure_action": "rollback"});
    for (error, image) in [(Some("its shim was killed"), "two"), (None, "one")] {
        let mut shop = settled(server("one", &update));
        shop.up(json!({"web": server("two", &update)}));
        shop.run_for(10_000);
        let at = shop.bench.now;
        report_exit(&mut shop, at, error, ContainerState::Restarting { at });
        shop.run_for(100_000);
        assert_eq!(shop.running("web"), [image; 2]);
    }
}

#[test]
fn a_crash_during_the_delay_stops_an_update() {
    let update = json!({"delay": "30s"});
    let mut shop = settled(server("one", &update));
    shop.up(json!({"web": server("crash-12000", &update)}));
    shop.run_for(100_000);
    assert!(shop.running("web").contains(&"one"));
}

#[test]
fn the_delay_of_an_update_is_not_part_of_the_timeout() {
    let update = json!({"delay": "5m"});
    let mut shop = settled(server("one", &update));
    shop.deploy(json!({"web": server("two", &update)}));
    shop.run_for(400_000);
    assert_eq!(shop.results(), ["succeeded"; 2]);
}

#[test]
fn a_periodic_command_works_between_its_runs() {
    let mut shop =
        settled(json!({"image": "tick-500", "deploy": {"restart_policy": {"delay": "10s"}}}));
    while !shop.running("web").is_empty() {
        shop.run_for(1);
    }
    let view = shop
        .bench
        .state
        .stack_view(&key("").stack, &Default::default());
    let names = ["web".to_owned()].into();
    assert_eq!(
        convergence(&view.unwrap(), &names, Goal::Healthy, shop.bench.now),
        Convergence::Reached
    );
    assert_eq!(problems(&shop), []);
}

#[test]
fn an_exit_that_is_reported_late_counts_only_if_it_happened_during_the_watch() {
    for (exit_ms, result) in [(30_000, "rolled back"), (90_000, "succeeded")] {
        let mut shop = settled(json!({"image": "one"}));
        shop.deploy(json!({"web": {"image": "two"}}));
        shop.run_for(5_000);
        let at = shop.bench.now.plus_ms(exit_ms);
        // The engine is down for an hour. Its scheduler then runs before its agent has reported.
        shop.lose_leader_for(3_600_000);
        shop.run_for(1_000);
        report_exit(&mut shop, at, None, ContainerState::Exited);
        shop.run_for(70_000);
        assert_eq!(shop.results()[1], result);
    }
}

#[test]
fn a_late_rollback_is_a_problem_until_the_next_deployment() {
    let mut shop = settled(json!({"image": "one"}));
    shop.deploy(json!({"web": {"image": "crash-5000"}}));
    shop.run_for(200_000);
    assert_eq!(json!(problems(&shop)), json!(["release_rolled_back"]));
    shop.up(json!({"web": {"image": "one"}}));
    assert_eq!(problems(&shop), []);
}

#[test]
fn a_paused_update_ends_once_all_replicas_are_new_and_work() {
    let mut shop = settled(server("one", &json!({})));
    shop.up(json!({"web": server("two", &json!({}))}));
    shop.run_for(3_000);
    let at = shop.bench.now;
    report_exit(&mut shop, at, None, ContainerState::Restarting { at });
    shop.run_for(3_000);
    assert_eq!(problems(&shop), [Kind::UpdateStalled]);
    shop.run_for(150_000);
    assert_eq!(problems(&shop), []);
    assert_eq!(shop.results(), ["succeeded"; 2]);
}

#[test]
fn a_dependency_with_a_broken_health_check_does_not_excuse_a_release() {
    let services = |web: &str| json!({"search": {"image": "search"}, "web": {"image": web, "depends_on": {"search": {"condition": "service_started"}}}});
    let mut shop = Shop::new(1);
    shop.deploy(services("one"));
    shop.run_for(70_000);
    shop.bench.report("search", 1, |status| {
        status.container.as_mut().unwrap().health = Health::Unhealthy {
            failing_streak: 3,
            output: String::new(),
        };
    });
    shop.deploy(services("crash-3000"));
    shop.run_for(30_000);
    assert_eq!(shop.running("web"), ["one"]);
}

#[test]
fn a_server_that_exits_while_its_database_starts_is_retried_but_a_possible_migration_is_not() {
    for (ports, starts, result) in [
        (json!([{"target": 80}]), 3, "watched"),
        (json!([]), 2, "failed"),
    ] {
        let mut shop = Shop::new(1);
        shop.deploy(json!({
            "db": {"image": "db"},
            "web": {"image": "one", "ports": ports, "depends_on": {"db": {"condition": "service_started"}}},
        }));
        shop.bench.exit("web", 1);
        shop.run_for(30_000);
        assert_eq!((shop.starts.len(), shop.results()[0]), (starts, result));
    }
}

#[test]
fn the_crashes_of_a_client_beside_a_replaced_service_are_neither_evidence_nor_a_lasting_problem() {
    for (changes_client, failing_ms) in [(false, 0), (true, 9_000)] {
        let mut shop = settled(json!({"image": "web"}));
        for release in 0..5 {
            let web = format!("web:{}", if changes_client { release } else { 0 });
            shop.deploy(
                json!({"queue": {"image": format!("queue:{release}")}, "web": {"image": web}}),
            );
            shop.failing.extend((release > 0).then_some("web"));
            shop.run_for(failing_ms);
            shop.failing.clear();
            shop.run_for(2_000);
            assert_eq!(problems(&shop), []);
            shop.run_for(100_000);
        }
        assert_eq!(shop.results(), ["succeeded"; 6]);
    }
}

#[test]
fn a_worker_whose_short_runs_delay_its_restarts_is_kept_with_a_warning() {
    for (delay_ms, expected) in [(100, &[][..]), (60_000, &[Kind::ServiceStarting])] {
        let mut shop = settled(json!({"image": "one", "restart": "always"}));
        let at = shop.bench.now;
        shop.bench.report("web", 1, |status| {
            let container = status.container.as_mut().unwrap();
            container.state = ContainerState::Restarting {
                at: at.plus_ms(delay_ms),
            };
            container.exit = Some(Exit {
                code: 0,
                oom: false,
                error: None,
                unhealthy: false,
                at,
            });
        });
        assert_eq!(problems(&shop), expected);
    }
}

#[test]
fn a_container_that_has_never_been_healthy_gets_the_whole_timeout() {
    for update in [
        Value::Null,
        json!({"order": "start-first", "failure_action": "rollback"}),
    ] {
        for (image, result) in [("slow-90000", "succeeded"), ("slow-999000", "rolled back")] {
            let web = |image: &str| json!({"image": image, "deploy": {"update_config": update}});
            let mut shop = settled(web("slow-0"));
            shop.deploy(json!({"web": web(image)}));
            shop.run_for(85_000);
            assert_eq!(shop.results(), ["succeeded", "running"], "{update}");
            shop.run_for(90_000);
            assert_eq!(shop.results()[1], result, "{update}: {}", shop.reason(2));
        }
    }
}
