//! Scripts that deploy by adding replicas of a new version and removing the old ones, and the rules of a single machine.

use cluster::{ApplyStack, ChangeKind, RolloutProgress, RunAction, StopOptions};
use serde_json::{Value, json};

use crate::testing::{Bench, found_cluster, key, one, stack};

fn release(tag: u32) -> ApplyStack {
    one(json!({"image": format!("web:{tag}")}))
}

fn scaled(request: ApplyStack, replicas: u32) -> ApplyStack {
    let scale = [("web".to_owned(), replicas)].into();
    ApplyStack { scale, ..request }
}

fn keeping(request: ApplyStack) -> ApplyStack {
    let no_recreate = true;
    ApplyStack {
        no_recreate,
        ..request
    }
}

/// Applies a request, and returns the image of each running replica.
fn up(bench: &mut Bench, request: ApplyStack) -> String {
    bench.up(request).expect("a valid request");
    replicas(bench)
}

fn replicas(bench: &mut Bench) -> String {
    bench.converge();
    let tasks = bench.state.tasks.values().filter(|task| task.is_running());
    let text = |task: &cluster::Task| {
        let image = task.spec.compose.image.clone().unwrap_or_default();
        format!("{}={image}", task.slot)
    };
    let mut all = Vec::from_iter(tasks.map(text));
    all.sort();
    all.join(" ")
}

fn remove(bench: &mut Bench, slot: u32) -> String {
    let how = StopOptions::default;
    for action in [RunAction::Stop(how()), RunAction::Remove(how())] {
        let replicas = [(key("web"), slot)].into();
        let change = ChangeKind::SetReplicaRun { replicas, action };
        bench.apply(change).expect("such a replica");
        bench.converge();
    }
    replicas(bench)
}

#[test]
fn added_replicas_follow_the_file_and_outlast_the_old_ones() {
    let mut bench = Bench::with_nodes(1);
    up(&mut bench, release(1));
    assert_eq!(up(&mut bench, keeping(release(2))), "1=web:1");
    let doubled = |tag| keeping(scaled(release(tag), 2));
    assert_eq!(up(&mut bench, doubled(2)), "1=web:1 2=web:2");
    assert_eq!(remove(&mut bench, 1), "2=web:2");
    let task = bench.task("web", 2).id;
    for request in [
        keeping(scaled(release(2), 1)),
        keeping(release(2)),
        release(2),
    ] {
        assert_eq!(up(&mut bench, request), "2=web:2");
        assert_eq!(bench.task("web", 2).id, task);
    }
    assert_eq!(up(&mut bench, doubled(3)), "2=web:2 3=web:3");
    // The script finds the new release unhealthy, and later deploys a corrected one.
    assert_eq!(remove(&mut bench, 3), "2=web:2");
    assert_eq!(up(&mut bench, doubled(4)), "2=web:2 3=web:4");
    assert_eq!(up(&mut bench, scaled(release(4), 2)), "2=web:4 3=web:4");
    let service = bench.state.service(&key("web")).expect("the service");
    assert_eq!(
        Vec::from_iter(service.slots.keys()),
        [&2, &3],
        "gaps keep no addresses"
    );
    assert_eq!(bench.waits(), "");
}

#[test]
fn a_revision_does_not_succeed_on_the_replicas_of_an_earlier_one() {
    for (removed, is_ready) in [(1, true), (2, false)] {
        let mut bench = Bench::with_nodes(1);
        up(&mut bench, release(1));
        bench
            .up(keeping(scaled(release(2), 2)))
            .expect("a valid request");
        bench.decide();
        let replicas = [(key("web"), removed)].into();
        let action = RunAction::Stop(StopOptions::default());
        let stop = ChangeKind::SetReplicaRun { replicas, action };
        bench.apply(stop).expect("such a replica");
        for _ in 0..3 {
            bench.decide();
            for report in crate::plan::simulated_reports(&bench.state, bench.now) {
                bench.apply(report).expect("a report");
            }
        }
        let later = bench.now.plus_ms(3_600_000);
        let progress = bench.state.judged_progress(&key("web").stack, later);
        assert_eq!(progress == RolloutProgress::Ready, is_ready, "{progress:?}");
    }
}

#[test]
fn stopping_and_starting_the_service_keeps_its_gap() {
    let mut bench = Bench::with_nodes(1);
    up(&mut bench, scaled(release(1), 2));
    remove(&mut bench, 1);
    for action in [RunAction::Stop(StopOptions::default()), RunAction::Start] {
        let services = vec![key("web")];
        let change = ChangeKind::SetRun { services, action };
        bench.apply(change).expect("such a service");
        bench.converge();
    }
    assert_eq!(replicas(&mut bench), "2=web:1");
}

#[test]
fn kept_replicas_are_later_replaced_as_update_config_says() {
    let rolling = |tag: u32| {
        let deploy = json!({"update_config": {"parallelism": 1}});
        one(json!({"image": format!("web:{tag}"), "deploy": deploy}))
    };
    let mut bench = Bench::with_nodes(1);
    up(&mut bench, scaled(rolling(1), 3));
    up(&mut bench, keeping(scaled(rolling(2), 4)));
    bench.up(scaled(rolling(2), 4)).expect("a valid request");
    bench.decide();
    let successors = bench
        .state
        .tasks
        .values()
        .filter(|task| task.is_successor());
    assert_eq!(successors.count(), 1);
}

#[test]
fn scaling_down_removes_the_version_that_differs_from_the_file() {
    for (tag, expected) in [(2, "2=web:2"), (1, "1=web:1")] {
        let mut bench = Bench::with_nodes(1);
        up(&mut bench, release(1));
        up(&mut bench, keeping(scaled(release(2), 2)));
        let tasks = Vec::from_iter(bench.state.tasks.keys().copied());
        assert_eq!(up(&mut bench, release(tag)), expected);
        assert!(bench.state.tasks.keys().all(|id| tasks.contains(id)));
    }
}

#[test]
fn replicas_that_cannot_run_next_to_the_old_ones_are_refused() {
    let mount = json!([{"type": "bind", "source": "/srv", "target": "/srv"}]);
    for (attribute, value, expected) in [
        (
            "ports",
            json!([{"target": 80, "published": "80"}]),
            "its ports",
        ),
        ("volumes", mount, ""),
        (
            "pre_start",
            json!([{"command": ["migrate"]}]),
            "`pre_start`",
        ),
        ("hostname", json!("new"), ""),
    ] {
        let mut bench = Bench::with_nodes(1);
        up(&mut bench, release(1));
        let mut service: Value = json!({"image": "web:2"});
        service[attribute] = value;
        let refusal = bench.up(keeping(scaled(one(service), 2))).err();
        let refusal = refusal.map(|found| found.to_string()).unwrap_or_default();
        assert!(refusal.contains(expected), "{refusal}");
        assert_eq!(refusal.is_empty(), expected.is_empty(), "{refusal}");
    }
}

#[test]
fn a_container_name_is_taken_only_while_its_container_exists() {
    let named = |project: &str| {
        let web = json!({"image": "web:1", "container_name": "front"});
        stack(json!({"name": project, "services": {"web": web}}))
    };
    let mut bench = Bench::with_nodes(1);
    up(&mut bench, named("hello"));
    assert!(bench.up(named("other")).is_err());
    remove(&mut bench, 1);
    assert_eq!(up(&mut bench, named("other")), "1=web:1");
    assert!(bench.up(named("hello")).is_err());
    let replicas = [(key("web"), 1)].into();
    assert!(bench.apply(ChangeKind::Scale { replicas }).is_err());
}

#[test]
fn scheduling_rules_apply_only_in_a_cluster_and_stop_nothing_that_runs() {
    for deploy in [
        json!({"replicas": 2, "resources": {"reservations": {"memory": "6442450944"}}}),
        json!({"replicas": 2, "resources": {"reservations": {"cpus": 3}}}),
        json!({"replicas": 2, "placement": {"constraints": ["node.role == worker"]}}),
        json!({"replicas": 2, "placement": {"max_replicas_per_node": 1}}),
        json!({"mode": "global", "placement": {"constraints": ["node.labels.disk == ssd"]}}),
    ] {
        let request = || one(json!({"image": "web:1", "deploy": deploy}));
        let expected = match deploy["mode"].is_null() {
            true => "1=web:1 2=web:1",
            false => "1=web:1",
        };
        let mut bench = Bench::with_nodes(1);
        assert_eq!(up(&mut bench, request()), expected, "{deploy}");
        found_cluster(&mut bench);
        let changes = crate::decide_all(&bench.state, bench.now).changes;
        assert_eq!(changes, [], "{deploy}");

        let mut bench = Bench::with_nodes(1);
        found_cluster(&mut bench);
        assert_ne!(up(&mut bench, request()), expected, "{deploy}");
    }
}
