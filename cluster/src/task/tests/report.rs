//! Reports of agents, stale decisions, and differences of assignments.

use crate::apply::fixtures::*;

#[test]
fn a_status_only_moves_forward() {
    let mut state = running();
    let running = |generation| status(Phase::Started, Some((ContainerState::Running, generation)));
    assert_eq!(report(&mut state, 1, running(1)).unwrap().len(), 1);
    assert_eq!(
        report(&mut state, 1, running(1)).unwrap(),
        vec![],
        "unchanged"
    );
    assert_eq!(
        report(&mut state, 1, status(Phase::Preparing, None)).unwrap(),
        vec![],
        "late"
    );
    report(&mut state, 1, running(2)).unwrap();
    assert_eq!(report(&mut state, 1, running(1)).unwrap(), vec![], "late");
    report(&mut state, 1, status(Phase::Removed, None)).unwrap();
    assert_eq!(
        report(&mut state, 1, running(3)).unwrap(),
        vec![],
        "after the removal"
    );
}

#[test]
fn a_container_that_its_node_has_lost_no_longer_runs() {
    let mut state = running();
    let mut started = status(Phase::Started, Some((ContainerState::Running, 1)));
    started.at = Timestamp(20);
    report(&mut state, 1, started).unwrap();
    for (at, is_running) in [(10, true), (30, false)] {
        let mut lost = status(Phase::Started, None);
        lost.at = Timestamp(at);
        lost.problem = Some(Problem {
            message: "its volume is missing".to_owned(),
            retry_at: None,
        });
        report(&mut state, 1, lost).unwrap();
        assert_eq!(
            state.tasks.values().any(crate::Task::is_running),
            is_running
        );
    }
}

#[test]
fn nodes_can_only_report_their_own_tasks() {
    let mut state = running();
    apply(
        &mut state,
        ChangeKind::PutNode {
            node: NodeId(2),
            description: NodeDescription::default(),
        },
    )
    .unwrap();
    let error = report(&mut state, 2, status(Phase::Preparing, None))
        .unwrap_err()
        .to_string();
    assert!(error.ends_with("which belongs to another node"), "{error}");
    let error = report(&mut state, 3, status(Phase::Preparing, None))
        .unwrap_err()
        .to_string();
    assert_eq!(error, "there is no node 00000003");
}

#[test]
fn long_messages_are_cut() {
    let mut state = running();
    let mut long = status(Phase::Preparing, None);
    long.problem = Some(Problem {
        message: "ä".repeat(10_000),
        retry_at: None,
    });
    report(&mut state, 1, long).unwrap();
    let problem = state
        .tasks
        .values()
        .next()
        .unwrap()
        .status
        .problem
        .clone()
        .unwrap();
    assert_eq!(problem.message.len(), crate::limits::REPORTED_TEXT);
}

#[test]
fn stale_decisions_are_refused_and_checked_again() {
    let mut state = running();
    let task = state.tasks.values().next().unwrap().clone();
    report(&mut state, 1, status(Phase::Preparing, None)).unwrap();
    state.take_touched();
    let open = ChangeKind::OpenGate {
        task: task.id,
        version: task.version,
    };
    assert!(matches!(
        apply(&mut state, open),
        Err(Refusal::Stale { .. })
    ));
    assert!(
        state.touched.services.contains(&key("web")),
        "the scheduler must check the service again"
    );
    let version = state.service(&key("web")).unwrap().version;
    let again = ChangeKind::CreateTask {
        service: key("web"),
        version,
        slot: 1,
        node: NodeId(1),
        gate: Gate::Open,
        beside: None,
        replaces: None,
    };
    assert!(matches!(
        apply(&mut state, again),
        Err(Refusal::Conflict { .. })
    ));
    for what in [
        Forgotten::Task(task.id),
        Forgotten::Slot(key("web"), 1),
        Forgotten::Service(key("web")),
        Forgotten::Stack(StackName("shop".into())),
    ] {
        assert!(
            apply(&mut state, ChangeKind::Forget(what.clone())).is_err(),
            "{what:?}"
        );
    }
}

#[test]
fn an_agent_applies_differences_of_assignments() {
    let mut state = running();
    let old = state.assignments(NodeId(1));
    report(&mut state, 1, status(Phase::Preparing, None)).unwrap();
    let new = state.assignments(NodeId(1));
    let delta = old.delta(&new);
    assert_eq!(
        (delta.tasks.len(), delta.services.len(), delta.is_empty()),
        (1, 0, false)
    );
    let mut agent = old.clone();
    agent.apply_delta(delta.clone()).unwrap();
    assert_eq!(agent, new);
    let wrong = agent.apply_delta(delta).unwrap_err();
    assert!(
        wrong
            .to_string()
            .starts_with("the assignments have version"),
        "{wrong}"
    );
    assert!(new.delta(&new).is_empty());
}

#[test]
fn other_nodes_send_packets_to_one_task_of_a_moving_slot() {
    let mut state = running();
    let running = status(Phase::Started, Some((ContainerState::Running, 1)));
    report(&mut state, 1, running).unwrap();
    let id = *state.tasks.keys().next().unwrap();
    let endpoint = crate::Endpoint {
        network: crate::NetworkName("shop_default".into()),
        v4: Some([10, 0, 0, 2].into()),
        v6: None,
    };
    state.tasks.get_mut(&id).unwrap().endpoints = vec![endpoint];
    let check = |state: &State, has_address: bool, ready: bool| {
        let endpoints = state.endpoints(&key("web"), state.service(&key("web")).unwrap());
        let task = &endpoints.tasks[&id];
        assert_eq!(
            (!task.addresses.is_empty(), task.ready),
            (has_address, ready)
        );
    };
    state.cluster = Some(cluster());
    check(&state, true, true);

    let mut waiting = state.clone();
    let successor = waiting.tasks.get_mut(&id).unwrap();
    (successor.replaces, successor.status) = (Some(crate::TaskId(9)), TaskStatus::default());
    check(&waiting, false, false);
    waiting.cluster = None;
    check(&waiting, true, false);

    let mut down = state.clone();
    down.nodes.get_mut(&NodeId(1)).unwrap().state = crate::NodeState::Down {
        since: Timestamp(1),
    };
    check(&down, true, false);
    let lost = down.tasks.get_mut(&id).unwrap();
    lost.desired = crate::DesiredState::Remove(StopOptions::default());
    check(&down, false, false);
}

fn cluster() -> crate::Cluster {
    crate::Cluster {
        id: "7c1f".into(),
        authority: crate::Authority {
            certificate: String::new(),
            key: String::new(),
        },
        node_subnet: "10.255.0.0/18".parse().unwrap(),
        pool: None,
        tokens: BTreeMap::new(),
        is_encrypted: false,
        allows_plain_text: true,
        former_nodes: Default::default(),
        managers: Default::default(),
        created_at: Timestamp(1),
    }
}
