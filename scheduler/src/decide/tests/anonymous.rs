//! Which anonymous volumes survive the removal of a container, and which the next one gets.

use cluster::{
    ApplyStack, ChangeKind, DataAction, ResourceAction, RevisionOrigin, RunAction, StackName,
    StopOptions, VolumeName,
};
use serde_json::json;

use crate::testing::{Bench, key, one, stack};

/// Applies a request. Each container of `web` reports its anonymous volume before it starts, as an agent does.
fn up(bench: &mut Bench, request: ApplyStack) {
    bench.up(request).expect("a valid request");
    bench.decide();
    let tasks = Vec::from_iter(bench.state.tasks_of(&key("web")).cloned());
    for mut task in tasks {
        let name = cluster::anonymous_name(&task.service, task.slot, task.volume_renewals, "/d");
        task.status.volumes = vec![VolumeName(name)];
        bench.send_status(task.id, task.node, task.status);
    }
    bench.converge();
}

fn web(replicas: u32) -> ApplyStack {
    let scale = [("web".to_owned(), replicas)].into();
    let request = one(json!({"image": "x"}));
    ApplyStack { scale, ..request }
}

fn renewing(request: ApplyStack) -> ApplyStack {
    ApplyStack {
        renew_volumes: true,
        force_recreate: ["web".to_owned()].into(),
        ..request
    }
}

fn remove(bench: &mut Bench, service: &str, slot: u32) {
    let how = StopOptions::default;
    for action in [RunAction::Stop(how()), RunAction::Remove(how())] {
        let replicas = [(key(service), slot)].into();
        let change = ChangeKind::SetReplicaRun { replicas, action };
        bench.apply(change).expect("such a replica");
        bench.converge();
    }
}

fn remove_volumes(bench: &mut Bench, slot: Option<u32>) {
    let action = ResourceAction::Data(DataAction::RemoveAnonymous(key("web"), slot));
    bench.apply(ChangeKind::SetResource(action)).unwrap();
    bench.converge();
}

fn down(bench: &mut Bench) {
    let change = ChangeKind::RemoveStack {
        stack: StackName("hello".to_owned()),
        volumes: false,
        only: None,
        stop_options: StopOptions::default(),
    };
    bench.apply(change).expect("such a stack");
    bench.converge();
}

/// Returns the slot and generation of each volume of `web`.
fn volumes(bench: &Bench) -> Vec<(u32, u64)> {
    let key = key("web");
    let volumes = bench.state.anonymous_volumes(&key, None);
    let kept = volumes.filter(|(_, volume)| !volume.removing);
    kept.map(|(owner, _)| (owner.slot, owner.generation))
        .collect()
}

fn slots(bench: &Bench) -> Vec<u32> {
    let service = bench.state.service(&key("web")).expect("it exists");
    service.wanted_slots().collect()
}

#[test]
fn only_an_unattended_change_returns_a_service_to_its_last_slots_and_their_volumes() {
    let removals: [fn(&mut Bench); 2] = [down, |bench| remove(bench, "web", 2)];
    for removal in removals {
        for (origin, expected) in [
            (RevisionOrigin::Rollback, (2, 0)),
            (RevisionOrigin::Up, (1, 1)),
        ] {
            let mut bench = Bench::with_nodes(1);
            up(&mut bench, web(2));
            remove(&mut bench, "web", 1);
            removal(&mut bench);
            let mut request = web(1);
            request.note.origin = origin;
            up(&mut bench, request);
            assert_eq!(slots(&bench), [expected.0]);
            assert_eq!(bench.task("web", expected.0).volume_renewals, expected.1);
        }
    }
}

#[test]
fn replicas_that_were_scaled_away_do_not_replace_the_first_one() {
    let mut bench = Bench::with_nodes(1);
    up(&mut bench, web(3));
    down(&mut bench);
    up(&mut bench, web(1));
    assert_eq!(slots(&bench), [1]);
    remove(&mut bench, "web", 1);
    remove_volumes(&mut bench, Some(1));
    up(&mut bench, web(1));
    assert_eq!(slots(&bench), [1]);
}

#[test]
fn renewing_keeps_the_volumes_of_absent_replicas() {
    let mut bench = Bench::with_nodes(1);
    up(&mut bench, web(2));
    up(&mut bench, web(1));
    up(&mut bench, renewing(web(1)));
    assert_eq!(volumes(&bench), [(1, 1), (2, 0)]);
}

fn lending() -> ApplyStack {
    let borrower = |lender: &str| {
        let depends_on = json!({lender: {"condition": "service_started"}});
        json!({"image": "x", "volumes_from": [format!("{lender}:ro")], "depends_on": depends_on})
    };
    stack(json!({"name": "hello", "services": {
        "web": {"image": "x"}, "app": borrower("web"), "backup": borrower("app")
    }}))
}

#[test]
fn a_volume_stays_while_another_container_has_it_through_volumes_from() {
    let mut bench = Bench::with_nodes(1);
    up(&mut bench, lending());
    for (service, left) in [("web", 1), ("app", 1), ("backup", 0)] {
        remove(&mut bench, service, 1);
        remove_volumes(&mut bench, None);
        assert_eq!(volumes(&bench).len(), left, "without {service}");
    }
}

#[test]
fn the_next_up_moves_a_borrower_to_the_renewed_volume() {
    let mut bench = Bench::with_nodes(1);
    up(&mut bench, lending());
    let first = bench.task("app", 1).id;
    up(&mut bench, renewing(lending()));
    assert_eq!(volumes(&bench), [(1, 0), (1, 1)]);
    assert_eq!(bench.task("app", 1).id, first);
    up(&mut bench, lending());
    let second = bench.task("app", 1).id;
    assert_ne!(second, first);
    up(&mut bench, lending());
    assert_eq!(bench.task("app", 1).id, second);
    remove_volumes(&mut bench, None);
    assert_eq!(volumes(&bench), [(1, 1)]);
}
