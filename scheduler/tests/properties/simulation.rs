//! A cluster state that random events and the scheduler change, with checks after each change.

use std::collections::BTreeSet;

use cluster::{
    ApplyStack, Availability, Change, ChangeKind, ContainerState, Exit, FileDigests, Gate, Health,
    MembershipAction, NodeDescription, NodeId, Phase, Refusal, RunAction, ServiceKey, StackName,
    StackSpec, State, StopOptions, TaskId, TaskStatus, Timestamp,
};
use scheduler::{decide, decide_all, decide_touched, simulated_reports};

use crate::events::{Event, SERVICES, ServiceShape, project, resource_action};
use crate::invariants::{check_allocations, check_gate};
use crate::nodes::Nodes;

pub(crate) struct Simulation {
    pub(crate) state: State,
    pub(crate) now: Timestamp,
    /// Tasks whose gates must stay open.
    open_gates: BTreeSet<TaskId>,
    nodes: Nodes,
    /// The earliest time at which a decision asked for another one.
    wake_at: Option<Timestamp>,
}

impl Simulation {
    /// Creates a cluster of two nodes.
    pub(crate) fn new() -> Self {
        let mut simulation = Self {
            state: State::new(),
            now: Timestamp(0),
            open_gates: BTreeSet::new(),
            nodes: Nodes::default(),
            wake_at: None,
        };
        simulation.handle(&Event::NodeUp(0));
        simulation.handle(&Event::NodeUp(1));
        simulation
    }

    /// Applies a change. It may be refused, but then the state must stay the same.
    fn apply(&mut self, kind: ChangeKind) -> Result<(), Refusal> {
        self.now = self.now.plus_ms(1);
        let before = self.state.clone();
        let result = self.state.apply(Change {
            at: self.now,
            kind: kind.clone(),
        });
        if result.as_ref().map_or(true, Vec::is_empty) {
            assert_eq!(
                self.state, before,
                "changed without an event: {kind:?} -> {result:?}"
            );
        }
        assert!(self.state.has_exact_lookup(), "after {kind:?}");
        self.nodes
            .follow(&mut self.state, result.as_deref().unwrap_or_default());
        result.map(|_| ())
    }

    pub(crate) fn handle(&mut self, event: &Event) {
        match event {
            Event::Up {
                stack,
                shape,
                force,
                orphans,
            } => self.up(*stack, shape, *force, *orphans),
            Event::Down { .. } | Event::Scale { .. } | Event::Run { .. } => self.control(event),
            Event::Resource(action) => {
                let _ = self.apply(ChangeKind::SetResource(resource_action(*action)));
            }
            Event::CreateCluster => self.create_cluster(),
            Event::NodeUp(number) => {
                let description = NodeDescription {
                    name: number.to_string(),
                    os: "linux".into(),
                    labels: [("zone".into(), (number % 2).to_string())].into(),
                    control: Some(([10, 0, 0, *number], self.now.0 as u16).into()),
                    data: Some(([10, 0, 0, *number], 4790).into()),
                    ..Default::default()
                };
                let node = NodeId(u64::from(*number));
                let _ = self.apply(ChangeKind::PutNode { node, description });
            }
            Event::NodeDown(number) => {
                let node = NodeId(u64::from(*number));
                let known = self.state.nodes.get(&node);
                let version = known.map_or(Default::default(), |node| node.version);
                let _ = self.apply(ChangeKind::NodeDown { node, version });
            }
            Event::SetNode(number, kind) => {
                let kinds = [
                    Availability::Active,
                    Availability::Cordoned,
                    Availability::Drained,
                ];
                let _ = self.apply(ChangeKind::Membership(MembershipAction::SetNode {
                    node: NodeId(u64::from(*number)),
                    labels: Default::default(),
                    resources: Default::default(),
                    availability: Some(kinds[usize::from(*kind)]),
                }));
            }
            Event::AgentsWork => {
                for report in simulated_reports(&self.state, self.now) {
                    self.apply(report).expect("reports are never refused");
                }
            }
            Event::Exit { .. } | Event::BecomeUnhealthy { .. } | Event::Disappear { .. } => {
                self.change_container(event);
            }
            Event::Wait(ms) => self.now = self.now.plus_ms(u64::from(*ms)),
            Event::Decide => self.decide_until_done(),
        }
        // A user's request may close gates. Decisions must not, see `check`.
        let is_open = |id: &TaskId| {
            let task = self.state.tasks.get(id);
            task.is_some_and(|task| task.gate == Gate::Open)
        };
        self.open_gates.retain(is_open);
    }

    fn create_cluster(&mut self) {
        let cluster = serde_json::json!({
            "id": "7c1f", "authority": {"certificate": "", "key": ""}, "tokens": {}, "created_at": 0,
            "node_subnet": "10.99.0.0/22",
        });
        let _ = self.apply(ChangeKind::Membership(MembershipAction::Create {
            cluster: serde_json::from_value(cluster).expect("a cluster"),
            node: NodeId(0),
            name: String::new(),
            key: String::new(),
        }));
    }

    fn up(&mut self, stack: u8, shape: &[ServiceShape], force: bool, orphans: bool) {
        let spec = StackSpec::from_project(&project(stack, shape), &FileDigests::default());
        let spec = spec.expect("a valid project");
        let force_recreate = spec.services.keys().filter(|_| force).cloned().collect();
        let request = ApplyStack {
            force_recreate,
            remove_orphans: orphans,
            ..ApplyStack::new(spec)
        };
        let _ = self.apply(ChangeKind::ApplyStack(Box::new(request)));
    }

    /// Handles the requests of users that change existing services.
    fn control(&mut self, event: &Event) {
        let stop_options = StopOptions::default();
        let stack_name = |stack: &u8| StackName(format!("s{stack}"));
        let key = |stack: &u8, service: &u8| {
            ServiceKey::new(&stack_name(stack), SERVICES[usize::from(*service) % 4])
        };
        let change = match event {
            Event::Down { stack, volumes } => ChangeKind::RemoveStack {
                stack: stack_name(stack),
                volumes: *volumes,
                only: None,
                stop_options,
            },
            Event::Scale {
                stack,
                service,
                replicas,
            } => ChangeKind::Scale {
                replicas: [(key(stack, service), *replicas)].into(),
            },
            Event::Run {
                stack,
                service,
                action,
            } => ChangeKind::SetRun {
                services: vec![key(stack, service)],
                action: match action {
                    0 => RunAction::Start,
                    1 => RunAction::Stop(stop_options),
                    2 => RunAction::Restart(stop_options),
                    _ => RunAction::Remove(stop_options),
                },
            },
            _ => return,
        };
        let _ = self.apply(change);
    }

    /// Changes the status of one running container, if there is any.
    fn change_container(&mut self, event: &Event) {
        let (Event::Exit { which, .. }
        | Event::BecomeUnhealthy { which }
        | Event::Disappear { which }) = event
        else {
            return;
        };
        let tasks = self.state.tasks.values();
        let running: Vec<_> = tasks.filter(|task| task.is_running()).collect();
        let Some(task) = running.get(usize::from(*which) % running.len().max(1)) else {
            return;
        };
        let (node, id, mut status) = (task.node, task.id, task.status.clone());
        change_status(&mut status, event, self.now);
        let _ = self.apply(ChangeKind::Report {
            node,
            statuses: vec![(id, status)],
            ended: Default::default(),
        });
    }

    /// Applies decisions until there are none left, and checks each of them.
    fn decide_until_done(&mut self) {
        for _ in 0..100 {
            let touched = self.state.take_touched();
            let is_due = self.wake_at.take_if(|at| *at <= self.now).is_some();
            let decide = if is_due { decide } else { decide_touched };
            let decision = decide(&self.state, &touched, self.now);
            self.wake_at = self.wake_at.into_iter().chain(decision.wake_at).min();
            assert_eq!(
                decision,
                decide(&self.state, &touched, self.now),
                "decisions are not deterministic"
            );
            if decision.changes.is_empty() {
                let full = decide_all(&self.state, self.now);
                assert!(
                    full.changes.is_empty(),
                    "a full pass finds more: {:?}",
                    full.changes
                );
                let is_in_time = |needed| self.wake_at.is_some_and(|at| at <= needed);
                assert!(full.wake_at.is_none_or(is_in_time), "a timer is missing");
                return;
            }
            let before = self.state.clone();
            for kind in decision.changes {
                let now = self.now;
                let applied = self.apply(kind.clone());
                assert!(
                    applied.is_ok(),
                    "a decision was refused: {kind:?}: {applied:?}"
                );
                self.now = now;
                self.check(&before, &kind);
            }
        }
        panic!("decisions do not end");
    }

    fn check(&mut self, before: &State, last: &ChangeKind) {
        check_allocations(&self.state);
        let opened = match last {
            ChangeKind::OpenGate { task, .. } => Some(*task),
            ChangeKind::CreateTask {
                gate: Gate::Open, ..
            } => {
                let newest = self.state.tasks.values().max_by_key(|task| task.version);
                newest.map(|task| task.id)
            }
            _ => None,
        };
        if let Some(id) = opened {
            self.open_gates.insert(id);
            check_gate(before, &self.state, id);
        }
        let tasks = self.open_gates.iter();
        for task in tasks.filter_map(|id| self.state.tasks.get(id)) {
            assert_eq!(task.gate, Gate::Open, "a decision closed a gate");
        }
    }
}

fn change_status(status: &mut TaskStatus, event: &Event, at: Timestamp) {
    if let Event::Disappear { .. } = event {
        status.phase = Phase::Removed;
        status.container = None;
    }
    let Some(container) = &mut status.container else {
        return;
    };
    match event {
        Event::Exit { code, .. } => {
            container.state = ContainerState::Exited;
            container.exit = Some(Exit {
                code: *code,
                oom: false,
                error: None,
                unhealthy: false,
                at,
            });
        }
        Event::BecomeUnhealthy { .. } => {
            container.health = Health::Unhealthy {
                failing_streak: 3,
                output: String::new(),
            };
        }
        _ => {}
    }
}
