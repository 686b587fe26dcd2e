//! Revisions: which changes create one, what they share, and how long they are kept.

use super::*;
use crate::{Revision, RevisionNote, RevisionOrigin, Rollout, limits};

fn web(image: &str) -> ApplyStack {
    one_service("shop", json!({"image": image, "network_mode": "host"}))
}

/// Returns the changes of all revisions, the oldest first.
fn changes(state: &State) -> Vec<&str> {
    let histories = state.histories.values();
    let revisions = histories.flat_map(|history| &history.revisions);
    revisions.map(|revision| revision.change.as_str()).collect()
}

fn newest(state: &State) -> &Revision {
    let history = &state.histories[&key("web").stack];
    history.newest().expect("a revision")
}

fn finish(state: &mut State) {
    let (stack, revision) = (key("web").stack, newest(state).number);
    apply(state, ChangeKind::FinishRollout { stack, revision }).unwrap();
}

fn down(state: &mut State, volumes: bool) -> Result<Vec<Event>, Refusal> {
    let (stack, stop_options) = (key("web").stack, StopOptions::default());
    apply(
        state,
        ChangeKind::RemoveStack {
            stack,
            volumes,
            only: None,
            stop_options,
        },
    )
}

/// Reports that the only container runs with this image.
fn report_image(state: &mut State, id: &str) {
    let mut status = status(Phase::Started, Some((ContainerState::Running, 1)));
    status.container.as_mut().expect("a container").image = id.to_owned();
    report(state, 1, status).unwrap();
}

fn restore(state: &State, number: u64) -> ApplyStack {
    let stack = key("web").stack;
    let history = state.history(&stack, Timestamp(9)).expect("a history");
    let revision = history.revision(number).expect("a revision");
    let note = RevisionNote {
        origin: RevisionOrigin::Rollback,
        ..RevisionNote::default()
    };
    history.restore(&stack, revision, note)
}

#[test]
fn only_a_changed_spec_creates_a_revision() {
    let mut state = running();
    assert_eq!(changes(&state), ["created"]);
    let replicas = BTreeMap::from([(key("web"), 2)]);
    apply(&mut state, ChangeKind::Scale { replicas }).unwrap();
    for action in [
        RunAction::Restart(StopOptions::default()),
        RunAction::Stop(StopOptions::default()),
    ] {
        let services = vec![key("web")];
        apply(&mut state, ChangeKind::SetRun { services, action }).unwrap();
    }
    up(&mut state, web("x")).unwrap();
    assert_eq!(changes(&state), ["created"]);
    up(&mut state, web("y")).unwrap();
    up(&mut state, web("y")).unwrap();
    assert_eq!(changes(&state), ["created", "web: image"]);
    let moved = ApplyStack {
        newer_images: ["web".to_owned()].into(),
        force_recreate: ["web".to_owned()].into(),
        ..web("y")
    };
    up(&mut state, moved).unwrap();
    assert_eq!(newest(&state).number, 3);
}

#[test]
fn revisions_share_the_specs_of_unchanged_services() {
    let mut state = State::new();
    for image in ["a", "b", "a"] {
        let services = json!({"db": {"image": "db"}, "web": {"image": image}});
        up(
            &mut state,
            request(json!({"name": "shop", "services": services})),
        )
        .unwrap();
    }
    let history = &state.histories[&key("web").stack];
    assert_eq!((history.revisions.len(), history.specs.len()), (3, 3));
    let rows = state.clone().into_rows();
    assert_eq!(
        rows.iter()
            .filter(|(key, _)| key.starts_with(br#"{"spec""#))
            .count(),
        3
    );
    assert_eq!(State::from_rows(&rows).unwrap().0, state);
}

#[test]
fn the_newest_and_the_last_successful_revision_are_always_kept() {
    let mut state = running();
    finish(&mut state);
    for number in 0..50 {
        up(&mut state, web(&format!("x:{number}"))).unwrap();
    }
    let history = &state.histories[&key("web").stack];
    let numbers: Vec<u64> = history
        .revisions
        .iter()
        .map(|revision| revision.number)
        .collect();
    assert_eq!(numbers.len(), limits::REVISIONS);
    assert_eq!((numbers[0], numbers[1], numbers[19]), (1, 33, 51));
    assert_eq!(history.specs.len(), limits::REVISIONS);
    assert_eq!(
        history.rollback_target().map(|target| target.number),
        Some(1)
    );
}

#[test]
fn a_history_survives_its_stack_for_a_while() {
    let mut state = running();
    finish(&mut state);
    down(&mut state, false).unwrap();
    let history = &state.histories[&key("web").stack];
    assert_eq!(
        history.rollback_target().map(|target| target.number),
        Some(1)
    );
    let put = restore(&state, 1);
    up(&mut state, put).unwrap();
    assert_eq!(changes(&state), ["created", "same as r1"]);
    down(&mut state, false).unwrap();
    // Another stack changes a month later.
    let kind = ChangeKind::ApplyStack(Box::new(one_service("blog", json!({"image": "x"}))));
    let at = Timestamp(7 + limits::HISTORY_MS);
    state.apply(Change { at, kind }).unwrap();
    assert_eq!(changes(&state), ["created"]);
}

#[test]
fn removing_all_data_removes_the_history() {
    let mut state = running();
    down(&mut state, false).unwrap();
    down(&mut state, true).unwrap();
    assert!(state.histories.is_empty());
    let mut state = running();
    down(&mut state, true).unwrap();
    assert!(state.histories.is_empty());
}

#[test]
fn a_rollback_restores_the_exact_image() {
    let mut state = running();
    report_image(&mut state, "sha256:old");
    finish(&mut state);
    let moved = ApplyStack {
        newer_images: ["web".to_owned()].into(),
        force_recreate: ["web".to_owned()].into(),
        ..web("x")
    };
    up(&mut state, moved).unwrap();
    report_image(&mut state, "sha256:new");
    let put = restore(&state, 1);
    assert_eq!(
        put.spec.services["web"].image_id.as_deref(),
        Some("sha256:old")
    );
    assert!(put.force_recreate.contains("web"), "its hash is the same");
    up(&mut state, put).unwrap();
    assert_eq!(changes(&state), ["created", "web: image", "same as r1"]);
    let spec = &state.service(&key("web")).unwrap().spec;
    assert_eq!(spec.image_id.as_deref(), Some("sha256:old"));
    // The next `up` uses the tag again, which is not a change of the spec.
    up(&mut state, web("x")).unwrap();
    assert_eq!(newest(&state).number, 3);
}

#[test]
fn a_replaced_revision_keeps_the_reason_of_its_failure() {
    let mut state = running();
    let mut exited = status(Phase::Started, Some((ContainerState::Exited, 1)));
    let exit = exited
        .container
        .as_mut()
        .and_then(|container| container.exit.as_mut());
    exit.expect("an exit").code = 3;
    report(&mut state, 1, exited).unwrap();
    up(&mut state, web("y")).unwrap();
    up(&mut state, web("z")).unwrap();
    let history = &state.histories[&key("web").stack];
    let results: Vec<&Rollout> = history
        .revisions
        .iter()
        .map(|revision| &revision.rollout)
        .collect();
    let failed = Rollout::Failed("`web` exited (3)".to_owned());
    assert_eq!(
        results,
        [
            &failed,
            &Rollout::Replaced,
            &Rollout::Running(String::new())
        ]
    );
}
