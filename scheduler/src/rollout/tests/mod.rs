//! The results of revisions, with agents whose containers behave as each test says.

mod blame;
mod deadlines;
mod evidence;
mod migrations;
mod roles;
mod routes;
mod secrets;
mod silence;
mod watch;

use cluster::{
    ApplyStack, ChangeKind, ContainerState, Exit, Health, History, RevisionNote, RevisionOrigin,
    Rollout, RolloutPolicy, Task, TaskStatus, Timestamp,
};
use serde_json::{Value, json};

use crate::testing::{Bench, key, stack};

const TIMEOUT_MS: u64 = 100_000;
const STEP_MS: u64 = 500;

/// A stack `hello` whose containers follow the names of their images:
///
/// - `crash-MS` exits that long after each start, and restarts after 100 ms.
/// - `sick-MS` does the same before its first health check, until it is repaired.
/// - `slow-MS` is unhealthy for that long.
/// - `job-MS` exits with code 0 after that time.
/// - `tick-MS` does the same, and restarts after 10 s.
/// - `steps-MS` needs that long for its `pre_start` steps, if it has any.
///
/// Anything after a colon only distinguishes releases.
struct Shop {
    bench: Bench,
    /// The services that crash a second after each start, whatever their image is.
    failing: Vec<&'static str>,
    is_repaired: bool,
    /// `SERVICE IMAGE` of each start that was not a restart, in order.
    starts: Vec<String>,
    wake_at: Option<Timestamp>,
}

impl Shop {
    fn new(nodes: u64) -> Self {
        Self {
            bench: Bench::with_nodes(nodes),
            failing: Vec::new(),
            is_repaired: false,
            starts: Vec::new(),
            wake_at: None,
        }
    }

    /// Applies services as `orc up` does.
    fn up(&mut self, services: Value) {
        self.apply(request(services));
    }

    /// Applies services as `orc up --wait --rollback` does.
    fn deploy(&mut self, services: Value) {
        let rollout = Some(RolloutPolicy {
            timeout_ms: TIMEOUT_MS,
            rolls_back: true,
        });
        self.apply(ApplyStack {
            rollout,
            ..request(services)
        });
    }

    /// Does what `orc rollback` does.
    fn roll_back(&mut self) {
        let note = RevisionNote {
            origin: RevisionOrigin::Rollback,
            ..RevisionNote::default()
        };
        let history = self.history();
        let mut request = history.restore(&key("").stack, history.rollback_target().unwrap(), note);
        let view = self
            .bench
            .state
            .stack_view(&key("").stack, &Default::default());
        view.unwrap().keep_manual_changes(&mut request);
        self.apply(request);
    }

    /// Does what `orc node rm --force` does.
    fn remove_node(&mut self, node: u64) {
        let removal = cluster::MembershipAction::RemoveNode {
            node: cluster::NodeId(node),
            lose_volumes: false,
            force: true,
            leaving: false,
        };
        self.bench.apply(ChangeKind::Membership(removal)).unwrap();
    }

    /// Does what `orc volume forget hello_data` does.
    fn forget_volume(&mut self) {
        let forget = cluster::DataAction::Forget(cluster::Place::parse("hello_data"));
        let kind = ChangeKind::SetResource(cluster::ResourceAction::Data(forget));
        self.bench.apply(kind).unwrap();
    }

    fn apply(&mut self, mut request: ApplyStack) {
        request.remove_orphans = true;
        self.bench.up(request).unwrap();
        self.run_for(0);
    }

    fn run_for(&mut self, ms: u64) {
        let end = self.bench.now.plus_ms(ms);
        loop {
            self.decide();
            while self.report_next() {
                self.decide();
            }
            if self.bench.now >= end {
                return;
            }
            self.bench.now = self.bench.now.plus_ms(STEP_MS);
        }
    }

    /// Decides as a leader does: about what was touched, and about deadlines only when its timer is due.
    fn decide(&mut self) {
        for _ in 0..1_000 {
            let bench = &mut self.bench;
            let touched = bench.state.take_touched();
            let decision = match self.wake_at.take_if(|at| *at <= bench.now) {
                Some(_) => crate::decide(&bench.state, &touched, bench.now),
                None => crate::decide_touched(&bench.state, &touched, bench.now),
            };
            self.wake_at = self.wake_at.into_iter().chain(decision.wake_at).min();
            if decision.changes.is_empty() {
                return;
            }
            for kind in decision.changes {
                bench.apply(kind).unwrap();
            }
        }
        panic!("the decisions do not end");
    }

    /// Reports one change of a container. Returns whether there was any.
    fn report_next(&mut self) -> bool {
        let state = &self.bench.state;
        let mut tasks = state.tasks.values().filter(|task| state.is_up(task.node));
        let Some((task, status)) =
            tasks.find_map(|task| Some((task.clone(), self.next_status(task)?)))
        else {
            return false;
        };
        let generation = |status: &TaskStatus| status.container.as_ref().map(|it| it.generation);
        if generation(&status) > generation(&task.status) {
            self.starts
                .push(format!("{} {}", task.service.service, image(&task)));
        }
        self.bench.send_status(task.id, task.node, status);
        true
    }

    fn next_status(&self, task: &Task) -> Option<TaskStatus> {
        let now = self.bench.now;
        let (kind, ms) = match self.failing.contains(&task.service.service.as_str()) {
            true => ("crash", 1_000),
            false => behaviour(task),
        };
        let mut status = task.status.clone();
        let is_started = task
            .container()
            .is_some_and(|it| it.generation == task.generation);
        if task.desired != cluster::DesiredState::Run || !is_started {
            let runs_steps =
                kind == "steps" && !task.spec.compose.pre_start.is_empty() && task.slot == 1;
            if runs_steps
                && task.desired == cluster::DesiredState::Run
                && task.is_prepared()
                && now < task.status.at.plus_ms(ms)
            {
                return None;
            }
            status = match runs_steps && task.status.phase < cluster::Phase::Prepared {
                true => TaskStatus {
                    phase: cluster::Phase::Prepared,
                    ..status
                },
                false => crate::plan::started_or_stopped(task, now),
            };
        }
        if let Some(container) = status
            .container
            .as_mut()
            .filter(|_| task.desired == cluster::DesiredState::Run)
        {
            let is_due = now >= container.started_at?.plus_ms(ms);
            if kind == "sick" && container.health == Health::None {
                container.health = Health::Starting;
            }
            match (kind, container.state) {
                (_, ContainerState::Restarting { at }) if now >= at => {
                    (container.state, container.started_at) = (ContainerState::Running, Some(now));
                    container.restarts += 1;
                }
                ("sick", ContainerState::Running) if self.is_repaired => {
                    container.health = Health::Healthy
                }
                ("crash" | "sick", ContainerState::Running) if is_due => {
                    container.state = ContainerState::Restarting {
                        at: now.plus_ms(100),
                    };
                    container.exit = exit(1, now);
                }
                ("job", ContainerState::Running) if is_due => {
                    (container.state, container.exit) = (ContainerState::Exited, exit(0, now));
                }
                ("tick", ContainerState::Running) if is_due => {
                    let at = now.plus_ms(10_000);
                    container.state = ContainerState::Restarting { at };
                    container.exit = exit(0, now);
                }
                ("slow", _) if is_due => container.health = Health::Healthy,
                ("slow", _) => {
                    container.health = Health::Unhealthy {
                        failing_streak: 3,
                        output: String::new(),
                    }
                }
                _ => {}
            }
        }
        (status != task.status).then_some(status)
    }

    fn history(&self) -> History {
        self.bench
            .state
            .history(&key("").stack, self.bench.now)
            .unwrap()
    }

    /// Returns the result of each revision, the oldest first.
    fn results(&self) -> Vec<&'static str> {
        let history = self.history();
        let word = |revision: &cluster::Revision| match revision.rollout {
            Rollout::Succeeded if history.is_watched(revision) => "watched",
            Rollout::Succeeded => "succeeded",
            Rollout::Running(_) => "running",
            Rollout::Replaced => "replaced",
            Rollout::Failed(_) => "failed",
            Rollout::RolledBack(_) => "rolled back",
        };
        history.revisions.iter().map(word).collect()
    }

    /// Returns the reason for the result of a revision.
    fn reason(&self, number: u64) -> String {
        match &self.history().revision(number).unwrap().rollout {
            Rollout::Running(reason) | Rollout::Failed(reason) | Rollout::RolledBack(reason) => {
                reason.clone()
            }
            _ => String::new(),
        }
    }

    /// Returns the images of the containers of a service that run on nodes that are up.
    fn running(&self, service: &str) -> Vec<&str> {
        let state = &self.bench.state;
        let tasks = state.tasks_of(&key(service));
        tasks
            .filter(|task| task.is_alive() && state.is_up(task.node))
            .map(image)
            .collect()
    }

    fn node_of(&self, service: &str) -> u64 {
        self.bench.task(service, 1).node.0
    }
}

fn exit(code: i32, at: Timestamp) -> Option<Exit> {
    Some(Exit {
        code,
        oom: false,
        error: None,
        unhealthy: false,
        at,
    })
}

fn request(services: Value) -> ApplyStack {
    stack(json!({"name": "hello", "services": services, "volumes": {"data": {}}}))
}

fn image(task: &Task) -> &str {
    task.spec.compose.image.as_deref().unwrap()
}

fn behaviour(task: &Task) -> (&str, u64) {
    let name = image(task).split(':').next().unwrap();
    name.split_once('-')
        .map_or((name, 0), |(kind, ms)| (kind, ms.parse().unwrap()))
}

/// Returns a service with a volume, which therefore waits for its node.
fn database() -> Value {
    json!({"image": "db", "volumes": [{"type": "volume", "source": "data", "target": "/data"}]})
}

/// Returns the value of `deploy` that keeps a service on some nodes.
fn placed(constraint: &str) -> Value {
    json!({"placement": {"constraints": [format!("node.hostname{constraint}")]}})
}
