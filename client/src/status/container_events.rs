//! Derives container events from two states of a stack. Pure.

use std::collections::{BTreeMap, BTreeSet};

use cluster::view::{StackView, TaskView};
use cluster::{ContainerState, ContainerStatus, DesiredState, Health, Task, TaskId, Timestamp};

/// An event of a container, named as in Docker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerEvent {
    pub at: Timestamp,
    pub task: TaskId,
    pub service: String,
    /// `create`, `start`, `die`, `health_status: healthy`, ...
    pub action: String,
    pub attributes: BTreeMap<String, String>,
}

/// Derives the events of a stack from its successive states.
#[derive(Debug, Default)]
pub struct EventTracker {
    /// Containers whose restart a user requested, until they are started.
    restarting: BTreeSet<TaskId>,
}

impl EventTracker {
    /// Returns the events between two states, in order. `now` is the time of events without a recorded one.
    pub fn between(
        &mut self,
        before: Option<&StackView>,
        after: Option<&StackView>,
        now: Timestamp,
    ) -> Vec<ContainerEvent> {
        let (old, new) = (containers(before), containers(after));
        let mut events = Vec::new();
        for id in new
            .keys()
            .chain(old.keys().filter(|id| !new.contains_key(id)))
        {
            events.extend(self.of_task(old.get(id).copied(), new.get(id).copied(), now));
        }
        events.sort_by_key(|event| event.at);
        events
    }

    /// Does the same for two states of one container. `None` means that it does not exist.
    pub fn of_task(
        &mut self,
        known: Option<&TaskView>,
        new: Option<&TaskView>,
        now: Timestamp,
    ) -> Vec<ContainerEvent> {
        let Some(task) = new else {
            known.inspect(|task| _ = self.restarting.remove(&task.task.id));
            return Vec::from_iter(known.map(|task| event(task, now, "destroy")));
        };
        let mut events = Vec::from_iter(
            known
                .is_none()
                .then(|| event(task, task.task.created_at, "create")),
        );
        let requested = known.is_some_and(|known| known.task.generation < task.task.generation);
        if requested && task.task.is_alive() {
            self.restarting.insert(task.task.id);
        }
        for (at, action) in changes(known, task, now) {
            events.push(event(task, at, &action));
            if action == "start" && self.restarting.remove(&task.task.id) {
                events.push(event(task, at, "restart"));
            }
        }
        events.sort_by_key(|event| event.at);
        events
    }
}

/// Returns the events of one container. An exit comes before a start at the same time.
fn changes(known: Option<&TaskView>, task: &TaskView, now: Timestamp) -> Vec<(Timestamp, String)> {
    let mut changes = Vec::new();
    let mut add = |at: Timestamp, action: &str| changes.push((at, action.to_owned()));
    let was = known.and_then(|task| task.task.container());
    let Some(is) = task.task.container() else {
        return changes;
    };
    if let Some(signal) = is
        .signal
        .filter(|signal| was.and_then(|was| was.signal) != Some(*signal))
    {
        add(signal.at, "kill");
    }
    let exit = is
        .exit
        .as_ref()
        .filter(|exit| was.and_then(|was| was.exit.as_ref()) != Some(exit));
    if let Some(exit) = exit {
        if exit.oom {
            add(exit.at, "oom");
        }
        add(exit.at, "die");
        if is_stopped_on_request(&task.task, is) {
            add(exit.at, "stop");
        }
    }
    if let Some(at) = is
        .started_at
        .filter(|at| was.and_then(|was| was.started_at) != Some(*at))
    {
        add(at, "start");
    }
    let paused = |state: Option<ContainerState>| state == Some(ContainerState::Paused);
    match (paused(was.map(|was| was.state)), paused(Some(is.state))) {
        (false, true) => add(now, "pause"),
        (true, false) if is.state == ContainerState::Running => add(now, "unpause"),
        _ => {}
    }
    let health = word(&is.health);
    if let Some(health) = health.filter(|_| was.and_then(|was| word(&was.health)) != health) {
        add(now, &format!("health_status: {health}"));
    }
    changes
}

/// Returns whether a container exited because of a stop, restart or removal. `orc kill` sets a signal; Docker does not
/// report `stop` for it.
fn is_stopped_on_request(task: &Task, container: &ContainerStatus) -> bool {
    match &task.desired {
        DesiredState::Stop(options) => options.signal.is_none(),
        DesiredState::Remove(_) => true,
        DesiredState::Run => container.generation < task.generation,
    }
}

/// Returns the containers of services. As in docker compose, those of `orc run` are left out.
fn containers(view: Option<&StackView>) -> BTreeMap<TaskId, &TaskView> {
    let services = view.into_iter().flat_map(|view| view.services.values());
    let regular = services.filter(|service| service.spec.one_off.is_none());
    let tasks = regular.flat_map(|service| service.tasks.values());
    tasks
        .filter(|task| task.task.container().is_some())
        .map(|task| (task.task.id, task))
        .collect()
}

fn word(health: &Health) -> Option<&'static str> {
    match health {
        Health::None | Health::Starting => None,
        Health::Healthy => Some("healthy"),
        Health::Unhealthy { .. } => Some("unhealthy"),
    }
}

fn event(view: &TaskView, at: Timestamp, action: &str) -> ContainerEvent {
    let task = &view.task;
    let mut attributes = task.spec.compose.labels.clone();
    attributes.insert("name".to_owned(), view.container_name.clone());
    attributes.insert(
        "image".to_owned(),
        task.spec.compose.image.clone().unwrap_or_default(),
    );
    if let Some(exit) = task
        .container()
        .and_then(|container| container.exit.as_ref())
        .filter(|_| action == "die")
    {
        attributes.insert("exitCode".to_owned(), exit.code.to_string());
        if exit.unhealthy {
            attributes.insert("reason".to_owned(), "unhealthy".to_owned());
        }
    }
    if let Some(signal) = task
        .container()
        .and_then(|container| container.signal)
        .filter(|_| action == "kill")
    {
        attributes.insert("signal".to_owned(), signal.number.to_string());
    }
    let (service, action) = (task.service.service.clone(), action.to_owned());
    ContainerEvent {
        at,
        task: task.id,
        service,
        action,
        attributes,
    }
}

#[cfg(test)]
mod tests {
    use cluster::{Exit, SentSignal, StackName, StopOptions, Version};

    use super::*;
    use crate::status::task_text::tests::{service, task};

    fn stack(view: TaskView) -> StackView {
        StackView {
            name: StackName("shop".into()),
            version: Version(1),
            removing: false,
            services: [("web".to_owned(), service(1, vec![view]))].into(),
            networks: BTreeMap::new(),
            volumes: BTreeMap::new(),
            config_files: Vec::new(),
            maintenance: None,
        }
    }

    fn check(before: Option<&StackView>, after: Option<&StackView>, expect: &[&str]) {
        let events = EventTracker::default().between(before, after, Timestamp(9_000));
        let actions: Vec<&str> = events.iter().map(|event| event.action.as_str()).collect();
        assert_eq!(actions, expect);
    }

    #[test]
    fn events_are_reported_once_and_in_order() {
        let created = stack({
            let mut view = task(1, Some(ContainerState::Created));
            view.task.status.container.as_mut().unwrap().started_at = None;
            view
        });
        let mut running = task(1, Some(ContainerState::Running));
        running.task.status.container.as_mut().unwrap().health = Health::Healthy;
        let paused = stack(task(1, Some(ContainerState::Paused)));
        let mut ended = task(1, Some(ContainerState::Exited));
        let exit = Exit {
            code: 3,
            oom: false,
            error: None,
            unhealthy: false,
            at: Timestamp(5_000),
        };
        ended.task.status.container.as_mut().unwrap().exit = Some(exit);
        let (running, ended) = (stack(running), stack(ended));
        check(None, Some(&created), &["create"]);
        check(None, Some(&stack(task(1, None))), &[]);
        check(
            Some(&created),
            Some(&running),
            &["start", "health_status: healthy"],
        );
        check(Some(&running), Some(&running), &[]);
        check(Some(&running), Some(&paused), &["pause"]);
        check(
            Some(&paused),
            Some(&running),
            &["unpause", "health_status: healthy"],
        );
        check(Some(&running), Some(&ended), &["die"]);
        check(Some(&ended), None, &["destroy"]);
        let died = EventTracker::default()
            .between(Some(&running), Some(&ended), Timestamp(0))
            .remove(0);
        assert_eq!(
            (died.at, died.attributes["exitCode"].as_str()),
            (Timestamp(5_000), "3")
        );
    }

    /// Returns a task whose container received SIGTERM and exited.
    fn terminated() -> TaskView {
        let mut view = task(1, Some(ContainerState::Exited));
        let status = view.task.status.container.as_mut().unwrap();
        status.exit = Some(Exit {
            code: 143,
            oom: false,
            error: None,
            unhealthy: false,
            at: Timestamp(6_000),
        });
        status.signal = Some(SentSignal {
            number: 15,
            at: Timestamp(5_000),
        });
        view
    }

    #[test]
    fn signals_and_stops_are_reported_as_in_docker() {
        let running = stack(task(1, Some(ContainerState::Running)));
        let mut signalled = task(1, Some(ContainerState::Running));
        signalled.task.status.container.as_mut().unwrap().signal = Some(SentSignal {
            number: 1,
            at: Timestamp(4_000),
        });
        let signalled = stack(signalled);
        let events =
            EventTracker::default().between(Some(&running), Some(&signalled), Timestamp(0));
        assert_eq!((events.len(), events[0].action.as_str()), (1, "kill"));
        assert_eq!(events[0].attributes["signal"], "1");

        let mut stopped = terminated();
        stopped.task.desired = DesiredState::Stop(StopOptions::default());
        check(
            Some(&running),
            Some(&stack(stopped.clone())),
            &["kill", "die", "stop"],
        );
        stopped.task.desired = DesiredState::Stop(StopOptions {
            signal: Some("9".into()),
            grace_ms: Some(0),
        });
        check(Some(&running), Some(&stack(stopped)), &["kill", "die"]);
    }

    #[test]
    fn requested_restarts_are_reported_as_in_docker() {
        let mut tracker = EventTracker::default();
        let mut actions = |before: &StackView, after: &StackView| -> Vec<String> {
            let events = tracker.between(Some(before), Some(after), Timestamp(9_000));
            events.into_iter().map(|event| event.action).collect()
        };
        let mut running = task(1, Some(ContainerState::Running));
        let before = stack(running.clone());
        running.task.generation = 2;
        let requested = stack(running);
        let mut exited = terminated();
        exited.task.generation = 2;
        let mut restarted = exited.clone();
        let status = restarted.task.status.container.as_mut().unwrap();
        status.state = ContainerState::Running;
        status.generation = 2;
        status.started_at = Some(Timestamp(7_000));
        let (exited, restarted) = (stack(exited), stack(restarted));
        assert_eq!(actions(&before, &requested), [""; 0]);
        assert_eq!(actions(&requested, &exited), ["kill", "die", "stop"]);
        assert_eq!(actions(&exited, &restarted), ["start", "restart"]);
    }
}
