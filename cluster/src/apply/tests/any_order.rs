//! Requests whose effect depends on the containers that exist, with the rules of both cluster versions.

use super::*;
use crate::ClusterVersion;

fn web(image: &str, scale: u32) -> ApplyStack {
    one_service(
        "shop",
        json!({"image": image, "network_mode": "host", "scale": scale}),
    )
}

/// Applies requests to a running `web` with the image `x`. Returns its image, its replicas, and how many of them should run.
fn outcome(version: ClusterVersion, requests: &[ApplyStack]) -> String {
    let mut state = running();
    state.cluster_version = version;
    for request in requests {
        up(&mut state, request.clone()).unwrap();
    }
    let web = state.service(&key("web")).unwrap();
    let image = web.spec.compose.image.as_deref().unwrap();
    format!("{image} {}/{}", web.started_slots().count(), web.replicas)
}

#[test]
fn create_and_no_recreate_follow_the_containers_once_the_cluster_knows_the_rule() {
    let create = |image, scale| ApplyStack {
        no_start: true,
        ..web(image, scale)
    };
    let keep = |image, scale| ApplyStack {
        no_recreate: true,
        ..web(image, scale)
    };
    for (requests, before, now) in [
        (vec![create("x", 1)], "x 1/1", "x 1/1"),
        (vec![create("y", 1)], "y 1/1", "y 0/1"),
        (vec![create("x", 3)], "x 3/3", "x 1/3"),
        (vec![web("x", 0), create("x", 1)], "x 1/1", "x 0/1"),
        (vec![web("x", 0), keep("y", 2)], "x 0/0", "y 2/2"),
        (vec![keep("x", 2)], "x 1/1", "x 2/2"),
        (vec![keep("y", 2)], "x 1/1", "x 1/1"),
        (vec![web("x", 3), keep("x", 1)], "x 3/3", "x 3/3"),
    ] {
        let outcomes = [ClusterVersion(0, 2), ClusterVersion::ANY_ORDER]
            .map(|version| outcome(version, &requests));
        assert_eq!(outcomes, [before, now]);
    }
}

#[test]
fn only_a_restart_without_dependencies_opens_the_gate() {
    let (with, without) = (RunAction::Restart, RunAction::RestartNoDeps);
    for (version, action, gate) in [
        (
            ClusterVersion(0, 2),
            without(Default::default()),
            Gate::Held,
        ),
        (
            ClusterVersion::ANY_ORDER,
            with(Default::default()),
            Gate::Held,
        ),
        (
            ClusterVersion::ANY_ORDER,
            without(Default::default()),
            Gate::Open,
        ),
    ] {
        let mut state = running();
        state.cluster_version = version;
        let services = vec![key("web")];
        apply(&mut state, ChangeKind::SetRun { services, action }).unwrap();
        assert_eq!(state.tasks.values().next().unwrap().gate, gate);
    }
}

#[test]
fn a_request_skips_the_dependencies_that_it_leaves_out_until_the_containers_have_started() {
    let service = json!({"image": "x", "network_mode": "host", "depends_on": {"db": {"condition": "service_started"}}});
    let whole = one_service("shop", service.clone());
    let no_deps = ApplyStack {
        partial: true,
        services: vec!["web".to_owned()],
        ..whole.clone()
    };
    let waits = |state: &State| {
        let web = state.service(&key("web")).unwrap();
        assert!(web.spec.compose.depends_on.contains_key("db"));
        web.effective_spec().compose.depends_on.contains_key("db")
    };
    let mut state = running_as(service);
    state.cluster_version = ClusterVersion(0, 4);
    up(&mut state, no_deps.clone()).unwrap();
    assert!(waits(&state));

    state.cluster_version = ClusterVersion::SKIPPED_DEPENDENCIES;
    for (request, expected) in [(&no_deps, false), (&whole, true), (&no_deps, false)] {
        up(&mut state, request.clone()).unwrap();
        assert_eq!(waits(&state), expected);
    }
    let started = status(Phase::Started, Some((ContainerState::Running, 1)));
    report(&mut state, 1, started).unwrap();
    assert!(waits(&state));
    up(&mut state, no_deps).unwrap();
    assert!(waits(&state), "the request starts nothing");
}
