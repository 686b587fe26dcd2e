//! Tasks, services and stacks for tests, and the descriptions of tasks.

use std::sync::Arc;

use cluster::view::{ServiceView, StackView, Wait};
use cluster::{
    ContainerStatus, DesiredState, Exit, Gate, NodeId, Problem, RunState, ServiceKey, ServiceSpec,
    StackName, Task, TaskId, TaskStatus, Version,
};

use super::*;

/// Returns a task. Its container, if any, has this state.
pub fn task(id: u64, state: Option<ContainerState>) -> TaskView {
    let spec: ServiceSpec = serde_json::from_value(serde_json::json!({
        "compose": {}, "networks": {}, "files": [], "volumes": {}, "hash": "",
    }))
    .expect("a valid spec");
    let container = state.map(|state| ContainerStatus {
        state,
        generation: 1,
        pid: None,
        started_at: Some(Timestamp(1_000)),
        restarts: 0,
        exit: None,
        signal: None,
        health: Health::None,
        checks: Vec::new(),
        image: String::new(),
    });
    let phase = if container.is_some() {
        Phase::Started
    } else {
        Phase::Assigned
    };
    TaskView {
        is_node_down: false,
        facts: None,
        task: Task {
            id: TaskId(id),
            service: ServiceKey::new(&StackName("shop".into()), "web"),
            slot: 1,
            spec: Arc::new(spec),
            node: NodeId(1),
            endpoints: Vec::new(),
            desired: DesiredState::Run,
            gate: Gate::Open,
            generation: 1,
            restart_options: Default::default(),
            status: TaskStatus {
                phase,
                container,
                generation: 1,
                ..TaskStatus::default()
            },
            force_update: 0,
            volume_renewals: 0,
            replaces: None,
            outdated: false,
            foreign: false,
            exclusive: false,
            refused_generation: None,
            moves_to: None,
            survives_reboots: false,
            warning: None,
            created_at: Timestamp(1_000),
            ready_at: None,
            version: Version(1),
        },
        container_name: "shop-web-1".into(),
        node: String::new(),
        current: true,
        waits: None,
    }
}

/// Returns a service with a requested number of replicas, and its tasks.
pub fn service(replicas: u32, tasks: Vec<TaskView>) -> ServiceView {
    ServiceView {
        spec: task(0, None).task.spec,
        replicas,
        run: RunState::Started,
        stopped_slots: Default::default(),
        removing: false,
        ports: Vec::new(),
        orphan: false,
        vips: Default::default(),
        docker_access: None,
        update: None,
        tasks: tasks.into_iter().map(|view| (view.task.id, view)).collect(),
        pending: Default::default(),
    }
}

/// Returns a stack of these services.
pub fn stack(services: Vec<(&str, ServiceView)>) -> StackView {
    StackView {
        name: StackName("shop".into()),
        version: Version(1),
        removing: false,
        services: services
            .into_iter()
            .map(|(name, service)| (name.to_owned(), service))
            .collect(),
        networks: Default::default(),
        volumes: Default::default(),
        config_files: Vec::new(),
        maintenance: None,
    }
}

#[cfg(test)]
const NOW: Timestamp = Timestamp(61_000);

#[cfg(test)]
#[track_caller]
fn check(view: &TaskView, state: &str, status: &str, detail: &str) {
    let text = describe(view, NOW);
    assert_eq!(
        (text.state, text.status.as_str(), text.detail.as_str()),
        (state, status, detail)
    );
}

#[test]
fn a_task_without_a_container_shows_why_it_waits() {
    let mut view = task(1, None);
    check(&view, "pending", "pending for 1m", "");
    let reason = "waiting for `db` to become healthy".to_owned();
    view.waits = Some(Wait {
        reason: reason.clone(),
        permanent: false,
        needs_node: false,
        since: Timestamp(51_000),
    });
    check(&view, "pending", "pending for 10s", &reason);
    view.task.status.problem = Some(Problem {
        message: "cannot pull `x`".into(),
        retry_at: None,
    });
    check(&view, "pending", "pending for 10s", "cannot pull `x`");
}

#[test]
fn a_running_task_shows_its_health_and_restarts() {
    let mut view = task(1, Some(ContainerState::Running));
    check(&view, "running", "running for 1m", "");
    for (failing_streak, checks) in [(1, "1 health check"), (3, "3 health checks")] {
        let container = view.task.status.container.as_mut().unwrap();
        container.restarts = 2;
        container.health = Health::Unhealthy {
            failing_streak,
            output: "no route\n".into(),
        };
        let reason = format!("{checks} failed; last output: no route");
        check(&view, "running", "running for 1m (unhealthy)", &reason);
    }
    let container = view.task.status.container.as_mut().unwrap();
    container.health = Health::Healthy;
    container.exit = Some(Exit {
        code: 143,
        oom: false,
        error: None,
        unhealthy: true,
        at: NOW,
    });
    check(
        &view,
        "running",
        "running for 1m (healthy)",
        "restarted 2 times; it was unhealthy",
    );
    view.current = false;
    assert!(describe(&view, NOW).status.ends_with("(being replaced)"));
}

#[test]
fn an_exited_task_shows_its_exit_and_next_start() {
    let mut view = task(1, Some(ContainerState::Exited));
    let container = view.task.status.container.as_mut().unwrap();
    container.exit = Some(Exit {
        code: 137,
        oom: true,
        error: None,
        unhealthy: false,
        at: Timestamp(59_000),
    });
    check(
        &view,
        "exited",
        "exited (137) 2s ago",
        "killed: out of memory",
    );
    let container = view.task.status.container.as_mut().unwrap();
    container.state = ContainerState::Restarting {
        at: Timestamp(64_000),
    };
    container.exit = Some(Exit {
        code: 127,
        oom: false,
        error: Some("`x` is not there".into()),
        unhealthy: false,
        at: NOW,
    });
    check(
        &view,
        "restarting",
        "restarting in 3s after exit 127",
        "`x` is not there",
    );
    let container = view.task.status.container.as_mut().unwrap();
    container.exit = Some(Exit {
        code: 143,
        oom: false,
        error: None,
        unhealthy: true,
        at: NOW,
    });
    check(
        &view,
        "restarting",
        "restarting in 3s, because it was unhealthy",
        "",
    );
    let container = view.task.status.container.as_mut().unwrap();
    container.state = ContainerState::Restarting { at: NOW };
    let overdue = "waiting to restart, because it was unhealthy";
    check(&view, "restarting", overdue, "");
}

#[test]
fn a_created_task_shows_whose_namespace_it_waits_for() {
    let mut view = task(1, Some(ContainerState::Created));
    check(&view, "created", "created", "");
    let mut spec = (*view.task.spec).clone();
    spec.compose.network_mode = Some("service:db".into());
    view.task.spec = Arc::new(spec);
    check(
        &view,
        "created",
        "created",
        "waiting for `db` to share its network",
    );
}
