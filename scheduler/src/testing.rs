//! A simulated cluster for tests. Its nodes complete all their work unless a test says otherwise.

mod text;

use cluster::{
    ApplyStack, Availability, Change, ChangeKind, ContainerState, Event, FileDigests,
    MembershipAction, NodeDescription, NodeId, Refusal, ServiceKey, StackName, StackSpec, State,
    Task, TaskStatus, Timestamp,
};

use crate::{Decision, decide, simulated_reports};

/// A cluster state with a clock.
#[derive(Clone)]
pub(crate) struct Bench {
    pub(crate) state: State,
    pub(crate) now: Timestamp,
}

/// Creates a request to apply a project, which is given in Compose's canonical JSON.
pub(crate) fn stack(project: serde_json::Value) -> ApplyStack {
    let project = serde_json::from_value(project).expect("a project");
    ApplyStack::new(
        StackSpec::from_project(&project, &FileDigests::default()).expect("a valid project"),
    )
}

/// Creates a request to apply a stack `hello` with only the service `web`.
pub(crate) fn one(service: serde_json::Value) -> ApplyStack {
    stack(serde_json::json!({"name": "hello", "services": {"web": service}}))
}

/// Returns the project of examples/stacks/hello.
pub(crate) fn hello() -> serde_json::Value {
    serde_json::json!({
        "name": "hello",
        "services": {
            "store": {"image": "orc/demo", "volumes": [{"type": "volume", "source": "data", "target": "/data"}]},
            "seed": {"image": "orc/demo", "depends_on": {"store": {"condition": "service_healthy"}}},
            "web": {
                "image": "orc/demo",
                "deploy": {"replicas": 3},
                "ports": [{"target": 80, "published": "8080", "protocol": "tcp"}],
                "depends_on": {
                    "store": {"condition": "service_healthy"},
                    "seed": {"condition": "service_completed_successfully"}
                }
            }
        },
        "volumes": {"data": {}}
    })
}

impl Bench {
    /// Creates a cluster of nodes named `a`, `b`, ... with 4 cores and 8 GiB of memory each.
    pub(crate) fn with_nodes(count: u64) -> Self {
        let mut bench = Self {
            state: State::new(),
            now: Timestamp(1_000),
        };
        for id in 1..=count {
            bench.node(id, |_| {});
        }
        bench
    }

    pub(crate) fn node(&mut self, id: u64, describe: impl Fn(&mut NodeDescription)) {
        let letter = u8::try_from(id).expect("few nodes") + b'a' - 1;
        let mut description = NodeDescription {
            name: char::from(letter).to_string(),
            cpu_nanos: 4_000_000_000,
            memory_bytes: 8 << 30,
            os: "linux".to_owned(),
            architecture: "amd64".to_owned(),
            ..NodeDescription::default()
        };
        describe(&mut description);
        self.apply(ChangeKind::PutNode {
            node: NodeId(id),
            description,
        })
        .expect("a node");
    }

    /// Changes a node as `orc node set` does.
    pub(crate) fn set_node(
        &mut self,
        id: u64,
        availability: Availability,
        labels: &[(&str, &str)],
    ) {
        let labels = labels
            .iter()
            .map(|(name, value)| ((*name).to_owned(), Some((*value).to_owned())));
        let action = MembershipAction::SetNode {
            node: NodeId(id),
            labels: labels.collect(),
            resources: Default::default(),
            availability: Some(availability),
        };
        self.apply(ChangeKind::Membership(action)).expect("a node");
    }

    pub(crate) fn apply(&mut self, kind: ChangeKind) -> Result<Vec<Event>, Refusal> {
        self.now = self.now.plus_ms(1);
        self.state.apply(Change { at: self.now, kind })
    }

    pub(crate) fn up(&mut self, put: ApplyStack) -> Result<Vec<Event>, Refusal> {
        self.apply(ChangeKind::ApplyStack(Box::new(put)))
    }

    /// Decides and applies until there are no more changes. The agents do nothing meanwhile.
    pub(crate) fn decide(&mut self) -> (String, Decision) {
        let mut text = String::new();
        for _ in 0..1_000 {
            let touched = self.state.take_touched();
            let decision = decide(&self.state, &touched, self.now);
            for change in &decision.changes {
                text.push_str(&text::line(&self.state, change));
                text.push('\n');
            }
            for kind in decision.changes.clone() {
                self.apply(kind).expect("what was just decided fits");
            }
            if decision.changes.is_empty() {
                return (text, decision);
            }
        }
        panic!("no fixpoint:\n{text}");
    }

    /// Lets the scheduler and the agents work until nothing changes.
    pub(crate) fn converge(&mut self) -> String {
        let mut text = String::new();
        for _ in 0..1_000 {
            text.push_str(&self.decide().0);
            let reports = simulated_reports(&self.state, self.now);
            if reports.is_empty() {
                self.finish_rollouts();
                return text;
            }
            for mut report in reports {
                if let ChangeKind::Report { statuses, .. } = &mut report {
                    for (id, status) in statuses {
                        let task = &self.state.tasks[id];
                        let known = task.status.data.clone();
                        status.data = known.or_else(|| Some(facts_of(&task.spec)));
                    }
                }
                self.apply(report).expect("a report");
            }
        }
        panic!("the cluster does not converge:\n{text}");
    }

    /// Finishes all rollouts at once. The scheduler would wait until the containers have run for a while.
    fn finish_rollouts(&mut self) {
        let stacks: Vec<StackName> = self.state.stacks_rolling_out().cloned().collect();
        for stack in stacks {
            let newest = self.state.histories[&stack].newest().expect("a revision");
            let revision = newest.number;
            self.apply(ChangeKind::FinishRollout { stack, revision })
                .expect("a rollout");
        }
    }

    /// Returns all current waits as text, one per line.
    pub(crate) fn waits(&self) -> String {
        let decision = crate::decide_all(&self.state, self.now);
        let mut waits: Vec<String> = decision
            .blocked
            .values()
            .flatten()
            .map(|b| {
                let mark = if b.wait.permanent { " (permanent)" } else { "" };
                format!("{}-{}: {}{mark}", b.service.service, b.slot, b.wait.reason)
            })
            .collect();
        waits.sort();
        waits.join("\n")
    }

    pub(crate) fn task(&self, service: &str, slot: u32) -> &Task {
        let task = self
            .state
            .tasks
            .values()
            .find(|t| t.service.service == service && t.slot == slot);
        task.expect("such a task")
    }

    /// Reports a changed status of a task.
    pub(crate) fn report(&mut self, service: &str, slot: u32, change: impl Fn(&mut TaskStatus)) {
        let task = self.task(service, slot);
        let (id, node, mut status) = (task.id, task.node, task.status.clone());
        change(&mut status);
        self.send_status(id, node, status);
    }

    /// Applies the part of an agent's report that a leader would write to its log.
    pub(crate) fn send_status(
        &mut self,
        id: cluster::TaskId,
        node: NodeId,
        mut status: TaskStatus,
    ) {
        status.at = self.now;
        status.take_details();
        let ended = Default::default();
        self.apply(ChangeKind::Report {
            node,
            statuses: vec![(id, status)],
            ended,
        })
        .expect("a report");
    }

    /// Reports that a container exited.
    pub(crate) fn exit(&mut self, service: &str, code: i32) {
        let at = self.now;
        self.report(service, 1, |status| {
            let container = status.container.as_mut().expect("a container");
            container.state = ContainerState::Exited;
            container.exit = Some(cluster::Exit {
                code,
                oom: false,
                error: None,
                unhealthy: false,
                at,
            });
        });
    }
}

/// Returns what an agent reports about a container. The image `postgres` is a server, unless it gets another program.
fn facts_of(spec: &cluster::ServiceSpec) -> cluster::DataFacts {
    let compose = &spec.compose;
    let is_server = compose.image.as_deref() == Some("postgres")
        && compose
            .command
            .iter()
            .flatten()
            .take(1)
            .all(|word| word.starts_with('-'));
    let mut mounts = compose.volumes.iter();
    let mount = mounts.find(|mount| is_server && mount.target.starts_with("/var/lib/postgresql"));
    cluster::DataFacts {
        database: mount.map(|mount| cluster::Database {
            mount: mount.target.clone(),
            inner: String::new(),
            locks_itself: false,
            is_assumed: false,
        }),
        ..Default::default()
    }
}

/// Returns the key of a service of the stack `hello`.
pub(crate) fn key(service: &str) -> ServiceKey {
    ServiceKey::new(&StackName("hello".to_owned()), service)
}

/// Compares texts line by line, without indentation and empty lines.
#[track_caller]
pub(crate) fn check(actual: &str, expected: &str) {
    let trim = |text: &str| {
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
        lines.collect::<Vec<_>>().join("\n")
    };
    assert_eq!(trim(actual), trim(expected), "\n--- actual\n{actual}");
}

/// Returns the tasks and their nodes: `web-1 on a`.
pub(crate) fn places(bench: &Bench) -> Vec<String> {
    let tasks = bench.state.tasks.values().map(|task| {
        let node = bench.state.nodes[&task.node].name();
        format!("{}-{} on {node}", task.service.service, task.slot)
    });
    let mut places: Vec<String> = tasks.collect();
    places.sort();
    places
}

pub(crate) fn lose(bench: &mut Bench, id: u64) {
    let node = NodeId(id);
    let version = bench.state.nodes[&node].version;
    bench
        .apply(ChangeKind::NodeDown { node, version })
        .expect("a node");
}

/// Turns the nodes into a cluster, which remembers the names of those that leave.
pub(crate) fn found_cluster(bench: &mut Bench) {
    let authority = cluster::Authority {
        certificate: String::new(),
        key: String::new(),
    };
    bench.state.cluster = Some(cluster::Cluster {
        id: "7c1f".into(),
        authority,
        node_subnet: "10.255.0.0/18".parse().expect("a subnet"),
        pool: None,
        tokens: Default::default(),
        is_encrypted: false,
        allows_plain_text: true,
        former_nodes: Default::default(),
        managers: Default::default(),
        created_at: bench.now,
    });
}
