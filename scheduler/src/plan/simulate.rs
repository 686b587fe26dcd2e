//! Simulates agents that complete all their work at once.

use std::collections::{BTreeMap, BTreeSet};

use cluster::compose_spec::Condition;
use cluster::{
    ChangeKind, ContainerState, ContainerStatus, DesiredState, Exit, Gate, Health, NodeId, Phase,
    RemovedResources, State, Task, TaskId, TaskStatus, Timestamp,
};

/// Returns the reports that ready nodes would send if all their work succeeded at once, or nothing
/// if they have nothing new to report. Services become healthy, or exit with code 0, if a dependent
/// waits for that.
#[must_use]
pub fn simulated_reports(state: &State, now: Timestamp) -> Vec<ChangeKind> {
    let mut news = news_of(state, state.tasks.values(), now);
    for (name, network) in state
        .networks
        .iter()
        .filter(|(_, network)| network.removing)
    {
        if state.tasks_in(name).next().is_none() {
            for node in network.nodes.iter().filter(|node| state.is_up(**node)) {
                news.entry(*node).or_default().1.networks.push(name.clone());
            }
        }
    }
    for (name, volume) in state.volumes.iter().filter(|(_, volume)| volume.removing) {
        let in_use = |task: &Task| task.volumes().any(|used| used == name);
        let nodes = volume.nodes();
        for node in nodes.filter(|node| state.is_up(*node) && !state.tasks_on(*node).any(in_use)) {
            news.entry(node).or_default().1.volumes.push(name.clone());
        }
    }
    into_reports(news).chain(answers(state)).collect()
}

/// Returns only the reports about some tasks.
pub(super) fn reports_about(
    state: &State,
    tasks: &BTreeSet<TaskId>,
    now: Timestamp,
) -> Vec<ChangeKind> {
    let tasks = tasks.iter().filter_map(|id| state.tasks.get(id));
    into_reports(news_of(state, tasks, now)).collect()
}

type News = BTreeMap<NodeId, (Vec<(TaskId, TaskStatus)>, RemovedResources)>;

fn news_of<'a>(state: &State, tasks: impl Iterator<Item = &'a Task>, now: Timestamp) -> News {
    let mut news = News::new();
    for task in tasks.filter(|task| state.is_up(task.node)) {
        let mut status = outcome(state, task, now);
        status.at = task.status.at;
        if status != task.status {
            news.entry(task.node).or_default().0.push((task.id, status));
        }
    }
    news
}

fn into_reports(news: News) -> impl Iterator<Item = ChangeKind> {
    news.into_iter()
        .map(|(node, (statuses, ended))| ChangeKind::Report {
            node,
            statuses,
            ended,
        })
}

/// Returns descriptions in which nodes have everything that they have not answered yet.
fn answers(state: &State) -> impl Iterator<Item = ChangeKind> {
    let services = state.cluster.iter().flat_map(|_| state.services());
    let needs: BTreeSet<_> = services
        .flat_map(|(key, service)| {
            let parents = state.parent_needs(&key.stack, &service.spec);
            service.spec.host_needs().into_iter().chain(parents)
        })
        .collect();
    let ready = state
        .nodes
        .values()
        .filter(|node| node.state == cluster::NodeState::Ready);
    ready.filter_map(move |node| {
        let mut open = needs
            .iter()
            .filter(|need| node.provides(need).is_none())
            .peekable();
        open.peek()?;
        let mut description = node.description.clone();
        description
            .provides
            .extend(open.map(|need| (need.clone(), true)));
        Some(ChangeKind::PutNode {
            node: node.id,
            description,
        })
    })
}

fn outcome(state: &State, task: &Task, now: Timestamp) -> TaskStatus {
    let mut status = started_or_stopped(task, now);
    if task.container().is_none() && status.container.is_some() {
        // Only an agent of the previous release reports nothing, and its containers count as databases.
        status.data.get_or_insert_default();
    }
    if let Some(container) = &mut status.container
        && container.state == ContainerState::Running
        && (&task.desired, &task.gate) == (&DesiredState::Run, &Gate::Open)
    {
        if is_waited_for(state, task, Condition::CompletedSuccessfully) {
            end(container, 0, now);
        } else if is_waited_for(state, task, Condition::Healthy) {
            container.health = Health::Healthy;
        }
    }
    status
}

/// Returns the status of a task after its agent has done what the manager wants.
pub(crate) fn started_or_stopped(task: &Task, now: Timestamp) -> TaskStatus {
    let mut status = task.status.clone();
    match (&task.desired, &task.gate) {
        (DesiredState::Remove(_), _) => {
            status.phase = Phase::Removed;
            status.container = None;
        }
        (DesiredState::Stop(_), _) => {
            status.stopped_generation = Some(task.generation);
            match &mut status.container {
                Some(container) if container.is_alive() => end(container, 143, now),
                _ => status.phase = status.phase.max(Phase::Prepared),
            }
        }
        (DesiredState::Run, Gate::Held) => status.phase = status.phase.max(Phase::Prepared),
        (DesiredState::Run, Gate::Open) => {
            if !task.is_running() && task.final_exit().is_none() {
                status.phase = Phase::Started;
                status.container = Some(running(task, now));
            }
        }
    }
    status
}

fn running(task: &Task, now: Timestamp) -> ContainerStatus {
    ContainerStatus {
        state: ContainerState::Running,
        generation: task.generation,
        pid: None,
        started_at: Some(now),
        restarts: 0,
        exit: None,
        signal: None,
        health: Health::None,
        checks: Vec::new(),
        image: String::new(),
    }
}

fn end(container: &mut ContainerStatus, code: i32, now: Timestamp) {
    container.state = ContainerState::Exited;
    container.exit = Some(Exit {
        code,
        oom: false,
        error: None,
        unhealthy: false,
        at: now,
    });
}

fn is_waited_for(state: &State, task: &Task, condition: Condition) -> bool {
    state.dependents(&task.service).any(|(_, dependent)| {
        let dependency = dependent.spec.compose.depends_on.get(&task.service.service);
        !dependent.removing
            && dependency.is_some_and(|dependency| dependency.condition == condition)
    })
}
