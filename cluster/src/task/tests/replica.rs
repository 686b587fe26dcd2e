//! Requests for single replicas.

use serde_json::json;

use crate::apply::fixtures::{apply, key, one_service, refusal_text, up};
use crate::{ChangeKind, RunAction, RunState, State, StopOptions};

/// Returns the run states of the three replicas.
fn runs(state: &State) -> String {
    let service = state.service(&key("web")).unwrap();
    let runs = (1..=3).map(|slot| match service.run_of(slot) {
        RunState::Started => "started",
        RunState::Stopped(_) => "stopped",
        RunState::Absent => "absent",
    });
    runs.collect::<Vec<_>>().join(" ")
}

#[test]
fn replicas_are_started_and_stopped_one_by_one() {
    let mut state = State::new();
    let service = one_service("shop", json!({"image": "x", "scale": 3}));
    up(&mut state, service.clone()).unwrap();
    let run = |slots: &[u32], action: &RunAction| ChangeKind::SetReplicaRun {
        replicas: slots.iter().map(|slot| (key("web"), *slot)).collect(),
        action: action.clone(),
    };
    let stop = RunAction::Stop(StopOptions::default());
    let remove = RunAction::Remove(StopOptions::default());
    let restart = RunAction::Restart(StopOptions::default());
    for (slots, action, expect) in [
        (&[2][..], &stop, "started stopped started"),
        (&[1, 3], &stop, "stopped stopped stopped"),
        (&[3], &RunAction::Start, "stopped stopped started"),
        (&[2], &remove, "stopped absent started"),
        (&[2], &stop, "stopped absent started"),
        (&[1], &restart, "started absent started"),
    ] {
        apply(&mut state, run(slots, action)).unwrap();
        assert_eq!(runs(&state), expect, "{slots:?} {action:?}");
    }
    for (slots, message) in [
        (
            &[1, 2][..],
            "`web-2` has no container to start; run `orc up -d` to create one",
        ),
        (
            &[1, 4],
            "`web-4` does not exist: service `web` has 3 replicas",
        ),
    ] {
        let refused = apply(&mut state, run(slots, &restart)).unwrap_err();
        assert_eq!(refusal_text(&refused), message);
    }
    up(&mut state, service).unwrap();
    assert_eq!(runs(&state), "started started started");
}

#[test]
fn a_service_is_stopped_when_all_its_replicas_are() {
    let mut state = State::new();
    up(
        &mut state,
        one_service("shop", json!({"image": "x", "scale": 3})),
    )
    .unwrap();
    let stop = RunAction::Stop(StopOptions::default());
    for slot in 1..=3 {
        assert_eq!(state.service(&key("web")).unwrap().run, RunState::Started);
        let (replicas, action) = ([(key("web"), slot)].into(), stop.clone());
        apply(&mut state, ChangeKind::SetReplicaRun { replicas, action }).unwrap();
    }
    let stopped = RunState::Stopped(StopOptions::default());
    assert_eq!(state.service(&key("web")).unwrap().run, stopped);
    let (services, action) = (vec![key("web")], RunAction::Start);
    apply(&mut state, ChangeKind::SetRun { services, action }).unwrap();
    assert_eq!(runs(&state), "started started started");
}
