//! Rollouts beside faults that they did not cause, and failovers.

use cluster::Availability;

use super::*;
use crate::testing::lose;

fn with_mailer(web: &str) -> Value {
    json!({"web": {"image": web}, "mailer": {"image": "mailer"}})
}

fn settled(nodes: u64, services: Value) -> Shop {
    let mut shop = Shop::new(nodes);
    shop.deploy(services);
    shop.run_for(65_000);
    assert_eq!(shop.results(), ["succeeded"]);
    shop
}

#[test]
fn a_service_that_was_already_failing_does_not_count() {
    let mut shop = settled(1, with_mailer("one"));
    shop.failing = vec!["mailer"];
    shop.run_for(5_000);
    for web in ["two", "three"] {
        shop.deploy(with_mailer(web));
        shop.run_for(1_200);
    }
    shop.run_for(100_000);
    assert_eq!(shop.results(), ["succeeded"; 3]);
    assert!(shop.history().excused().contains("mailer"));

    shop.deploy(with_mailer("crash-3000"));
    shop.run_for(100_000);
    assert_eq!(shop.results()[3..], ["rolled back", "succeeded"]);
    assert_eq!(shop.running("web"), ["three"]);
}

#[test]
fn an_unchanged_service_that_a_release_breaks_counts() {
    let mut shop = settled(1, with_mailer("one"));
    shop.deploy(with_mailer("two"));
    shop.failing = vec!["mailer"];
    shop.run_for(20_000);
    assert!(shop.reason(2).starts_with("`mailer`"));
    assert_eq!(shop.running("web"), ["one"]);
}

#[test]
fn a_rollout_waits_for_a_dependency_that_was_already_failing() {
    let services = |web: &str| {
        json!({
            "db": {"image": "slow-0"},
            "web": {"image": web, "depends_on": {"db": {"condition": "service_healthy"}}},
        })
    };
    let mut shop = settled(1, services("one"));
    shop.failing = vec!["db"];
    shop.bench.report("db", 1, |status| {
        status.container.as_mut().unwrap().health = Health::Unhealthy {
            failing_streak: 3,
            output: String::new(),
        };
    });
    shop.run_for(3_000);
    shop.deploy(services("two"));
    shop.bench.report("db", 1, |status| {
        status.container.as_mut().unwrap().health = Health::Unhealthy {
            failing_streak: 3,
            output: String::new(),
        };
    });
    shop.run_for(2 * TIMEOUT_MS);
    assert_eq!(
        shop.reason(2),
        "paused because `web` needs `db`, which was already failing"
    );
    assert_eq!(shop.running("web"), ["one"]);
    shop.failing.clear();
    shop.run_for(5_000);
    assert_eq!(shop.results(), ["succeeded", "watched"]);
}

#[test]
fn a_lost_database_pauses_a_rollout_or_its_watch_until_it_returns() {
    for ready_ms in [0, 10_000] {
        let services = |web: &str| {
            let mut db = database();
            db["deploy"] = placed("==b");
            json!({"db": db, "web": {"image": web, "deploy": placed("==a")}})
        };
        let mut shop = settled(2, services("one"));
        shop.deploy(services("two"));
        shop.run_for(ready_ms);
        lose(&mut shop.bench, 2);
        shop.failing = vec!["web"];
        shop.run_for(3 * TIMEOUT_MS);
        assert_eq!(shop.results(), ["succeeded", "running"]);
        shop.failing.clear();
        shop.bench.node(2, |_| {});
        shop.run_for(70_000);
        assert_eq!(shop.results(), ["succeeded", "succeeded"]);
        assert_eq!(shop.running("web"), ["two"]);
    }
}

#[test]
fn data_on_a_removed_node_delays_a_rollout_but_excuses_no_impossible_spec() {
    let services = |web: Value| json!({"db": database(), "web": web});
    let impossible = json!({"image": "two", "deploy": placed("==none")});
    for waited_ms in [0, 70_000] {
        for (web, is_good) in [(json!({"image": "two"}), true), (impossible.clone(), false)] {
            let mut shop = settled(3, services(json!({"image": "one"})));
            let node = shop.node_of("db");
            lose(&mut shop.bench, node);
            shop.remove_node(node);
            shop.run_for(waited_ms);
            shop.deploy(services(web));
            shop.run_for(3 * TIMEOUT_MS);
            shop.forget_volume();
            shop.run_for(70_000);
            let (result, image) = match is_good {
                true => ("succeeded", "two"),
                false => ("rolled back", "one"),
            };
            assert_eq!(
                shop.results()[..2],
                ["succeeded", result],
                "{}",
                shop.reason(2)
            );
            assert_eq!(shop.running("web"), [image]);
        }
    }
}

#[test]
fn a_node_that_is_down_delays_a_rollout_but_excuses_no_crash() {
    for (web, result) in [("two", "running"), ("crash-0", "rolled back")] {
        let mut shop = settled(2, json!({"web": {"image": "one"}}));
        lose(&mut shop.bench, 2);
        shop.deploy(
            json!({"web": {"image": web}, "worker": {"image": "x", "deploy": placed("==b")}}),
        );
        shop.run_for(3 * TIMEOUT_MS);
        assert_eq!(shop.results()[1], result);
        shop.bench.node(2, |_| {});
        shop.run_for(70_000);
        assert_eq!(shop.results().last(), Some(&"succeeded"));
    }
}

#[test]
fn a_rollout_gets_its_time_again_if_no_leader_ran_at_its_deadline() {
    let mut shop = settled(1, with_mailer("one"));
    shop.deploy(with_mailer("two"));
    shop.bench.report("web", 1, |status| {
        status.container.as_mut().unwrap().health = Health::Starting
    });
    shop.bench.now = shop.bench.now.plus_ms(10 * TIMEOUT_MS);
    shop.run_for(TIMEOUT_MS / 2);
    assert_eq!(shop.results(), ["succeeded", "running"]);
    shop.run_for(TIMEOUT_MS);
    assert_eq!(shop.results()[1], "rolled back");
}

#[test]
fn a_failover_needs_only_one_ready_replica_of_a_dependency() {
    let after = |service: &str| json!({service: {"condition": "service_started"}});
    let mut db = database();
    db["deploy"] = placed("==b");
    let mut shop = settled(
        2,
        json!({
            "db": db,
            "web": {"image": "web", "scale": 2, "depends_on": after("db")},
            "proxy": {"image": "proxy", "scale": 2, "depends_on": after("web")},
        }),
    );
    lose(&mut shop.bench, 2);
    shop.run_for(1_000);
    assert_eq!(shop.running("web"), ["web"]);
    assert_eq!(shop.running("proxy"), ["proxy"; 2]);
}

#[test]
fn a_rollout_resumes_only_when_a_stopped_dependency_has_warmed_up() {
    let services = |web: &str| json!({"db": {"image": "db"}, "web": {"image": web, "depends_on": {"db": {"condition": "service_started"}}}});
    let set_run = |shop: &mut Shop, action| {
        shop.bench
            .apply(ChangeKind::SetRun {
                services: vec![key("db")],
                action,
            })
            .unwrap();
    };
    let mut shop = settled(1, services("one"));
    shop.deploy(services("two"));
    shop.run_for(5_000);
    set_run(&mut shop, cluster::RunAction::Stop(Default::default()));
    shop.failing = vec!["web"];
    shop.run_for(30_000);
    assert_eq!(
        shop.reason(2),
        "paused because `db` is stopped; run `orc start db`"
    );
    set_run(&mut shop, cluster::RunAction::Start);
    shop.run_for(9_000);
    shop.failing.clear();
    shop.run_for(80_000);
    assert_eq!(shop.results(), ["succeeded", "succeeded"]);
}

#[test]
fn a_second_commit_does_not_excuse_a_service_that_the_first_one_broke() {
    let mut shop = settled(1, with_mailer("one"));
    shop.deploy(with_mailer("two"));
    shop.run_for(15_000);
    shop.failing = vec!["mailer"];
    shop.run_for(3_000);
    shop.deploy(with_mailer("three"));
    shop.run_for(100_000);
    assert_eq!(
        shop.results(),
        ["succeeded", "failed", "rolled back", "succeeded"]
    );
    assert_eq!(shop.running("web"), ["one"]);
}

#[test]
fn a_second_up_excuses_only_a_service_that_no_change_has_broken() {
    for (mailer, result, target) in [("crash-1000", "failed", 1), ("mailer", "succeeded", 3)] {
        let mut shop = settled(1, with_mailer("one"));
        shop.failing = vec!["mailer"];
        shop.run_for(5_000);
        for web in ["one:2", "two", "three"] {
            shop.up(json!({"web": {"image": web}, "mailer": {"image": mailer}}));
            shop.run_for(70_000);
        }
        assert_eq!(shop.results()[1..3], [result; 2]);
        assert_eq!(shop.history().rollback_target().unwrap().number, target);
    }
}

#[test]
fn the_monitor_time_of_an_unchanged_service_does_not_hide_its_crashes() {
    let services = |web: &str| {
        let mut services = with_mailer(web);
        services["mailer"]["deploy"] = json!({"update_config": {"monitor": "5s"}});
        services
    };
    let mut shop = settled(1, services("one"));
    shop.deploy(services("two"));
    shop.run_for(10_000);
    shop.failing = vec!["mailer"];
    shop.run_for(20_000);
    assert_eq!(shop.running("web"), ["one"]);
}

#[test]
fn a_watch_starts_again_when_the_node_of_the_release_returns() {
    for (failing, result) in [(vec![], "succeeded"), (vec!["db"], "rolled back")] {
        let services = |image: &str| {
            let mut db = database();
            db["image"] = image.into();
            db["deploy"] = placed("==b");
            json!({"db": db})
        };
        let mut shop = settled(2, services("one"));
        shop.deploy(services("two"));
        shop.run_for(5_000);
        lose(&mut shop.bench, 2);
        shop.run_for(200_000);
        assert_eq!(shop.results(), ["succeeded", "watched"]);
        shop.bench.node(2, |_| {});
        shop.run_for(30_000);
        shop.failing = failing;
        shop.run_for(40_000);
        assert_eq!(shop.results()[1], result);
    }
}

#[test]
fn restarting_a_dependency_excuses_only_the_crashes_until_it_is_back() {
    let services = |web: &str| json!({"db": {"image": "db"}, "web": {"image": web, "depends_on": {"db": {"condition": "service_started"}}}});
    for (failing_ms, result) in [(9_000, "succeeded"), (30_000, "rolled back")] {
        let mut shop = settled(1, services("one"));
        shop.deploy(services("two"));
        shop.run_for(5_000);
        let restart = ChangeKind::SetRun {
            services: vec![key("db")],
            action: cluster::RunAction::Restart(Default::default()),
        };
        shop.bench.apply(restart).unwrap();
        shop.failing = vec!["web"];
        shop.run_for(failing_ms);
        shop.failing.clear();
        shop.run_for(100_000);
        assert_eq!(shop.results()[1], result);
    }
}

#[test]
fn a_release_waits_for_the_drained_node_that_has_its_data() {
    let services = |image: &str| {
        let mut db = database();
        db["image"] = image.into();
        json!({"db": db})
    };
    let mut shop = settled(2, services("one"));
    let node = shop.node_of("db");
    shop.bench.set_node(node, Availability::Drained, &[]);
    shop.deploy(services("two"));
    shop.run_for(2 * TIMEOUT_MS);
    assert!(shop.reason(2).contains("is drained"), "{}", shop.reason(2));
    assert_eq!(shop.running("db"), ["one"]);
    shop.bench.set_node(node, Availability::Active, &[]);
    shop.run_for(70_000);
    assert_eq!(shop.results(), ["succeeded", "succeeded"]);
}

#[test]
fn a_drained_node_is_no_excuse_for_a_release_that_fits_nowhere() {
    let mut shop = settled(2, json!({"web": {"image": "one"}}));
    shop.bench.set_node(2, Availability::Drained, &[]);
    let placement = json!({"constraints": ["node.labels.typo==true"]});
    shop.deploy(json!({"web": {"image": "two", "deploy": {"placement": placement}}}));
    shop.run_for(2 * TIMEOUT_MS);
    assert_eq!(shop.results()[1], "rolled back");
}

#[test]
fn a_drain_moves_a_server_but_lets_a_job_finish() {
    for (mode, starts) in [("replicated", 2), ("replicated-job", 1)] {
        let mut shop = Shop::new(2);
        shop.up(json!({"work": {"image": "job-30000", "deploy": {"mode": mode}}}));
        shop.bench
            .set_node(shop.node_of("work"), Availability::Drained, &[]);
        shop.run_for(40_000);
        assert_eq!(shop.starts.len(), starts, "{mode}");
    }
}

#[test]
fn a_service_that_waits_forever_hides_no_crash_loop() {
    let mut shop = Shop::new(1);
    shop.up(json!({
        "db": {"image": "slow-999000"},
        "app": {"image": "app", "depends_on": {"db": {"condition": "service_healthy"}}},
        "worker": {"image": "crash-14000", "restart": "always"},
    }));
    shop.run_for(60_000);
    let restart = ChangeKind::SetRun {
        services: vec![key("app")],
        action: cluster::RunAction::Restart(Default::default()),
    };
    shop.bench.apply(restart).unwrap();
    shop.run_for(120_000);
    let Bench { state, now, .. } = &shop.bench;
    let condition = state.replica(shop.bench.task("worker", 1)).condition(*now);
    assert!(condition.is_failing(), "{condition:?}");
}
