//! Tests which specs the state accepts from a restricted source, whichever client has created them.

use crate::apply::fixtures::*;
use crate::{
    ClusterVersion, Commit, Definition, Network, NetworkName, Permit, RevisionOrigin, SourceAction,
    SourceSettings,
};

fn act(state: &mut State, action: SourceAction) {
    let (name, action) = ("guest".to_owned(), Box::new(action));
    apply(state, ChangeKind::SetSource { name, action }).unwrap();
}

pub(super) fn mount(key: &str) -> Value {
    json!([{"type": "volume", "source": key, "target": "/data"}])
}

/// Returns a state with the stack `shop`, the data of the removed stack `old`, a secret, and the restricted source `guest`.
pub(super) fn site() -> State {
    let mut state = State::new();
    let db = json!({"image": "shop-db", "build": {"context": "."}, "volumes": mount("db_data")});
    for name in ["shop", "old"] {
        let project = json!({"name": name, "services": {"db": db}, "volumes": {"db_data": {}}});
        up(&mut state, request(project)).unwrap();
    }
    state.stacks.remove(&StackName("old".into()));
    let spec = &state.stacks[&StackName("shop".into())].networks["default"];
    let network =
        json!({"spec": spec, "stack": "shop", "nodes": [], "removing": false, "version": 0});
    let network: Network = serde_json::from_value(network).unwrap();
    state
        .networks
        .insert(NetworkName("shop_default".into()), network);
    let file = crate::StoredFile {
        digest: "00".into(),
        size: 1,
        created_at: Timestamp(0),
    };
    state.files.insert("secret/key".into(), file);
    act(
        &mut state,
        SourceAction::Follow(SourceSettings {
            restricted: true,
            ..Default::default()
        }),
    );
    state
}

/// Applies a stack with the service `web` as a commit of the source. Returns the refusal.
fn push(state: &mut State, stack: &str, (mut web, mut project): (Value, Value)) -> String {
    let inputs = state.index.0.to_string();
    let definition = Definition {
        inputs: inputs.clone(),
        ..Default::default()
    };
    let stacks = [(StackName(stack.into()), definition)].into();
    act(
        state,
        state.sources["guest"].read(Commit::default(), Ok((stacks, false))),
    );
    web["image"] = web.get("image").cloned().unwrap_or("web".into());
    (project["name"], project["services"]) = (stack.into(), json!({"web": web}));
    let mut request = ApplyStack {
        inputs,
        ..request(project)
    };
    request.note.origin = RevisionOrigin::Source {
        source: "guest".into(),
        commit: String::new(),
    };
    let refused = up(state, request).err();
    refused
        .map(|refusal| refusal_text(&refusal))
        .unwrap_or_default()
}

#[test]
fn a_restricted_source_needs_a_permit_for_all_that_it_does_not_own() {
    let data = |options: Value| {
        (
            json!({"volumes": mount("data")}),
            json!({"volumes": {"data": options}}),
        )
    };
    let network = |options: Value| (json!({}), json!({"networks": {"default": options}}));
    let joins = |aliases: Value| {
        let shop = json!({"networks": {"default": {"name": "shop_default", "external": true}}});
        (json!({"networks": {"default": {"aliases": aliases}}}), shop)
    };
    let only = |web: Value| (web, json!({}));
    let secret = json!({"secrets": {"key": {"name": "key", "external": true}}});
    for (stack, project, permits) in [
        ("shop_db", data(json!({})), "volume:shop_db_data"),
        (
            "blog",
            data(json!({"name": "shop_db_data", "external": true})),
            "volume:shop_db_data",
        ),
        (
            "blog",
            data(json!({"name": "wiki_data"})),
            "volume:wiki_data",
        ),
        ("old", only(json!({})), "stack:old"),
        (
            "blog",
            network(json!({"name": "shop_default"})),
            "network:shop_default",
        ),
        (
            "blog",
            network(json!({"name": "wiki_default"})),
            "network:wiki_default",
        ),
        (
            "blog",
            only(json!({"network_mode": "bridge"})),
            "network:bridge",
        ),
        (
            "blog",
            network(json!({"ipam": {"config": [{"subnet": "192.0.2.0/29"}]}})),
            "subnet:192.0.2.0/29",
        ),
        ("blog", joins(json!(["db"])), "network:shop_default name:db"),
        (
            "blog",
            joins(json!(["api.example.org"])),
            "network:shop_default name:api.example.org",
        ),
        ("blog", only(json!({"container_name": "db"})), "name:db"),
        ("blog", only(json!({"image": "shop-db"})), "image:shop-db"),
        (
            "blog",
            (json!({"secrets": [{"source": "key"}]}), secret),
            "secret:key",
        ),
    ] {
        assert_needs(permits, stack, project);
    }
}

#[test]
fn a_restricted_source_needs_a_permit_for_the_domain_secret_and_login_of_a_route() {
    let secret = json!({"secrets": {"key": {"name": "key", "external": true}}});
    let login = json!({"forward": "db:1", "stack": "shop"});
    for (route, top, permits) in [
        (json!("*.a.test"), json!({}), "domain:a.test"),
        (
            json!({"host": "a.test", "certificate": "key"}),
            secret,
            "secret:key domain:a.test",
        ),
        (
            json!({"host": "a.test", "auth": login}),
            json!({}),
            "domain:a.test login:shop/db",
        ),
    ] {
        assert_needs(permits, "blog", (json!({"x-routes": [route]}), top));
    }
}

#[test]
fn a_restricted_source_does_not_become_the_login_service_of_another_stack() {
    let mut state = site();
    let route = json!({"host": "a.test", "auth": {"forward": "web:1", "stack": "blog"}});
    up(
        &mut state,
        one_service("wiki", json!({"image": "a", "x-routes": [route]})),
    )
    .unwrap();
    let found = push(&mut state, "blog", (json!({}), json!({})));
    assert!(found.contains("guest login:blog/web`"), "{found}");
}

/// Checks that a push is refused with the command that grants `permits`, and accepted after it.
fn assert_needs(permits: &str, stack: &str, project: (Value, Value)) {
    let mut state = site();
    let found = push(&mut state, stack, project.clone());
    let command = format!("`orc git grant guest {permits}`");
    assert!(found.contains(&command), "{permits}: {found}");
    let permits = permits.split(' ').map(|text| text.parse().unwrap());
    act(&mut state, SourceAction::Permit(permits.collect(), true));
    assert_eq!(push(&mut state, stack, project), "");
}

#[test]
fn the_state_refuses_access_to_a_node_with_any_permit() {
    let bind = json!([{"type": "bind", "source": "/", "target": "/host"}]);
    for web in [
        json!({"privileged": true}),
        json!({"volumes": bind}),
        json!({"pids_limit": -1}),
    ] {
        let found = push(&mut site(), "blog", (web, json!({})));
        assert!(found.contains("can give access to the node"), "{found}");
    }
}

#[test]
fn a_restricted_source_keeps_its_own_volumes_and_plants_none_for_others() {
    let mut state = site();
    let project = (
        json!({"volumes": mount("db_data"), "container_name": "blog-web"}),
        json!({"volumes": {"db_data": {}}}),
    );
    for _ in 0..2 {
        assert_eq!(push(&mut state, "blog", project.clone()), "");
    }
    let web = json!({"image": "a", "volumes": mount("data")});
    let other =
        request(json!({"name": "blog_db", "services": {"web": web}, "volumes": {"data": {}}}));
    assert!(refusal(&mut state, other).contains("belongs to the restricted source `guest`"));
    act(
        &mut state,
        SourceAction::Permit(["stack:old".parse().unwrap()].into(), true),
    );
    let found = refusal(&mut state, one_service("old", json!({"image": "a"})));
    assert!(
        found.contains("`orc git revoke guest stack:old`"),
        "{found}"
    );
}

#[test]
fn a_permit_covers_parts_of_subnets_and_of_repositories() {
    let permit = |text: &str| text.parse::<Permit>();
    for (own, wanted, expect) in [
        ("subnet:10.9.0.0/16", "subnet:10.9.4.0/24", true),
        ("subnet:10.9.0.0/16", "subnet:10.0.0.0/8", false),
        ("image:r.example/shop", "image:r.example/shop/web:1", true),
        ("image:r.example/shop", "image:r.example/shopping", false),
        ("network:a", "volume:a", false),
        ("port:80-443", "port:443", true),
        ("port:80", "port:80-81", false),
    ] {
        assert_eq!(
            permit(own).unwrap().covers(&permit(wanted).unwrap()),
            expect,
            "{own} {wanted}"
        );
    }
    assert!(
        ["a", "port:8080", "host:all", "subnet:lan", "name:"]
            .iter()
            .all(|text| permit(text).is_err())
    );
}

#[test]
fn a_restricted_source_cannot_join_a_macvlan_network() {
    let mut state = site();
    let name = NetworkName("shop_default".into());
    state.networks.get_mut(&name).unwrap().spec.compose.driver = Some("macvlan".into());
    let external = json!({"networks": {"lan": {"name": name, "external": true}}});
    for project in [
        (json!({"networks": {"lan": null}}), external),
        (json!({"network_mode": name}), json!({})),
    ] {
        let found = push(&mut state, "blog", project);
        assert!(found.contains("direct access to the node's LAN"), "{found}");
    }
}

#[test]
fn low_ports_and_the_host_need_a_permit_unless_an_earlier_release_has_restricted_the_source() {
    let project = || {
        (
            json!({"ports": [{"target": 80, "published": "80"}]}),
            json!({}),
        )
    };
    assert_needs("port:80", "blog", project());
    let mut state = site();
    assert_eq!(push(&mut state, "blog", (json!({}), json!({}))), "");
    assert!(super::rights::spec_of_new_task(&state, "blog").is_kept_from_host());

    let mut state = site().converted_from(ClusterVersion::V0_3);
    assert_eq!(push(&mut state, "blog", project()), "");
    assert!(!super::rights::spec_of_new_task(&state, "blog").is_kept_from_host());
}
