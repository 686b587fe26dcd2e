//! Requests, states and reports for the tests of all rules.

pub(crate) use std::collections::BTreeMap;

pub(crate) use compose_spec::Project;
pub(crate) use serde_json::{Value, json};

pub(crate) use crate::{
    ApplyStack, Change, ChangeKind, ContainerState, ContainerStatus, Event, Exit, FileDigests,
    Forgotten, Gate, Health, NodeDescription, NodeId, Phase, Problem, Refusal, RemovedResources,
    ResourceAction, RunAction, RunState, ServiceKey, StackName, StackSpec, State, StopOptions,
    TaskStatus, Timestamp, Version, VolumeName,
};

pub(crate) fn request(project: Value) -> ApplyStack {
    let project: Project = serde_json::from_value(project).expect("a project");
    // All secrets of these tests are external.
    let secrets = project
        .secrets
        .keys()
        .map(|key| (key.clone(), crate::FileKind::Secret.key(key)));
    let files = FileDigests {
        secrets: secrets.collect(),
        ..FileDigests::default()
    };
    ApplyStack::new(StackSpec::from_project(&project, &files).expect("a valid project"))
}

/// Requests a stack with one service.
pub(crate) fn one_service(stack: &str, service: Value) -> ApplyStack {
    request(json!({"name": stack, "services": {"web": service}}))
}

pub(crate) fn apply(state: &mut State, kind: ChangeKind) -> Result<Vec<Event>, Refusal> {
    let before = state.clone();
    let result = state.apply(Change {
        at: Timestamp(7),
        kind,
    });
    if result.is_err() {
        assert_eq!(*state, before, "a refused change had an effect");
    }
    result
}

pub(crate) fn up(state: &mut State, request: ApplyStack) -> Result<Vec<Event>, Refusal> {
    apply(state, ChangeKind::ApplyStack(Box::new(request)))
}

pub(crate) fn refusal(state: &mut State, request: ApplyStack) -> String {
    refusal_text(&up(state, request).expect_err("the request must be refused"))
}

pub(crate) fn refusal_text(refusal: &Refusal) -> String {
    match refusal.hint() {
        Some(hint) => format!("{refusal}; {hint}"),
        None => refusal.to_string(),
    }
}

pub(crate) fn key(service: &str) -> ServiceKey {
    ServiceKey::new(&StackName("shop".to_owned()), service)
}

/// A state with node 1 and a running `shop/web`.
pub(crate) fn running() -> State {
    running_as(json!({"image": "x", "network_mode": "host"}))
}

pub(crate) fn running_as(web: Value) -> State {
    let mut state = State::new();
    let node = NodeId(1);
    apply(
        &mut state,
        ChangeKind::PutNode {
            node,
            description: NodeDescription::default(),
        },
    )
    .unwrap();
    up(&mut state, one_service("shop", web)).unwrap();
    let version = state.service(&key("web")).unwrap().version;
    let create = ChangeKind::CreateTask {
        service: key("web"),
        version,
        slot: 1,
        node,
        gate: Gate::Held,
        beside: None,
        replaces: None,
    };
    apply(&mut state, create).unwrap();
    state
}

pub(crate) fn status(phase: Phase, container: Option<(ContainerState, u64)>) -> TaskStatus {
    let container = container.map(|(container, generation)| ContainerStatus {
        state: container,
        generation,
        pid: None,
        started_at: None,
        restarts: 0,
        exit: (container == ContainerState::Exited).then_some(Exit {
            code: 0,
            oom: false,
            error: None,
            unhealthy: false,
            at: Timestamp(1),
        }),
        signal: None,
        health: Health::None,
        checks: Vec::new(),
        image: String::new(),
    });
    TaskStatus {
        phase,
        container,
        ..TaskStatus::default()
    }
}

pub(crate) fn report(
    state: &mut State,
    node: u64,
    status: TaskStatus,
) -> Result<Vec<Event>, Refusal> {
    let task = *state.tasks.keys().next().expect("a task");
    let statuses = vec![(task, status)];
    apply(
        state,
        ChangeKind::Report {
            node: NodeId(node),
            statuses,
            ended: RemovedResources::default(),
        },
    )
}
