//! The cost of placements grows with the number of tasks, not with its square.

use cluster::{
    ApplyStack, Change, ChangeKind, FileDigests, NodeDescription, NodeId, StackSpec, State,
    Timestamp,
};
use scheduler::{decide, decide_all};
use serde_json::json;

const NODES: u64 = 50;
const SERVICES: u32 = 20;
const REPLICAS: u32 = 100;

fn apply(state: &mut State, kind: ChangeKind) {
    let at = Timestamp(1);
    state.apply(Change { at, kind }).expect("a valid change");
}

fn apply_stack(state: &mut State, services: &serde_json::Value) {
    // One network is too small for all tasks.
    let networks = json!({"default": {"ipam": {"config": [{"subnet": "10.240.0.0/16"}]}}});
    let project = json!({"name": "big", "services": services, "networks": networks});
    let project = serde_json::from_value(project).expect("a project");
    let spec = StackSpec::from_project(&project, &FileDigests::default()).expect("a valid project");
    apply(
        state,
        ChangeKind::ApplyStack(Box::new(ApplyStack::new(spec))),
    );
}

#[test]
fn two_thousand_tasks_are_placed_evenly_in_one_round() {
    let mut state = State::new();
    for node in 0..NODES {
        let description = NodeDescription {
            name: format!("n{node}"),
            cpu_nanos: 64_000_000_000,
            ..Default::default()
        };
        let node = NodeId(node);
        apply(&mut state, ChangeKind::PutNode { node, description });
    }
    let resources = json!({"reservations": {"cpus": 0.5}});
    let service = json!({"image": "x", "scale": REPLICAS, "deploy": {"resources": resources}});
    let services: serde_json::Map<_, _> = (0..SERVICES)
        .map(|number| (format!("s{number:02}"), service.clone()))
        .collect();
    apply_stack(&mut state, &services.into());
    // The first round creates the network.
    for _ in 0..2 {
        let touched = state.take_touched();
        let decision = decide(&state, &touched, Timestamp(1));
        assert_eq!(decision, decide_all(&state, Timestamp(1)));
        decision
            .changes
            .into_iter()
            .for_each(|kind| apply(&mut state, kind));
    }
    for node in 0..NODES {
        let tasks = state.tasks_on(NodeId(node)).count();
        assert_eq!(
            tasks as u64,
            u64::from(SERVICES * REPLICAS) / NODES,
            "n{node}"
        );
    }
}

#[test]
fn a_network_gets_no_tasks_above_its_limit() {
    let mut state = State::new();
    let (node, description) = (NodeId(1), NodeDescription::default());
    apply(&mut state, ChangeKind::PutNode { node, description });
    let services =
        json!({"a": {"image": "x"}, "b": {"image": "x", "scale": cluster::limits::ENDPOINTS}});
    apply_stack(&mut state, &services);
    let blocked = decide_all(&state, Timestamp(1))
        .blocked
        .into_values()
        .flatten();
    let waits =
        Vec::from_iter(blocked.map(|entry| format!("{}: {}", entry.slot, entry.wait.reason)));
    assert_eq!(
        waits,
        ["10000: network `big_default` has reached its limit of 10000 containers"]
    );
}
