//! Automatic rollbacks never take a user with the role `deploy` to a privileged revision.

use cluster::access::{Action, Credential, Role, User};

use super::*;

/// Returns a shop whose first revision is privileged, and which the user `ci` may deploy.
fn privileged() -> Shop {
    let mut shop = Shop::new(1);
    let rights = User {
        roles: [("hello".to_owned(), Role::Deploy)].into(),
        ..User::default()
    };
    let grant = Action::Grant {
        user: "ci".to_owned(),
        rights,
    };
    shop.bench
        .apply(ChangeKind::Access(Box::new(grant)))
        .unwrap();
    shop.up(json!({"web": {"image": "first", "cap_add": ["SYS_ADMIN"]}}));
    shop.run_for(70_000);
    shop
}

/// Returns whether `ci` may deploy without and with `--rollback`.
fn may_deploy(shop: &Shop) -> [bool; 2] {
    let state = &shop.bench.state;
    let caller = state
        .authenticate(&Credential::Name("ci".into()), shop.bench.now)
        .unwrap();
    [false, true].map(|rolls_back| {
        let mut request = request(json!({"web": {"image": "next"}}));
        request.rollout = Some(RolloutPolicy {
            timeout_ms: TIMEOUT_MS,
            rolls_back,
        });
        let result = state.admit_stack(&caller, caller.limited().unwrap(), &mut request);
        if let Err(refusal) = &result {
            assert!(
                refusal.to_string().contains("privileged in r1"),
                "{refusal}"
            );
        }
        result.is_ok()
    })
}

#[test]
fn a_user_gets_rollbacks_once_an_unprivileged_revision_has_passed_its_watch() {
    let mut shop = privileged();
    for image in ["second", "third", "fourth"] {
        shop.up(json!({"web": {"image": image}}));
        shop.run_for(40_000);
        assert_eq!(may_deploy(&shop), [true, false], "{image}");
    }
    shop.run_for(30_000);
    assert_eq!(may_deploy(&shop), [true, true]);
    shop.deploy(json!({"web": {"image": "fifth"}}));
    shop.run_for(5_000);
    assert_eq!(may_deploy(&shop), [true, true]);
}

#[test]
fn a_user_cannot_trigger_the_rollback_that_an_admin_has_asked_for() {
    let mut shop = privileged();
    shop.deploy(json!({"web": {"image": "second"}}));
    shop.run_for(5_000);
    assert_eq!(may_deploy(&shop), [false, false]);
    shop.run_for(60_000);
    assert_eq!(may_deploy(&shop), [true, true]);
}
