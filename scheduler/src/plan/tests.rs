//! Plans as users read them.

use cluster::{ApplyStack, Change, ChangeKind, StackName, StopOptions};
use serde_json::json;

use crate::dry_run;
use crate::testing::{Bench, hello, stack};

fn check(bench: &Bench, kind: ChangeKind, expect: &str) {
    let plan = dry_run(
        &bench.state,
        Change {
            at: bench.now,
            kind,
        },
    )
    .unwrap()
    .to_string();
    let expect: String = expect
        .lines()
        .map(str::trim)
        .filter(|l| !l.is_empty())
        .map(|l| format!("{l}\n"))
        .collect();
    assert_eq!(plan, expect);
}

fn up(put: ApplyStack) -> ChangeKind {
    ChangeKind::ApplyStack(Box::new(put))
}

#[test]
fn a_new_stack() {
    check(
        &Bench::with_nodes(1),
        up(stack(hello())),
        "create  volume hello_data
         create  network hello_default  (10.201.0.0/24)
         create  seed-1  (waiting for `store` to become healthy)
         create  store-1
         create  web-1  (waiting for `seed` to complete)
         create  web-2  (waiting for `seed` to complete)
         create  web-3  (waiting for `seed` to complete)",
    );
}

#[test]
fn an_unchanged_stack() {
    let mut bench = Bench::with_nodes(1);
    bench.up(stack(hello())).unwrap();
    bench.converge();
    let before = bench.state.clone();
    check(&bench, up(stack(hello())), "start   seed-1  (exited)");
    assert_eq!(bench.state, before);
}

#[test]
fn replacements_name_the_changed_attributes() {
    let mut bench = Bench::with_nodes(1);
    bench.up(stack(hello())).unwrap();
    bench.converge();
    let mut changed = hello();
    changed["services"]["store"]["image"] = json!("orc/demo:2");
    changed["services"]["web"]["environment"] = json!({"A": "1"});
    changed["services"]["web"]["deploy"]["replicas"] = json!(1);
    check(
        &bench,
        up(stack(changed)),
        "start   seed-1  (exited)
         replace store-1  (image changed)
         remove  web-2  (scaled down)
         remove  web-3  (scaled down)
         replace web-1  (environment changed)",
    );
    let mut forced = stack(hello());
    forced.services = vec!["store".to_owned()];
    forced.force_recreate = forced.spec.services.keys().cloned().collect();
    check(&bench, up(forced.clone()), "replace store-1  (forced)");
    let newer = ApplyStack {
        newer_images: forced.force_recreate.clone(),
        ..forced
    };
    check(&bench, up(newer), "replace store-1  (image updated)");
}

#[test]
fn down_removes_dependents_first() {
    let mut bench = Bench::with_nodes(1);
    bench.up(stack(hello())).unwrap();
    bench.converge();
    let stack = StackName("hello".into());
    check(
        &bench,
        ChangeKind::RemoveStack {
            stack,
            volumes: true,
            only: None,
            stop_options: StopOptions::default(),
        },
        "remove  web-1  (stack removed)
         remove  web-2  (stack removed)
         remove  web-3  (stack removed)
         remove  seed-1  (stack removed)
         remove  store-1  (stack removed)
         remove  network hello_default
         remove  volume hello_data",
    );
}

#[test]
fn services_that_fit_no_node_say_so() {
    let project = json!({"name": "hello", "services": {
        "web": {"image": "x", "platform": "windows/amd64"},
        "log": {"image": "x", "depends_on": {"web": {"condition": "service_started"}}}
    }});
    check(
        &Bench::with_nodes(1),
        up(stack(project)),
        "create  network hello_default  (10.201.0.0/24)
         create  log-1  (waiting for `web` to start)
         create  web-1  (no node fits: 1 of platform linux/amd64)",
    );
}

#[test]
fn routes_and_their_proxy_have_steps_of_their_own() {
    let mut bench = Bench::with_nodes(2);
    for (routes, expect) in [
        (json!([]), None),
        (
            json!(["a.test:1"]),
            Some("create  route a.test  (to web:1)\ncreate  the proxy  (ports 80 and 443)"),
        ),
        (
            json!([{"host": "a.test", "allow": []}]),
            Some("replace route a.test  (port, allow changed)"),
        ),
        (
            json!([]),
            Some("remove  route a.test  (of `web`)\nremove  the proxy  (ports 80 and 443)"),
        ),
    ] {
        let request = || {
            stack(
                json!({"name": "shop", "services": {"web": {"image": "web", "x-routes": routes}}}),
            )
        };
        expect.inspect(|expect| check(&bench, up(request()), expect));
        bench.up(request()).unwrap();
        bench.converge();
    }
}

#[test]
fn a_long_dependency_chain_is_planned_to_its_end() {
    let chain = |image: &str| {
        let mut services = json!({"s0": {"image": image, "network_mode": "none"}});
        for number in 1..400 {
            let needed = json!({format!("s{}", number - 1): {"condition": "service_started"}});
            services[format!("s{number}")] =
                json!({"image": image, "network_mode": "none", "depends_on": needed});
        }
        let kind = up(stack(json!({"name": "hello", "services": services})));
        Change {
            at: Bench::with_nodes(1).now,
            kind,
        }
    };
    let mut running = Bench::with_nodes(1).state;
    crate::simulate(&mut running, chain("old")).unwrap();
    assert!(running.tasks.values().all(cluster::Task::is_running));
    let plan = dry_run(&running, chain("new")).unwrap();
    assert_eq!((plan.steps.len(), plan.cut_after_rounds), (400, None));
}

#[test]
fn a_volume_that_is_already_being_removed_is_not_part_of_a_plan() {
    let mut bench = Bench::with_nodes(1);
    let mut other = hello();
    other["name"] = json!("other");
    other["services"]["web"]["ports"] = json!([]);
    for project in [hello(), other] {
        bench.up(stack(project)).unwrap();
    }
    bench.converge();
    let removal = ChangeKind::RemoveStack {
        stack: StackName("other".into()),
        volumes: true,
        only: None,
        stop_options: StopOptions::default(),
    };
    bench.apply(removal).unwrap();
    check(&bench, up(stack(hello())), "start   seed-1  (exited)");
}
