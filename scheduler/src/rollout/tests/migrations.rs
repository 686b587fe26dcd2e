//! Migrations are not interrupted, repeated, or run twice at the same time.

use cluster::{MembershipAction, NodeId, RunAction};

use super::*;
use crate::testing::lose;

/// Returns a stack whose `web` waits for the migration with this name.
fn release(name: &str, migration: &str, web: &str) -> Value {
    json!({
        "db": {"image": "db"},
        name: {"image": migration, "depends_on": {"db": {"condition": "service_started"}}},
        "web": {"image": web, "depends_on": {name: {"condition": "service_completed_successfully"}}},
    })
}

fn with_steps(image: &str) -> Value {
    json!({"web": {"image": image, "scale": 2, "pre_start": [{"command": ["migrate"]}], "deploy": {"update_config": {}}}})
}

fn established(nodes: u64, services: Value) -> Shop {
    let mut shop = Shop::new(nodes);
    shop.deploy(services);
    shop.run_for(70_000);
    assert_eq!(shop.results(), ["succeeded"]);
    shop.starts.clear();
    shop
}

fn first_release(nodes: u64) -> Shop {
    established(nodes, release("migrate", "job-0:1", "one"))
}

#[test]
fn a_newer_revision_waits_for_a_running_migration_and_spares_its_database() {
    for name in ["migrate", "renamed"] {
        let mut shop = first_release(2);
        shop.deploy(release("migrate", "job-500000:2", "two"));
        let mut third = release(name, "job-0:3", "three");
        third["db"]["image"] = "db:2".into();
        shop.deploy(third);
        shop.run_for(490_000);
        assert_eq!(shop.starts, ["migrate job-500000:2"]);
        assert_eq!(shop.reason(3), "waiting for the migration of `migrate`");
        assert_eq!(shop.running("web"), ["one"]);
        shop.run_for(15_000);
        assert_eq!(
            shop.starts[1..],
            ["db db:2", &format!("{name} job-0:3"), "web three"]
        );
        assert_eq!(shop.results(), ["succeeded", "replaced", "watched"]);
    }
}

#[test]
fn a_server_that_becomes_a_migration_is_replaced() {
    let mut shop = established(1, json!({"migrate": {"image": "server"}}));
    shop.deploy(release("migrate", "job-0", "one"));
    assert_eq!(shop.running("web"), ["one"]);
}

fn set_run(shop: &mut Shop, services: &[&str], action: RunAction) {
    let services = services.iter().map(|name| key(name)).collect();
    shop.bench
        .apply(ChangeKind::SetRun { services, action })
        .unwrap();
    shop.run_for(15_000);
}

fn stop(shop: &mut Shop, services: &[&str]) {
    set_run(shop, services, RunAction::Stop(Default::default()));
}

#[test]
fn stopping_a_migration_fails_its_revision() {
    for services in [&["migrate"][..], &["db", "migrate", "web"]] {
        let mut shop = first_release(1);
        shop.deploy(release("migrate", "job-500000:2", "two"));
        stop(&mut shop, services);
        assert_eq!(shop.results()[1], "rolled back");
        assert_eq!(shop.reason(2), "the migration of `migrate` was stopped");
        assert!(services.iter().all(|name| shop.running(name).is_empty()));
        shop.deploy(release("migrate", "job-0:3", "three"));
        assert_eq!(shop.running("web"), ["three"]);
    }
    let mut shop = established(1, with_steps("steps-0:1"));
    shop.deploy(with_steps("steps-500000:2"));
    stop(&mut shop, &["web"]);
    assert_eq!(shop.results()[1], "rolled back");
    set_run(&mut shop, &["web"], RunAction::Start);
    assert_eq!(shop.running("web"), ["steps-0:1"; 2]);
}

#[test]
fn stopping_an_earlier_migration_only_pauses_the_revision_that_waits_for_it() {
    for action in [RunAction::Start, RunAction::Restart(Default::default())] {
        let mut shop = first_release(1);
        shop.deploy(release("migrate", "job-500000:2", "two"));
        shop.deploy(release("migrate", "job-0:3", "three"));
        stop(&mut shop, &["migrate"]);
        assert_eq!(
            shop.reason(3),
            "paused because `migrate` is stopped; run `orc start migrate`"
        );
        set_run(&mut shop, &["migrate"], action);
        assert_eq!(shop.results(), ["succeeded", "replaced", "watched"]);
        assert_eq!(shop.running("web"), ["three"]);
    }
}

#[test]
fn a_rollback_does_not_run_the_old_migration_again() {
    for is_automatic in [true, false] {
        let mut shop = first_release(1);
        shop.deploy(release(
            "migrate",
            "job-0:2",
            if is_automatic { "crash-3000" } else { "two" },
        ));
        shop.run_for(100_000);
        if !is_automatic {
            shop.roll_back();
            shop.run_for(70_000);
        }
        assert_eq!(shop.starts[2..], ["web one"]);
        assert_eq!(shop.results().last(), Some(&"succeeded"));
        shop.up(release("migrate", "job-0:3", "three"));
        assert_eq!(shop.starts[3..], ["migrate job-0:3", "web three"]);
    }
}

#[test]
fn a_migration_on_a_lost_node_runs_nowhere_else_until_that_node_is_removed() {
    let mut shop = Shop::new(3);
    crate::testing::found_cluster(&mut shop.bench);
    let mut services = release("migrate", "job-5000", "one");
    (services["db"]["deploy"], services["migrate"]["deploy"]) = (placed("==a"), placed("!=a"));
    shop.deploy(services.clone());
    let node = shop.node_of("migrate");
    lose(&mut shop.bench, node);
    shop.run_for(2 * TIMEOUT_MS);
    services["migrate"]["image"] = "job-5000:2".into();
    shop.deploy(services);
    shop.run_for(2 * TIMEOUT_MS);
    assert_eq!(shop.starts, ["db db", "migrate job-5000"]);
    assert!(
        shop.bench
            .waits()
            .contains("the migration may still be running there")
    );
    shop.remove_node(node);
    shop.run_for(10_000);
    assert_eq!(shop.starts[2..], ["migrate job-5000:2", "web one"]);
}

#[test]
fn all_replicas_wait_for_the_steps_of_the_first_which_no_revision_interrupts() {
    let mut shop = established(2, with_steps("steps-1000:1"));
    shop.deploy(with_steps("steps-300000:2"));
    shop.run_for(1_000);
    shop.deploy(with_steps("steps-1000:3"));
    shop.run_for(290_000);
    assert_eq!(shop.running("web"), ["steps-1000:1"]);
    shop.run_for(30_000);
    assert_eq!(
        shop.starts,
        ["web steps-300000:2", "web steps-1000:3", "web steps-1000:3"]
    );
}

#[test]
fn neither_a_rollback_nor_a_failover_repeats_shared_steps() {
    let has_steps = |shop: &Shop| !shop.bench.task("web", 1).spec.compose.pre_start.is_empty();
    let mut shop = established(2, with_steps("steps-1000:1"));
    shop.deploy(with_steps("steps-1000:2"));
    shop.run_for(70_000);
    assert!(has_steps(&shop));
    let node = shop.node_of("web");
    lose(&mut shop.bench, node);
    shop.run_for(0);
    assert_eq!(shop.running("web"), ["steps-1000:2"; 2]);
    assert!(!has_steps(&shop));
    shop.roll_back();
    shop.run_for(10_000);
    assert_eq!(shop.running("web"), ["steps-1000:1"; 2]);
    assert!(!has_steps(&shop));
    shop.deploy(with_steps("steps-1000:3"));
    shop.run_for(10_000);
    assert!(has_steps(&shop));
}

#[test]
fn resuming_a_rollout_does_not_repeat_shared_steps() {
    let services = |image: &str| {
        let mut services = with_steps(image);
        services["db"] = json!({"image": "db"});
        services["web"]["depends_on"] = json!({"db": {"condition": "service_started"}});
        services
    };
    let mut shop = established(1, services("steps-1000:1"));
    shop.deploy(services("steps-1000:2"));
    shop.run_for(10_000);
    shop.failing = vec!["web"];
    stop(&mut shop, &["db"]);
    shop.bench.report("web", 1, |status| {
        status.container.as_mut().unwrap().state = ContainerState::Exited;
    });
    shop.failing.clear();
    set_run(&mut shop, &["db"], RunAction::Start);
    let task = shop.bench.task("web", 1);
    assert_eq!(task.generation, 2);
    assert!(task.spec.compose.pre_start.is_empty());
}

#[test]
fn a_migration_whose_start_hangs_on_a_lost_node_gets_no_second_copy() {
    let mut shop = Shop::new(2);
    shop.up(with_steps("steps-5000"));
    shop.bench.report("web", 1, |status| {
        status.generation = 1;
        status.problem = Some(cluster::Problem {
            message: "starting the container is slow".to_owned(),
            retry_at: None,
        });
    });
    let node = shop.node_of("web");
    lose(&mut shop.bench, node);
    shop.run_for(30_000);
    assert_eq!(shop.starts, [""; 0]);
    assert_eq!(shop.bench.state.tasks_in_slot(&key("web"), 1).count(), 1);
    assert!(
        shop.bench
            .waits()
            .contains("the migration may still be running there")
    );
}

#[test]
fn the_old_release_survives_a_crash_and_a_restart_during_the_migration() {
    let mut shop = first_release(1);
    shop.up(release("migrate", "job-500000:2", "two"));
    shop.failing = vec!["web"];
    shop.run_for(0);
    shop.failing.clear();
    set_run(&mut shop, &["web"], RunAction::Restart(Default::default()));
    assert_eq!(shop.running("web"), ["one"]);
}

#[test]
fn a_restart_does_not_run_the_old_steps_beside_the_new_ones() {
    let services = |image: &str| {
        let mut services = with_steps(image);
        services["web"]["deploy"]["update_config"]["order"] = "start-first".into();
        services
    };
    let mut shop = established(1, services("steps-1000:1"));
    shop.deploy(services("steps-500000:2"));
    set_run(&mut shop, &["web"], RunAction::Restart(Default::default()));
    let tasks = shop.bench.state.tasks_in_slot(&key("web"), 1);
    let with_steps = tasks.filter(|task| task.spec.has_shared_pre_start());
    assert_eq!(Vec::from_iter(with_steps.map(image)), ["steps-500000:2"]);
    assert_eq!(shop.running("web"), ["steps-1000:1"; 2]);
}

#[test]
fn a_replica_that_moves_before_its_first_start_still_waits_for_the_migration() {
    let mut shop = Shop::new(2);
    shop.deploy(release("migrate", "job-500000", "one"));
    let task = shop.bench.task("web", 1);
    let first = task.id;
    let moves = MembershipAction::MoveTasks(vec![(first, Some(NodeId(3 - task.node.0)))]);
    shop.bench.apply(ChangeKind::Membership(moves)).unwrap();
    shop.run_for(10_000);
    assert_ne!(shop.bench.task("web", 1).id, first);
    assert!(shop.running("web").is_empty());
}

#[test]
fn the_old_release_starts_elsewhere_if_its_node_fails_during_the_migration() {
    for order in ["stop-first", "start-first"] {
        let services = |migration: &str, web: &str| {
            let mut services = release("migrate", migration, web);
            services["db"]["deploy"] = placed("==a");
            services["migrate"]["deploy"] = placed("==a");
            services["web"]["deploy"] = placed("!=a");
            services["web"]["deploy"]["update_config"] = json!({"order": order});
            services
        };
        let mut shop = established(3, services("job-0:1", "one"));
        shop.deploy(services("job-500000:2", "two"));
        let node = shop.node_of("web");
        lose(&mut shop.bench, node);
        shop.run_for(1_000);
        assert_eq!(shop.running("web"), ["one"], "{order}");
        shop.run_for(600_000);
        assert_eq!(shop.starts, ["migrate job-500000:2", "web one", "web two"]);
        assert_eq!(shop.results(), ["succeeded"; 2]);
        assert!(shop.bench.state.has_exact_lookup());
    }
}

#[test]
fn a_migration_runs_again_only_if_its_database_starts_without_its_data() {
    for (is_lost, starts) in [(true, &["db db", "migrate job-0"][..]), (false, &[])] {
        let mut services = release("migrate", "job-0", "one");
        services["db"] = database();
        let mut shop = established(2, services);
        if is_lost {
            let node = shop.node_of("db");
            lose(&mut shop.bench, node);
            shop.run_for(10_000);
        }
        shop.forget_volume();
        shop.run_for(10_000);
        shop.starts.retain(|start| start != "web one");
        assert_eq!(shop.starts, starts);
    }
}

#[test]
fn a_rollback_runs_a_setup_service_again_but_no_possible_migration() {
    let mount = |read_only: bool| json!([{"type": "volume", "source": "data", "target": "/data", "read_only": read_only}]);
    let needs_database = json!({"db": {"condition": "service_started"}});
    for (is_read_only, depends_on, choice, runs) in [
        (true, json!({}), None, true),
        (false, json!({}), None, false),
        (true, needs_database.clone(), None, false),
        (false, needs_database, Some("run"), true),
        (true, json!({}), Some("skip"), false),
    ] {
        let services = |job: &str, web: &str| {
            let mut services = release("assets", job, web);
            services["assets"]["depends_on"] = depends_on.clone();
            services["assets"]["volumes"] = mount(false);
            services["web"]["volumes"] = mount(is_read_only);
            services
        };
        let mut shop = established(1, services("job-0:1", "one"));
        let mut broken = services("job-0:2", "crash-3000");
        if let Some(choice) = choice {
            broken["assets"]["x-on-rollback"] = choice.into();
        }
        shop.deploy(broken);
        shop.run_for(100_000);
        let expected = &["assets job-0:1", "web one"][usize::from(!runs)..];
        assert_eq!(shop.starts[2..], *expected, "{depends_on} {choice:?}");
    }
}

#[test]
fn a_migration_that_mounts_the_project_is_no_setup_service() {
    for (written, runs) in [("/shop", false), ("/shop/conf", true)] {
        let services = |job: &str, web: &str| {
            let mut services = release("once", job, web);
            services["once"]["depends_on"] = json!({});
            services["once"]["volumes"] =
                json!([{"type": "bind", "source": written, "target": "/app"}]);
            services["web"]["volumes"] = json!([{"type": "bind", "source": "/shop/conf", "target": "/conf", "read_only": true}]);
            services
        };
        let mut shop = established(1, services("job-0:1", "one"));
        shop.deploy(services("job-0:2", "crash-3000"));
        shop.run_for(100_000);
        assert_eq!(shop.starts.contains(&"once job-0:1".to_owned()), runs);
    }
}

#[test]
fn a_rollback_after_down_migrates_only_a_database_that_has_lost_its_data() {
    let plain = json!({"image": "db"});
    // The second column says whether the database has written to an anonymous volume, if it has one.
    for (db, has_written, runs) in [
        (database(), None, false),
        (plain.clone(), None, true),
        (plain.clone(), Some(true), false),
        (plain, Some(false), true),
    ] {
        let services = |migration: &str, web: &str| {
            let mut services = release("migrate", migration, web);
            services["db"] = db.clone();
            services
        };
        let mut shop = established(1, services("job-0:1", "one"));
        if let Some(has_written) = has_written {
            shop.bench.report("db", 1, |status| {
                let name = cluster::anonymous_name(&key("db"), 1, 0, "/data");
                status.volumes = [cluster::VolumeName(name)].into();
                status.data.get_or_insert_default().has_written = has_written;
            });
        }
        shop.deploy(services("job-0:2", "crash-3000"));
        shop.run_for(1_000);
        let down = ChangeKind::RemoveStack {
            stack: key("").stack,
            volumes: false,
            only: None,
            stop_options: Default::default(),
        };
        shop.bench.apply(down).unwrap();
        shop.run_for(1_000);
        let history = shop.history();
        let note = RevisionNote::automatic_rollback(String::new());
        shop.apply(history.restore(&key("").stack, &history.revisions[0], note));
        shop.run_for(1_000);
        assert_eq!(shop.starts.contains(&"migrate job-0:1".to_owned()), runs);
        assert_eq!(shop.running("web"), ["one"]);
    }
}
