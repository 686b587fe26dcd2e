//! Tests of what agents receive when many of them share a network.

use std::sync::Arc;

use cluster::feed::{Encoded, ReadError, Reader, Received};
use serde_json::{from_value, json};

use super::*;
use crate::limits::{COLLECT_ABOVE_NODES, COLLECT_MS};

/// Handles an input, and completes all writes. Returns the updates for agents, each after its session.
fn updates(bench: &mut Bench, input: Input) -> Vec<(u64, Vec<Encoded>)> {
    let mut found = Vec::new();
    let mut writes = Vec::new();
    for output in bench.core.step(input, bench.now) {
        match output {
            Output::Assign { session, message } if !message.parts.is_empty() => {
                found.push((session.0, message.parts))
            }
            Output::Persist(persist) => writes.push(Input::Persisted(persist.sequence)),
            _ => {}
        }
    }
    found.extend(writes.into_iter().flat_map(|done| updates(bench, done)));
    found
}

fn scale(replicas: usize) -> Input {
    let project = json!({"name": "shop", "services": {"web": {"image": "the-image"}}});
    let spec = StackSpec::from_project(&from_value(project).unwrap(), &FileDigests::default());
    let mut request = ApplyStack::new(spec.unwrap());
    request
        .scale
        .insert("web".into(), replicas.try_into().unwrap());
    Input::Request {
        id: RequestId(1),
        kind: ChangeKind::ApplyStack(Box::new(request)),
    }
}

/// Starts two tasks on each node. The sessions have the numbers of their nodes.
fn network_of(nodes: usize) -> Bench {
    let mut bench = Bench::new();
    for number in 1..=nodes as u64 {
        bench.step(Input::SessionOpened {
            known_nodes: 0,
            seen: None,
            session: SessionId(number),
            node: NodeId(number),
        });
        bench.report(
            number,
            Report {
                description: Some(NodeDescription::default()),
                ..Report::default()
            },
        );
    }
    bench.step(scale(2 * nodes));
    bench.write_all();
    bench
}

/// Reports the health of a task on node 1.
fn report(bench: &mut Bench, health: &str) -> Vec<(u64, Vec<Encoded>)> {
    let task = bench.core.state().tasks_on(NodeId(1)).next().unwrap().id;
    let container =
        json!({"state": "running", "generation": 1, "restarts": 0, "health": health, "image": ""});
    let status = from_value(json!({"phase": "started", "at": 0, "container": container})).unwrap();
    let report = Report {
        statuses: vec![(task, status)],
        ..Report::default()
    };
    updates(
        bench,
        Input::Report {
            session: SessionId(1),
            report,
        },
    )
}

/// Requests complete assignments for node 1.
fn resync(bench: &mut Bench) -> Vec<u8> {
    let report = Report {
        resync: true,
        ..Report::default()
    };
    updates(
        bench,
        Input::Report {
            session: SessionId(1),
            report,
        },
    )[0]
    .1
    .concat()
}

#[test]
fn changes_of_endpoints_are_collected_and_encoded_once() {
    let nodes = COLLECT_ABOVE_NODES + 1;
    let mut bench = network_of(nodes);
    assert_eq!(report(&mut bench, "healthy").len(), 1, "only its own node");
    assert_eq!(report(&mut bench, "starting"), []);
    assert_eq!(report(&mut bench, "healthy"), []);
    bench.now = bench.now.plus_ms(COLLECT_MS);
    assert_eq!(bench.core.wake_at, Some(bench.now));
    let sent = updates(&mut bench, Input::Wake);
    assert_eq!(sent.len(), nodes);
    for (_, parts) in &sent {
        assert!(parts.len() >= 2 && parts[1].len() < 70, "{parts:?}");
        assert!(Arc::ptr_eq(parts.last().unwrap(), &sent[0].1[1]));
    }
}

#[test]
fn few_nodes_get_changes_at_once() {
    assert_eq!(report(&mut network_of(3), "healthy").len(), 3);
}

#[test]
fn an_agent_receives_each_spec_once() {
    let mut bench = network_of(1);
    let count = |bytes: &[u8], text| String::from_utf8_lossy(bytes).matches(text).count();
    assert_eq!(count(&resync(&mut bench), "the-image"), 1);
    let more = updates(&mut bench, scale(5))
        .into_iter()
        .flat_map(|(_, parts)| parts.concat());
    let more: Vec<u8> = more.collect();
    assert_eq!((count(&more, "desired"), count(&more, "the-image")), (3, 0));
}

#[test]
fn an_agent_accepts_only_a_full_copy_after_a_gap() {
    let (mut bench, mut reader) = (network_of(1), Reader::default());
    reader.read(&resync(&mut bench)).unwrap();
    let [first, second] =
        ["starting", "healthy"].map(|health| report(&mut bench, health)[0].1.concat());
    for update in [second, first] {
        assert!(matches!(reader.read(&update), Err(ReadError::Gap)));
    }
    let all = bench.core.state().assignments(NodeId(1));
    assert_eq!(
        reader.read(&resync(&mut bench)).unwrap(),
        Received::Complete(all)
    );
}
