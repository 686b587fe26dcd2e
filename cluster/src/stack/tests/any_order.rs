//! Requests whose effect depends on the containers that exist, with the rules of both cluster versions.

use crate::apply::fixtures::*;

fn web(image: &str, scale: u32) -> ApplyStack {
    one_service(
        "shop",
        json!({"image": image, "network_mode": "host", "scale": scale}),
    )
}

/// Applies requests to a running `web` with the image `x`. Returns its image, its replicas, and how many of them should run.
fn outcome(requests: &[ApplyStack]) -> String {
    let mut state = running();

    for request in requests {
        up(&mut state, request.clone()).unwrap();
    }
    let web = state.service(&key("web")).unwrap();
    let image = web.spec.compose.image.as_deref().unwrap();
    format!("{image} {}/{}", web.started_slots().count(), web.replicas)
}

#[test]
fn create_and_no_recreate_follow_the_containers() {
    let create = |image, scale| ApplyStack {
        no_start: true,
        ..web(image, scale)
    };
    let keep = |image, scale| ApplyStack {
        no_recreate: true,
        ..web(image, scale)
    };
    for (requests, expected) in [
        (vec![create("x", 1)], "x 1/1"),
        (vec![create("y", 1)], "y 0/1"),
        (vec![create("x", 3)], "x 1/3"),
        (vec![web("x", 0), create("x", 1)], "x 0/1"),
        (vec![web("x", 0), keep("y", 2)], "y 2/2"),
        (vec![keep("x", 2)], "x 2/2"),
        (vec![keep("y", 2)], "x 1/1"),
        (vec![web("x", 3), keep("x", 1)], "x 3/3"),
    ] {
        assert_eq!(outcome(&requests), expected);
    }
}

#[test]
fn only_a_restart_without_dependencies_opens_the_gate() {
    let (with, without) = (RunAction::Restart, RunAction::RestartNoDeps);
    for (action, gate) in [
        (with(Default::default()), Gate::Held),
        (without(Default::default()), Gate::Open),
    ] {
        let mut state = running();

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
