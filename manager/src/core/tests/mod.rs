//! Tests of a single manager, with its outputs as text.

mod clock;
mod group;
mod lost_log;
mod membership;
mod sessions;

use cluster::{
    ApplyStack, FileDigests, NodeDescription, NodeId, ServiceKey, StackName, StackSpec, TaskStatus,
};

use super::*;
use crate::limits::SAVE_AFTER_ENTRIES;

/// Requests a stack with one service, which needs no network.
fn apply_stack(stack: &str, image: &str) -> ApplyStack {
    let service = serde_json::json!({"image": image, "network_mode": "none"});
    let project = serde_json::json!({"name": stack, "services": {"web": service}});
    let project = serde_json::from_value(project).expect("a project");
    ApplyStack::new(
        StackSpec::from_project(&project, &FileDigests::default()).expect("a valid project"),
    )
}

fn apply_change(stack: &str, image: &str) -> ChangeKind {
    ChangeKind::ApplyStack(Box::new(apply_stack(stack, image)))
}

/// A manager whose disk writes when the test requests it.
struct Bench {
    core: ManagerCore,
    disk: Stored,
    writing: Vec<Persist>,
    now: Timestamp,
    /// The replies so far.
    replies: Vec<(RequestId, Result<Applied, Failure>)>,
}

impl Bench {
    fn new() -> Self {
        Self::on(Stored::first(&[1]))
    }

    /// Starts a manager that leads its group.
    fn on(disk: Stored) -> Self {
        let core = ManagerCore::new(1, 7, &disk).unwrap();
        let mut bench = Self {
            core,
            disk,
            writing: Vec::new(),
            now: Timestamp(1_000),
            replies: Vec::new(),
        };
        let outputs = bench.core.start(bench.now);
        bench.take(outputs);
        bench.write_all();
        assert!(bench.core.is_leading());
        bench
    }

    /// Restarts the manager. Pending writes are lost.
    fn crash(self) -> Self {
        Self::on(self.disk)
    }

    fn step(&mut self, input: Input) -> Vec<String> {
        let outputs = self.core.step(input, self.now);
        self.take(outputs)
    }

    fn take(&mut self, outputs: Vec<Output>) -> Vec<String> {
        let lines = outputs.iter().map(describe).collect();
        for output in outputs {
            match output {
                Output::Persist(persist) => self.writing.push(persist),
                Output::Reply { id, result } => self.replies.push((id, result)),
                _ => {}
            }
        }
        lines
    }

    fn request(&mut self, id: u64, kind: ChangeKind) -> Vec<String> {
        self.step(Input::Request {
            id: RequestId(id),
            kind,
        })
    }

    /// Completes the oldest pending write.
    fn write(&mut self) -> Vec<String> {
        let persist = self.writing.remove(0);
        let sequence = persist.sequence;
        self.disk.apply(persist);
        self.step(Input::Persisted(sequence))
    }

    /// Completes all pending writes.
    fn write_all(&mut self) -> Vec<String> {
        let mut lines = Vec::new();
        while !self.writing.is_empty() {
            lines.extend(self.write());
        }
        lines
    }

    fn open(&mut self, session: u64) {
        self.step(Input::SessionOpened {
            known_nodes: 0,
            seen: None,
            session: SessionId(session),
            node: NodeId(1),
        });
        let description = Some(NodeDescription {
            os: "linux".into(),
            ..NodeDescription::default()
        });
        self.report(
            session,
            Report {
                sequence: 1,
                description,
                ..Report::default()
            },
        );
        self.write_all();
    }

    fn report(&mut self, session: u64, report: Report) -> Vec<String> {
        self.step(Input::Report {
            session: SessionId(session),
            report,
        })
    }
}

fn describe(output: &Output) -> String {
    match output {
        Output::Persist(persist) => {
            let entries = Vec::from_iter(persist.entries.iter().map(tables));
            let snapshot = if persist.snapshot.is_some() {
                " snapshot"
            } else {
                ""
            };
            format!(
                "persist{snapshot} {}",
                entries
                    .iter()
                    .map(|e| e.join("+"))
                    .collect::<Vec<_>>()
                    .join(" ")
            )
        }
        Output::Send(message) => format!("send to {}", message.to),
        Output::Reply {
            id,
            result: Ok(applied),
        } => format!("reply {} changed={}", id.0, applied.changed),
        Output::Reply {
            id,
            result: Err(Failure::Refused(cluster::Refusal::Stale { .. })),
        } => {
            format!("reply {} stale", id.0)
        }
        Output::Reply {
            id,
            result: Err(failure),
        } => format!("reply {} {failure:?}", id.0),
        Output::Assign { session, message } => {
            let parts = message
                .parts
                .iter()
                .map(|part| serde_json::from_slice(part).unwrap());
            let parts: Vec<serde_json::Value> = parts.collect();
            let is_complete = parts.iter().any(|part| part.get("start").is_some());
            let kind = if is_complete { "complete" } else { "delta" };
            let tasks = parts
                .iter()
                .filter_map(|part| part["own"]["tasks"].as_object());
            let parts: String = tasks
                .map(|tasks| format!(" {kind} of {}", tasks.len()))
                .collect();
            format!("assign {}{parts} ack {}", session.0, message.acknowledged)
        }
        Output::EndSession(session) => format!("end session {}", session.0),
        Output::Publish(news) => format!(
            "publish {} events, {} waits",
            news.events.len(),
            news.waits.len()
        ),
        Output::WakeAt(at) => format!("wake {:?}", at.map(|at| at.0)),
        Output::Stop(reason) => format!("stop: {reason}"),
    }
}

/// Returns the table of each row in an entry, except for the rows that every change has.
fn tables(entry: &LogEntry) -> Vec<String> {
    let Content::Changes(rows) = Content::of(&entry.data) else {
        return Vec::new();
    };
    let rows = cluster::rows::Rows(rows.into());
    let keys = rows.iter().map(|(key, _)| String::from_utf8_lossy(key));
    let tables = keys.map(|key| key.split('"').nth(1).unwrap().to_owned());
    let is_object =
        |table: &String| !["head", "counters", "spec", "history"].contains(&table.as_str());
    tables.filter(is_object).collect()
}

/// Returns a change that has an effect once for each number.
fn create_secret(number: u64) -> ChangeKind {
    ChangeKind::SetResource(cluster::ResourceAction::CreateFile {
        key: format!("secret/{number}"),
        file: cluster::StoredFile {
            digest: "content".to_owned(),
            size: 0,
            created_at: Timestamp(1),
        },
    })
}

fn check(got: &[String], expect: &[&str]) {
    assert_eq!(got, expect);
}

#[test]
fn a_group_of_one_leads_after_one_write() {
    let stored = Stored::first(&[1]);
    let mut core = ManagerCore::new(1, 7, &stored).unwrap();
    let outputs: Vec<String> = core.start(Timestamp(1)).iter().map(describe).collect();
    check(&outputs, &["persist "]);
    assert!(!core.is_leading(), "its first entry is not durable yet");
    assert!(
        core.step(Input::Persisted(1), Timestamp(2)).is_empty(),
        "the manager has nothing to do"
    );
    assert!(core.is_leading() && core.tick_ms().is_none());
}

#[test]
fn requests_are_answered_once_they_are_durable_and_applied() {
    let mut bench = Bench::new();
    bench.open(1);
    check(
        &bench.request(1, apply_change("shop", "a")),
        &["persist service+stack"],
    );
    check(
        &bench.write(),
        // The scheduler runs in the same step.
        &[
            "reply 1 changed=true",
            "publish 2 events, 0 waits",
            "persist service+task",
            // The order to keep the image.
            "assign 1 ack 0",
        ],
    );
    assert_eq!(bench.core.state().tasks.len(), 0);
    let lines = bench.write_all();
    assert!(
        lines.contains(&"assign 1 delta of 1 ack 1".to_owned()),
        "{lines:?}"
    );
}

#[test]
fn refused_and_unchanged_requests_write_nothing() {
    let mut bench = Bench::new();
    bench.request(1, apply_change("shop", "a"));
    bench.request(2, create_secret(1));
    bench.write_all();
    let disk = bench.disk.clone();

    check(
        &bench.request(3, apply_change("shop", "a")),
        &["reply 3 changed=false"],
    );
    let lines = bench.request(4, create_secret(1));
    assert!(
        lines.len() == 1 && lines[0].starts_with("reply 4 Refused"),
        "{lines:?}"
    );
    assert!(bench.writing.is_empty() && bench.disk == disk);
}

#[test]
fn a_restart_runs_no_rule() {
    let mut bench = Bench::new();
    bench.request(1, apply_change("shop", "a"));
    bench.write_all();

    let core = ManagerCore::new(1, 7, &bench.disk).unwrap();
    let mut core = core.with_rules(Box::new(|_, change| panic!("{change:?} runs again")));
    core.start(bench.now);
    core.step(Input::Persisted(1), bench.now);
    assert!(core.is_leading());
    assert_eq!(core.state(), bench.core.state());
}

#[test]
fn watchers_learn_which_objects_a_snapshot_has_removed() {
    let web = serde_json::json!({"image": "a", "networks": {"default": {}}});
    let project = serde_json::json!({
        "name": "shop", "services": {"web": web}, "networks": {"default": {"name": "shop_default"}},
    });
    let project = serde_json::from_value(project).unwrap();
    let spec = StackSpec::from_project(&project, &FileDigests::default()).unwrap();
    let mut bench = Bench::new();
    bench.request(1, ChangeKind::ApplyStack(Box::new(ApplyStack::new(spec))));
    bench.write_all();
    let network = bench.core.state().networks.keys().next().unwrap().clone();

    let mut outputs = Vec::new();
    bench.core.replace_state(State::default(), &mut outputs);
    let [Output::Publish(changes)] = &outputs[..] else {
        panic!("no events");
    };
    assert!(changes.events.contains(&cluster::Event::Network(network)));
}

#[test]
fn changes_wait_while_an_entry_is_being_written() {
    let mut bench = Bench::new();
    check(
        &bench.request(1, apply_change("a", "x")),
        &["persist service+stack"],
    );
    for id in 2..=4 {
        check(
            &bench.request(id, apply_change(&format!("s{id}"), "x")),
            &[],
        );
    }
    let lines = bench.write();
    assert!(
        lines.contains(&"persist service+stack+service+stack+service+stack".to_owned()),
        "{lines:?}"
    );
    bench.write_all();
    assert_eq!(bench.replies.len(), 4);
    assert_eq!(bench.core.state().stacks.len(), 4);
}

#[test]
fn only_stale_requests_of_a_batch_are_refused() {
    let mut bench = Bench::new();
    bench.request(1, apply_change("shop", "a"));
    bench.write_all();
    let seen = bench.core.state().stacks[&StackName("shop".into())].version;
    let on_seen = |image| {
        let request = ApplyStack {
            expected: Some(seen),
            ..apply_stack("shop", image)
        };
        ChangeKind::ApplyStack(Box::new(request))
    };
    bench.request(2, on_seen("b"));
    bench.request(3, on_seen("c"));
    bench.request(4, apply_change("other", "a"));
    bench.write_all();
    let replies: Vec<bool> = bench
        .replies
        .iter()
        .map(|(_, result)| result.is_ok())
        .collect();
    assert_eq!(replies, [true, true, false, true]);
    assert!(matches!(
        bench.replies[2].1,
        Err(Failure::Refused(cluster::Refusal::Stale { .. }))
    ));
    let web = ServiceKey::new(&StackName("shop".into()), "web");
    let image = bench
        .core
        .state()
        .service(&web)
        .unwrap()
        .spec
        .compose
        .image
        .clone();
    assert_eq!(image.as_deref(), Some("b"));
}

#[test]
fn answered_requests_survive_a_crash() {
    let mut bench = Bench::new();
    bench.request(1, apply_change("kept", "a"));
    bench.write_all();
    let state = bench.core.state().clone();
    bench.request(2, apply_change("lost", "a"));
    assert_eq!(
        bench.replies.len(),
        1,
        "a request is not answered before it is durable"
    );
    let bench = bench.crash();
    assert_eq!(bench.core.state(), &state);
}

#[test]
fn durable_reports_are_acknowledged_and_not_sent_back() {
    let mut bench = Bench::new();
    bench.open(1);
    bench.request(1, apply_change("shop", "a"));
    bench.write_all();
    let task = *bench.core.state().tasks.keys().next().unwrap();
    let status = TaskStatus {
        phase: cluster::Phase::Preparing,
        ..TaskStatus::default()
    };
    let report = Report {
        sequence: 2,
        statuses: vec![(task, status.clone())],
        ..Report::default()
    };
    check(&bench.report(1, report), &["persist task"]);
    check(
        &bench.write(),
        &["publish 1 events, 0 waits", "assign 1 ack 2"],
    );
    assert_eq!(bench.core.state().tasks[&task].status, status);
    // An agent can request complete assignments. Nothing is written for that.
    let resync = Report {
        sequence: 3,
        resync: true,
        ..Report::default()
    };
    check(&bench.report(1, resync), &["assign 1 complete of 1 ack 3"]);
    // A new session ends the old one.
    let outputs = bench.step(Input::SessionOpened {
        known_nodes: 0,
        seen: None,
        session: SessionId(2),
        node: NodeId(1),
    });
    check(
        &outputs,
        &[
            "end session 1",
            "assign 2 complete of 1 ack 0",
            "assign 2 ack 0",
        ],
    );
    check(
        &bench.report(
            1,
            Report {
                sequence: 4,
                resync: true,
                ..Report::default()
            },
        ),
        &[],
    );
}

#[test]
fn a_new_leader_learns_pids_without_the_log() {
    let mut bench = Bench::new();
    bench.open(1);
    bench.request(1, apply_change("shop", "a"));
    bench.write_all();
    let task = *bench.core.state().tasks.keys().next().unwrap();
    let running = |at: u64| {
        let container = serde_json::json!({
            "state": "running", "generation": 1, "pid": 4242, "restarts": 0, "health": "starting", "image": "a",
            "checks": [{"began_at": 1, "ended_at": 2, "code": 1, "output": "4242 is loading"}],
        });
        let status = serde_json::json!({"phase": "started", "at": at, "container": container});
        Report {
            sequence: 2,
            statuses: vec![(task, serde_json::from_value(status).unwrap())],
            ..Report::default()
        }
    };
    bench.report(1, running(1));
    bench.write_all();
    let mut bench = bench.crash();
    let log = bench.disk.entries.clone();
    assert!(
        log.iter()
            .all(|entry| !String::from_utf8_lossy(&entry.data).contains("4242"))
    );

    bench.open(2);
    check(&bench.report(2, running(2)), &["assign 2 ack 2"]);
    assert_eq!(bench.disk.entries, log);
    let mut view = bench
        .core
        .state()
        .stack_view(&StackName("shop".into()), bench.core.waits())
        .unwrap();
    bench.core.add_details(&mut view);
    assert_eq!(
        view.services["web"].tasks[&task].task.status,
        running(1).statuses[0].1
    );
}

#[test]
fn nodes_without_a_session_are_down_after_a_while() {
    let mut bench = Bench::new();
    bench.open(1);
    check(
        &bench.step(Input::SessionClosed {
            session: SessionId(1),
        }),
        &["wake Some(31000)"],
    );
    bench.now = Timestamp(30_999);
    check(&bench.step(Input::Wake), &[]);
    bench.now = Timestamp(31_000);
    let lines = bench.step(Input::Wake);
    assert_eq!(lines[0], "persist node");
    bench.write_all();
    let down = cluster::NodeState::Down {
        since: Timestamp(1_000),
    };
    assert_eq!(bench.core.state().nodes[&NodeId(1)].state, down);
    bench.open(2);
    assert_eq!(
        bench.core.state().nodes[&NodeId(1)].state,
        cluster::NodeState::Ready
    );
    // After a restart, nodes get the full time to reconnect.
    let bench = bench.crash();
    assert_eq!(bench.core.wake_at, Some(bench.now.plus_ms(30_000)));
}

#[test]
fn a_snapshot_replaces_a_long_log() {
    let mut bench = Bench::new();
    bench.request(0, apply_change("shop", "a"));
    bench.write_all();
    let mut snapshots = 0;
    for id in 1..=SAVE_AFTER_ENTRIES {
        bench.request(id, create_secret(id));
        snapshots += bench
            .write_all()
            .iter()
            .filter(|line| line.starts_with("persist snapshot"))
            .count();
    }
    assert_eq!(snapshots, 1);
    assert!((bench.disk.entries.len() as u64) < SAVE_AFTER_ENTRIES / 2);
    let state = bench.core.state().clone();
    assert_eq!(bench.crash().core.state(), &state);
}

#[test]
fn invalid_data_stops_the_manager() {
    let mut disk = Stored::first(&[1]);
    disk.entries.push(LogEntry {
        index: 2,
        term: 1,
        data: b"cut".to_vec(),
    });
    let mut core = ManagerCore::new(1, 7, &disk).unwrap();
    core.start(Timestamp(1));
    let lines: Vec<String> = core
        .step(Input::Persisted(1), Timestamp(2))
        .iter()
        .map(describe)
        .collect();
    assert!(
        lines
            .last()
            .unwrap()
            .starts_with("stop: cannot read entry 2 of the log"),
        "{lines:?}"
    );
    assert!(core.step(Input::Wake, Timestamp(3)).is_empty());
    disk.snapshot.rows.0.pop();
    assert!(matches!(
        ManagerCore::new(1, 7, &disk),
        Err(StartError::State(_))
    ));
}
