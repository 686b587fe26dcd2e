//! Revisions whose result changes after their services were ready, or after they had failed.

use super::*;

fn web(image: &str) -> Value {
    json!({"web": {"image": image}})
}

/// Returns a shop whose first revision has passed its watch.
fn established() -> Shop {
    let mut shop = Shop::new(1);
    shop.deploy(web("good"));
    shop.run_for(5_000);
    assert_eq!(shop.results(), ["watched"]);
    shop.run_for(60_000);
    assert_eq!(shop.results(), ["succeeded"]);
    shop
}

#[test]
fn a_release_that_crashes_after_it_was_ready_is_rolled_back() {
    for (image, ms) in [
        ("crash-1500", 20_000),
        ("crash-3000", 20_000),
        ("crash-50000", 160_000),
    ] {
        let mut shop = established();
        shop.deploy(web(image));
        shop.run_for(1_200);
        assert_eq!(shop.results(), ["succeeded", "watched"], "{image}");
        shop.run_for(ms);
        assert_eq!(
            shop.results(),
            ["succeeded", "rolled back", "watched"],
            "{image}"
        );
        assert!(
            shop.reason(2)
                .ends_with("times, and last exited with code 1")
        );
        assert_eq!(shop.running("web"), ["good"]);
    }
}

#[test]
fn a_crash_after_the_watch_changes_no_result() {
    let mut shop = established();
    shop.deploy(web("crash-70000"));
    shop.run_for(300_000);
    assert_eq!(shop.results(), ["succeeded", "succeeded"]);
}

#[test]
fn a_single_crash_only_prolongs_the_watch() {
    let mut shop = established();
    shop.deploy(web("new"));
    shop.run_for(50_000);
    shop.failing = vec!["web"];
    shop.run_for(0);
    shop.failing.clear();
    shop.run_for(50_000);
    assert_eq!(shop.results(), ["succeeded", "watched"]);
    shop.run_for(20_000);
    assert_eq!(shop.results(), ["succeeded", "succeeded"]);
}

#[test]
fn monitor_replaces_the_time_of_the_watch_and_is_not_part_of_the_timeout() {
    for (monitor, image, results) in [
        ("2s", "crash-5000", &["succeeded", "succeeded"][..]),
        (
            "3m",
            "crash-120000",
            &["succeeded", "rolled back", "succeeded"],
        ),
        ("3m", "new", &["succeeded", "succeeded"]),
    ] {
        let mut shop = established();
        shop.deploy(
            json!({"web": {"image": image, "deploy": {"update_config": {"monitor": monitor}}}}),
        );
        shop.run_for(200_000);
        assert_eq!(shop.results(), results, "{monitor} {image}");
    }
}

#[test]
fn a_plain_up_fails_without_a_rollback_and_is_no_target_of_one() {
    for ms in [7_000, 30_000] {
        let mut shop = established();
        shop.up(web("crash-3000"));
        shop.run_for(ms);
        shop.up(web("crash-3000:2"));
        shop.run_for(100_000);
        assert_eq!(shop.results(), ["succeeded", "failed", "failed"]);
        shop.roll_back();
        assert_eq!(shop.running("web"), ["good"]);
    }
}

#[test]
fn a_rollback_passes_a_release_that_was_replaced_before_it_could_crash() {
    let mut shop = established();
    shop.deploy(web("crash-5000"));
    shop.run_for(2_000);
    shop.deploy(json!({"web": {"image": "crash-5000"}, "other": {"image": "x"}}));
    shop.run_for(120_000);
    assert_eq!(
        shop.results(),
        [
            "succeeded",
            "failed",
            "rolled back",
            "rolled back",
            "succeeded"
        ]
    );
    assert_eq!(shop.running("web"), ["good"]);
}

#[test]
fn a_revision_that_becomes_healthy_late_is_restored() {
    let mut shop = Shop::new(1);
    shop.deploy(web("slow-120000"));
    shop.run_for(110_000);
    assert_eq!(shop.results(), ["failed"]);
    shop.run_for(15_000);
    assert_eq!(shop.results(), ["watched"]);
    shop.deploy(web("crash-0"));
    shop.run_for(10_000);
    assert_eq!(shop.running("web"), ["slow-120000"]);
}

#[test]
fn a_crash_loop_recovers_only_after_a_long_run_or_a_new_attempt() {
    for retries in [false, true] {
        let mut shop = Shop::new(1);
        shop.failing = vec!["web"];
        shop.deploy(web("good"));
        shop.run_for(30_000);
        while shop.running("web") == ["good"] {
            shop.run_for(1);
        }
        shop.failing.clear();
        if retries {
            shop.up(web("good"));
            assert_eq!(shop.bench.task("web", 1).generation, 2);
        }
        shop.run_for(5_000);
        assert_eq!(shop.results(), [if retries { "watched" } else { "failed" }]);
        shop.run_for(60_000);
        assert_ne!(shop.results(), ["failed"]);
    }
}

#[test]
fn a_release_that_stays_unhealthy_is_rolled_back_although_each_check_is_a_new_report() {
    let mut shop = established();
    shop.deploy(json!({"web": {"image": "new", "healthcheck": {"interval": "5s"}}}));
    shop.run_for(5_000);
    for failing_streak in 3..8 {
        assert_eq!(shop.results(), ["succeeded", "watched"]);
        let at = shop.bench.now;
        shop.bench.report("web", 1, |status| {
            status.at = at;
            status.container.as_mut().unwrap().health = Health::Unhealthy {
                failing_streak,
                output: String::new(),
            };
        });
        shop.run_for(if failing_streak < 7 { 4_000 } else { 10_000 });
    }
    assert_eq!(shop.reason(2), "`web` is unhealthy");
    assert_eq!(shop.running("web"), ["good"]);
}

#[test]
fn a_watch_does_not_end_while_health_checks_are_failing() {
    let mut shop = established();
    shop.deploy(web("slow-0"));
    shop.run_for(30_000);
    for (code, result) in [(1, "watched"), (0, "succeeded")] {
        let check = cluster::CheckResult {
            began_at: shop.bench.now,
            ended_at: shop.bench.now,
            code,
            output: String::new(),
        };
        shop.bench.report("web", 1, |status| {
            status.container.as_mut().unwrap().checks = vec![check.clone()];
        });
        shop.run_for(80_000);
        assert_eq!(shop.results(), ["succeeded", result]);
    }
}

#[test]
fn an_update_of_a_secret_continues_the_supervision_of_a_release() {
    use cluster::{FileDigests, ResourceAction, StackSpec, StoredFile};
    let key = || "secret/token".to_owned();
    let file = |digit: &str| StoredFile {
        digest: digit.repeat(64),
        size: 1,
        created_at: Timestamp(0),
    };
    let release = |image: &str| {
        let services = json!({"web": {"image": image}, "mailer": {"image": "x", "secrets": [{"source": "token"}]}});
        let project = json!({"name": "hello", "services": services, "secrets": {"token": {"external": true}}});
        let digests = FileDigests {
            secrets: [("token".to_owned(), key())].into(),
            ..FileDigests::default()
        };
        let spec = StackSpec::from_project(&serde_json::from_value(project).unwrap(), &digests);
        ApplyStack {
            rollout: Some(RolloutPolicy {
                timeout_ms: TIMEOUT_MS,
                rolls_back: true,
            }),
            ..ApplyStack::new(spec.unwrap())
        }
    };
    // The first update meets the rollout, and the second one the watch.
    for update_after_ms in [0, 5_000] {
        for (image, in_the_end) in [("crash-10000", "good"), ("new", "new")] {
            let mut shop = Shop::new(1);
            let create = ResourceAction::CreateFile {
                key: key(),
                file: file("1"),
            };
            shop.bench.apply(ChangeKind::SetResource(create)).unwrap();
            shop.apply(release("good"));
            shop.run_for(70_000);
            shop.apply(release(image));
            shop.run_for(update_after_ms);
            let update = ResourceAction::UpdateFile {
                key: key(),
                file: file("2"),
                author: String::new(),
            };
            shop.bench.apply(ChangeKind::SetResource(update)).unwrap();
            shop.run_for(200_000);
            assert_eq!(shop.running("web"), [in_the_end], "{:?}", shop.results());
        }
    }
}

#[test]
fn a_crash_loop_recovers_sooner_if_the_container_passes_its_first_health_check() {
    let mut shop = Shop::new(1);
    shop.deploy(web("sick-0"));
    shop.run_for(20_000);
    assert_eq!(shop.results(), ["failed"]);
    shop.is_repaired = true;
    shop.run_for(5_000);
    assert_eq!(shop.results(), ["failed"]);
    shop.run_for(7_000);
    assert_eq!(shop.results(), ["watched"]);
}
