//! Maintenance mode, error pages and stopped services in the orders of the proxies.

use super::Maintenance;
use crate::apply::fixtures::*;
use crate::routes::Action;
use crate::{ClusterVersion, StoredFile};

fn routed(stack: &str, image: &str) -> ApplyStack {
    let route = format!("a.test/{stack}");
    one_service(stack, json!({"image": image, "x-routes": [route]}))
}

fn site() -> State {
    let mut state = State::new();
    for stack in ["shop", "blog"] {
        up(&mut state, routed(stack, "web")).unwrap();
    }
    state
}

fn change(stack: &str, mode: Option<Maintenance>) -> ChangeKind {
    let action = Action::Maintenance(StackName(stack.to_owned()), mode);
    ChangeKind::SetResource(ResourceAction::Routes(action.into()))
}

fn saying(message: &str) -> Option<Maintenance> {
    let message = message.to_owned();
    Some(Maintenance {
        message,
        ..Maintenance::default()
    })
}

fn closed(state: &State) -> Vec<String> {
    let stacks = state.proxy_orders().maintenance.into_keys();
    stacks.map(|stack| stack.0).collect()
}

#[test]
fn the_mode_outlasts_deployments_and_restarts_and_ends_with_its_stack() {
    let (mut state, shop) = (site(), key("web").stack);
    let (versions, history) = (state.routing.version, state.histories.clone());
    let stack_version = state.stacks[&shop].version;
    let events = apply(&mut state, change("shop", saying("soon"))).unwrap();
    assert!(events.contains(&Event::Stack(shop.clone())) && state.routing.version > versions);
    assert_eq!(
        (&state.histories, state.stacks[&shop].version),
        (&history, stack_version)
    );
    assert_eq!(
        apply(&mut state, change("shop", saying("soon"))).unwrap(),
        []
    );

    up(&mut state, routed("shop", "next")).unwrap();
    let (mut state, _) = State::from_rows(&state.into_rows()).unwrap();
    assert_eq!(closed(&state), ["shop"]);
    let routes = state.routes_overview().routes;
    assert!(routes["a.test/shop"].is_in_maintenance && !routes["a.test/blog"].is_in_maintenance);

    let (at, kind) = (Timestamp(99), change("shop", saying("later")));
    state.apply(Change { at, kind }).unwrap();
    let mode = state.maintenance_of(&shop).unwrap();
    assert_eq!((mode.message.as_str(), mode.since), ("later", Timestamp(7)));

    let down = ChangeKind::RemoveStack {
        stack: shop,
        volumes: false,
        only: None,
        stop_options: StopOptions::default(),
    };
    apply(&mut state, down).unwrap();
    up(&mut state, routed("shop", "web")).unwrap();
    assert!(closed(&state).is_empty());
}

#[test]
fn a_stack_that_has_lost_its_routes_can_still_leave_the_mode() {
    let mut state = site();
    apply(&mut state, change("shop", saying(""))).unwrap();
    up(&mut state, one_service("shop", json!({"image": "web"}))).unwrap();
    assert_eq!(closed(&state), ["shop"]);
    apply(&mut state, change("shop", None)).unwrap();
    assert!(closed(&state).is_empty());
    assert_eq!(apply(&mut state, change("shop", None)).unwrap(), []);
}

#[test]
fn a_mode_that_cannot_work_is_refused() {
    let mut state = site();
    up(&mut state, one_service("jobs", json!({"image": "web"}))).unwrap();
    let with = |count, retry_after_seconds| {
        Some(Maintenance {
            allow: vec!["192.0.2.1/32".parse().unwrap(); count],
            retry_after_seconds,
            ..Maintenance::default()
        })
    };
    for (stack, mode, expect) in [
        ("absent", saying(""), "stack `absent`"),
        ("orc.routes", saying(""), "stack `orc.routes`"),
        ("jobs", saying(""), "has no routes"),
        ("shop", saying("a\r\nb: c"), "one line"),
        ("shop", saying(&"é".repeat(1_001)), "1000 characters"),
        ("shop", with(257, 1), "at most 256"),
        ("shop", with(0, 0), "from 1s to 24h"),
        ("shop", with(0, 86_401), "from 1s to 24h"),
    ] {
        let text = refusal_text(&apply(&mut state, change(stack, mode)).unwrap_err());
        assert!(text.contains(expect), "{text}");
    }
    apply(&mut state, change("shop", saying(&"é".repeat(1_000)))).unwrap();
    apply(&mut state, change("shop", with(256, 86_400))).unwrap();

    state.cluster_version = ClusterVersion::PREVIOUS;
    let refusal = apply(&mut state, change("blog", saying(""))).unwrap_err();
    assert!(refusal.to_string().contains("needs orc 0.6"), "{refusal}");
}

#[test]
fn proxies_learn_which_services_were_stopped_on_purpose() {
    let mut state = State::new();
    let web =
        json!({"image": "web", "x-routes": [{"host": "a.test", "auth": {"forward": "sso:1"}}]});
    let services = json!({"web": web, "sso": {"image": "sso"}, "db": {"image": "db"}});
    up(
        &mut state,
        request(json!({"name": "shop", "services": services})),
    )
    .unwrap();
    let run = |name, action| ChangeKind::SetRun {
        services: vec![key(name)],
        action,
    };
    let stop = || RunAction::Stop(StopOptions::default());
    let scale = |count| ChangeKind::Scale {
        replicas: [(key("web"), count)].into(),
    };
    for (kind, expect) in [
        (run("db", stop()), ""),
        (run("web", RunAction::Restart(StopOptions::default())), ""),
        (run("web", stop()), "web"),
        (run("sso", stop()), "sso web"),
        (run("web", RunAction::Start), "sso"),
        (scale(0), "sso web"),
        (scale(2), "sso"),
    ] {
        let before = state.proxy_orders();
        apply(&mut state, kind).unwrap();
        let after = state.proxy_orders();
        let names = Vec::from_iter(after.stopped.iter().map(|key| key.service.as_str()));
        assert_eq!(names.join(" "), expect);
        assert_eq!(
            after.version != before.version,
            after.stopped != before.stopped
        );
        let (read, _) = State::from_rows(&state.clone().into_rows()).unwrap();
        assert_eq!(read.proxy_orders(), after);
    }
}

#[test]
fn an_error_page_reaches_the_proxies_and_replaces_no_container() {
    let with_page = |content: &str| {
        let services =
            json!({"web": {"image": "web", "x-routes": ["a.test"]}, "db": {"image": "db"}});
        let project = json!({"name": "shop", "services": services, "x-error-page": "page"});
        let files = FileDigests {
            configs: [("page".to_owned(), content.to_owned())].into(),
            ..FileDigests::default()
        };
        let project: Project = serde_json::from_value(project).unwrap();
        ApplyStack::new(StackSpec::from_project(&project, &files).unwrap())
    };
    let (first, external) = (with_page("first"), with_page("config/page"));
    let [old, new] = [&first, &external].map(|request| request.spec.services.clone());
    assert_eq!(
        (&old["web"].hash, &old["db"]),
        (&new["web"].hash, &new["db"])
    );
    assert_eq!(Vec::from_iter(old["web"].digests()), ["first"]);
    assert_eq!(Vec::from_iter(new["web"].external_keys()), ["config/page"]);

    let mut state = State::new();
    let page = |state: &State| {
        state.proxy_orders().routes["a.test"]
            .route
            .error_page
            .clone()
    };
    up(&mut state, first).unwrap();
    assert!(page(&state).unwrap() == "first" && state.is_for_proxy("first"));
    assert!(refusal(&mut state, external.clone()).contains("external config `page`"));

    let file = StoredFile {
        digest: "stored".to_owned(),
        size: 1,
        created_at: Timestamp(0),
    };
    let create = ResourceAction::CreateFile {
        key: "config/page".to_owned(),
        file,
    };
    apply(&mut state, ChangeKind::SetResource(create)).unwrap();
    up(&mut state, external).unwrap();
    assert!(page(&state).unwrap() == "stored" && !state.is_for_proxy("first"));
}
