//! Updates of a service `web`, compared as text.

mod replica_data;
mod rollout;
mod successor;

use cluster::{
    ChangeKind, ContainerState, ContainerStatus, Exit, Health, Phase, Task, TaskStatus, Timestamp,
    UpdateState,
};
use serde_json::{Value, json};

use crate::simulated_reports;
use crate::testing::{Bench, key, stack};

pub(super) fn web(image: &str, replicas: u32, deploy: &Value) -> cluster::ApplyStack {
    let mut deploy = deploy.clone();
    deploy["replicas"] = json!(replicas);
    stack(json!({"name": "hello", "services": {"web": {"image": image, "deploy": deploy}}}))
}

/// Creates a cluster where `web` runs image `old`, and then applies image `new`.
pub(super) fn updated(replicas: u32, deploy: &Value) -> Bench {
    let mut bench = Bench::with_nodes(1);
    bench.up(web("old", replicas, deploy)).unwrap();
    bench.converge();
    bench.up(web("new", replicas, deploy)).unwrap();
    bench
}

pub(super) fn advance_clock(bench: &mut Bench, ms: u64) {
    bench.now = bench.now.plus_ms(ms);
}

/// Lets all agents complete their current work.
pub(super) fn perform_work(bench: &mut Bench) {
    for report in simulated_reports(&bench.state, bench.now) {
        bench.apply(report).unwrap();
    }
}

/// Completes replacements whose new tasks were created: the old tasks stop, and the new ones start.
pub(super) fn switch_over(bench: &mut Bench) {
    for _ in ["it is prepared", "the old one has stopped"] {
        perform_work(bench);
        bench.decide();
    }
}

/// Returns the task of a slot that runs this image.
pub(super) fn task<'b>(bench: &'b Bench, slot: u32, image: &str) -> &'b Task {
    let mut tasks = bench.state.tasks.values();
    let fits =
        |task: &&Task| task.slot == slot && task.spec.compose.image.as_deref() == Some(image);
    tasks.find(fits).expect("such a task")
}

pub(super) fn report(
    bench: &mut Bench,
    slot: u32,
    image: &str,
    change: impl Fn(&mut TaskStatus, Timestamp),
) {
    let task = task(bench, slot, image);
    let (id, node, mut status) = (task.id, task.node, task.status.clone());
    change(&mut status, bench.now);
    let statuses = vec![(id, status)];
    bench
        .apply(ChangeKind::Report {
            node,
            statuses,
            ended: Default::default(),
        })
        .unwrap();
}

pub(super) fn set_running(bench: &mut Bench, slot: u32, image: &str, health: Health) {
    report(bench, slot, image, |status, now| {
        status.phase = Phase::Started;
        status.container = Some(ContainerStatus {
            state: ContainerState::Running,
            generation: 1,
            pid: Some(1),
            started_at: Some(now),
            restarts: 0,
            exit: None,
            signal: None,
            health: health.clone(),
            checks: Vec::new(),
            image: String::new(),
        });
    });
}

pub(super) fn crash(bench: &mut Bench, slot: u32, image: &str) {
    set_running(bench, slot, image, Health::None);
    report(bench, slot, image, |status, at| {
        let container = status.container.as_mut().unwrap();
        container.state = ContainerState::Exited;
        container.exit = Some(Exit {
            code: 3,
            oom: false,
            error: None,
            unhealthy: false,
            at,
        });
    });
}

pub(super) fn state(bench: &Bench) -> Option<UpdateState> {
    bench
        .state
        .service(&key("web"))
        .unwrap()
        .update
        .as_ref()
        .map(|update| update.state.clone())
}
