//! The permissions and the confinement of stacks: handovers, admins, and the upgrade from cluster version 0.4.

use std::sync::Arc;

use super::restricted::site;
use super::users::{caller, change, deploy_as, grant};
use crate::access::{Action, Role, StackChange, User};
use crate::apply::fixtures::*;
use crate::{ClusterVersion, ServiceSpec};

fn name(stack: &str) -> StackName {
    StackName(stack.to_owned())
}

/// Returns the spec that the next container of `web` would have.
pub(super) fn spec_of_new_task(state: &State, stack: &str) -> Arc<ServiceSpec> {
    let mut spec = state.stacks[&name(stack)].services["web"].spec.clone();
    state.confine_task(&name(stack), &mut spec);
    spec
}

fn permits(state: &State, stack: &str) -> String {
    Vec::from_iter(
        state
            .rights_of(&name(stack))
            .permits()
            .map(ToString::to_string),
    )
    .join(" ")
}

fn change_stack(state: &mut State, stack: &str, stack_change: StackChange) {
    change(
        state,
        Action::Stack {
            stack: name(stack),
            change: stack_change,
        },
    )
    .unwrap();
}

fn give(state: &mut State, user: &str, permit: &str) {
    let rights = User {
        permits: [permit.parse().unwrap()].into(),
        ..User::default()
    };
    change(
        state,
        Action::Grant {
            user: user.to_owned(),
            rights,
        },
    )
    .unwrap();
}

fn routed(stack: &str, image: &str, host: &str) -> ApplyStack {
    one_service(stack, json!({"image": image, "x-routes": [host]}))
}

fn mounting(path: &str) -> ApplyStack {
    one_service(
        "blog",
        json!({"image": "a", "volumes": [{"type": "bind", "source": path, "target": "/x"}]}),
    )
}

#[test]
fn a_stack_that_is_handed_over_keeps_what_it_uses_and_gets_nothing_more() {
    let mut state = site();
    up(&mut state, routed("blog", "a", "blog.test")).unwrap();
    change(&mut state, grant("ci", Role::Deploy, "blog")).unwrap();
    assert_eq!(permits(&state, "blog"), "domain:blog.test host:services");
    let spec = spec_of_new_task(&state, "blog");
    assert!(spec.is_confined() && !spec.is_kept_from_host());
    assert_eq!(
        deploy_as(&mut state, "ci", routed("blog", "b", "blog.test")),
        ""
    );
    let refusal = deploy_as(&mut state, "ci", routed("blog", "b", "shop.test"));
    assert!(
        refusal.ends_with("`orc access grant --stack blog domain:shop.test`"),
        "{refusal}"
    );
}

#[test]
fn a_host_path_needs_a_grant_and_root_access_has_none() {
    for (path, hint) in [
        ("/srv/blog", "--stack blog path:/srv/blog`"),
        ("/var/run/docker.sock", "without that access"),
    ] {
        let mut state = site();
        up(&mut state, mounting(path)).unwrap();
        change(&mut state, grant("ci", Role::Deploy, "blog")).unwrap();
        let refusal = deploy_as(&mut state, "ci", mounting(path));
        assert!(
            refusal.contains(hint) && !state.is_confined(&name("blog")),
            "{refusal}"
        );
        if let Ok(permit) = format!("path:{path}").parse() {
            change_stack(&mut state, "blog", StackChange::Grant([permit].into()));
            assert_eq!(deploy_as(&mut state, "ci", mounting(path)), "");
            assert_ne!(deploy_as(&mut state, "ci", mounting("/srv/blog/inner")), "");
            let outer = StackChange::Grant(["path:/srv".parse().unwrap()].into());
            assert!(
                change(
                    &mut state,
                    Action::Stack {
                        stack: name("wiki"),
                        change: outer
                    }
                )
                .is_err()
            );
        }
        assert_eq!(state.is_confined(&name("blog")), path == "/srv/blog");
    }
}

#[test]
fn a_reserved_name_covers_no_tag_that_another_stack_has_built() {
    let mut state = site();
    let built = json!({"image": "blog-web:old", "build": {"context": "."}});
    up(&mut state, one_service("wiki", built)).unwrap();
    change(&mut state, grant("ci", Role::Deploy, "blog")).unwrap();
    let names = ["blog-web", "blog-api"].map(crate::Permit::for_build);
    change_stack(&mut state, "blog", StackChange::ReserveImages(names.into()));
    let (given, _) = state.image_lists(&caller(&state, "ci"));
    let is_given = |image| given.iter().any(|prefix| crate::is_below(image, prefix));
    let images = ["blog-api:dev", "blog-api/other", "blog-web:old"];
    assert_eq!(images.map(is_given), [true, false, false]);
}

#[test]
fn an_admin_keeps_the_confinement_until_lifting_it() {
    let mut state = site();
    change(&mut state, grant("ci", Role::Deploy, "blog")).unwrap();
    assert_eq!(
        deploy_as(&mut state, "ci", one_service("blog", json!({"image": "a"}))),
        ""
    );
    up(&mut state, one_service("blog", json!({"image": "a"}))).unwrap();
    assert_eq!(state.histories[&name("blog")].revisions.len(), 1);
    assert!(spec_of_new_task(&state, "blog").is_kept_from_host());

    let privileged = || one_service("blog", json!({"image": "a", "privileged": true}));
    assert!(refusal(&mut state, privileged()).contains("`orc access unconfine blog`"));
    change_stack(&mut state, "blog", StackChange::Unconfine);
    up(&mut state, privileged()).unwrap();
    assert!(!spec_of_new_task(&state, "blog").is_confined());
}

/// Returns a state of cluster version 0.4 after its upgrade. `ci` has built and deployed `blog` with a domain of its own.
/// `dev` can deploy `blog` and `wiki`, and `gone` has built an image for `blog` before losing that role.
fn upgraded() -> State {
    let mut state = site();
    state.cluster_version = ClusterVersion::V0_4;
    for (user, stack) in [
        ("ci", "blog"),
        ("dev", "blog"),
        ("dev", "wiki"),
        ("gone", "blog"),
        ("gone", "lab"),
    ] {
        change(&mut state, grant(user, Role::Deploy, stack)).unwrap();
    }
    give(&mut state, "ci", "domain:test");
    give(&mut state, "ci", "secret:key");
    for user in ["gone", "ci"] {
        give(&mut state, user, "build:blog-web");
    }
    let mut request = routed("blog", "blog-web", "blog.test");
    for spec in request.spec.services.values_mut() {
        std::sync::Arc::make_mut(spec).confine(crate::HostAccess::Denied);
    }
    up(&mut state, request).unwrap();
    up(&mut state, one_service("wiki", json!({"image": "a"}))).unwrap();
    let Action::Grant { user, rights } = grant("gone", Role::Deploy, "blog") else {
        unreachable!()
    };
    change(
        &mut state,
        Action::Revoke {
            user,
            rights: Some(rights),
        },
    )
    .unwrap();
    assert!(state.rights.is_empty());
    state.converted_from(ClusterVersion::V0_4)
}

#[test]
fn the_upgrade_keeps_every_deployment_working() {
    let mut state = upgraded();
    assert_eq!(permits(&state, "blog"), "domain:blog.test build:blog-web");
    assert!(spec_of_new_task(&state, "blog").is_kept_from_host());
    assert!(!spec_of_new_task(&state, "wiki").is_confined());
    let service = state.stacks[&name("blog")].services["web"].clone();
    for user in ["ci", "dev"] {
        assert_eq!(
            deploy_as(&mut state, user, routed("blog", "blog-web", "blog.test")),
            "",
            "{user}"
        );
        assert!(
            state.admit_build(&caller(&state, user), "blog-web").is_ok(),
            "{user}"
        );
    }
    assert_eq!(state.stacks[&name("blog")].services["web"], service);
    assert_eq!(state.histories[&name("blog")].revisions.len(), 1);
    assert_eq!(
        deploy_as(&mut state, "ci", routed("blog", "blog-web", "new.test")),
        ""
    );
    assert_eq!(
        deploy_as(
            &mut state,
            "dev",
            one_service("wiki", json!({"image": "b"}))
        ),
        ""
    );
}

#[test]
fn the_upgrade_gives_nobody_more_than_they_could_reach() {
    let mut state = upgraded();
    assert!(
        state
            .admit_build(&caller(&state, "gone"), "blog-web")
            .is_err()
    );
    let with_secret = request(json!({
        "name": "blog",
        "services": {"web": {"image": "blog-web", "secrets": [{"source": "key"}]}},
        "secrets": {"key": {"name": "key", "external": true}},
    }));
    for (request, permit) in [
        (
            routed("blog", "blog-web", "other.test"),
            "domain:other.test",
        ),
        (routed("wiki", "a", "www.blog.test"), "domain:www.blog.test"),
        (
            routed("blog", "blog-web", "admin.blog.test"),
            "domain:admin.blog.test",
        ),
        (
            routed("blog", "blog-web", "*.blog.test"),
            "domain:*.blog.test",
        ),
        (with_secret, "secret:key"),
    ] {
        let refusal = deploy_as(&mut state, "dev", request);
        assert!(refusal.contains(permit), "{permit}: {refusal}");
    }
}
