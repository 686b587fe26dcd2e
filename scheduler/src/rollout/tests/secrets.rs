//! Rollbacks after the rotation of a secret from a file.

use cluster::{FileDigests, StackSpec};

use super::*;

/// Returns a stack in which a database, a migration, a server and its route use one secret.
fn release(number: u32, web: &str, secret: &str) -> ApplyStack {
    let secrets = json!([{"source": "key"}]);
    let project = json!({"name": "hello", "secrets": {"key": {"file": "/key"}}, "services": {
        "db": {"image": "db", "secrets": secrets},
        "migrate": {"image": format!("job-0:{number}"), "secrets": secrets},
        "web": {
            "image": web,
            "secrets": secrets,
            "depends_on": {"migrate": {"condition": "service_completed_successfully"}},
            "x-routes": [{"host": "shop.test", "port": 80, "auth": {"basic": "key"}}],
        },
    }});
    let files = FileDigests {
        secrets: [("key".to_owned(), secret.to_owned())].into(),
        ..FileDigests::default()
    };
    let project = serde_json::from_value(project).unwrap();
    ApplyStack::new(StackSpec::from_project(&project, &files).unwrap())
}

fn assert_uses(shop: &Shop, secret: &str) {
    for service in ["db", "web"] {
        assert_eq!(shop.bench.task(service, 1).spec.files[0].digest, secret);
    }
    let web = shop.bench.state.service(&key("web")).unwrap();
    assert_eq!(web.spec.routes()[0].users.as_deref(), Some(secret));
}

#[test]
fn a_manual_rollback_passes_over_a_rotation_and_keeps_it() {
    for releases in [
        vec![release(2, "two", "leaked"), release(2, "two", "new")],
        vec![release(2, "two", "new")],
        vec![
            release(2, "crash-0", "leaked"),
            release(2, "crash-0", "new"),
        ],
    ] {
        let mut shop = Shop::new(1);
        for request in [release(1, "one", "leaked")].into_iter().chain(releases) {
            shop.apply(request);
            shop.run_for(70_000);
        }
        shop.starts.clear();
        shop.roll_back();
        shop.run_for(70_000);
        assert_eq!(shop.starts, ["web one"]);
        assert_uses(&shop, "new");
        assert_eq!(shop.history().newest().unwrap().change, "same as r1");
    }
}

#[test]
fn an_automatic_rollback_undoes_the_rotation_that_broke_a_service() {
    let mut shop = Shop::new(1);
    shop.apply(release(1, "one", "good"));
    shop.run_for(70_000);
    let rollout = Some(RolloutPolicy {
        timeout_ms: TIMEOUT_MS,
        rolls_back: true,
    });
    shop.apply(ApplyStack {
        rollout,
        ..release(1, "one", "wrong")
    });
    shop.failing = vec!["web"];
    shop.run_for(30_000);
    assert_eq!(shop.results()[1], "rolled back");
    assert_uses(&shop, "good");
    assert_eq!(shop.history().newest().unwrap().change, "same as r1");
}
