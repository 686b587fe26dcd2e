//! Describes tasks for users. Pure: the time is an argument.

use cluster::view::TaskView;
use cluster::{ContainerState, DesiredState, Gate, Health, Phase, Task, Timestamp};

/// The state of a container that was running when its node went down.
pub const UNKNOWN: &str = "unknown";

/// The description of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskText {
    /// One of Docker's states (`running`, `exited`, ...), `pending` while there is no container, or [`UNKNOWN`].
    pub state: &'static str,
    /// The state with details, such as `running for 5m (healthy)`.
    pub status: String,
    /// The reason if the task does not run as requested.
    pub detail: String,
}

/// Describes a task at a point in time.
pub fn describe(view: &TaskView, now: Timestamp) -> TaskText {
    let (state, mut status) = state_of(view, now);
    if !view.current && state != "removing" {
        status.push_str(" (being replaced)");
    }
    TaskText {
        state,
        status,
        detail: detail_of(view),
    }
}

fn state_of(view: &TaskView, now: Timestamp) -> (&'static str, String) {
    let task = &view.task;
    if matches!(task.desired, cluster::DesiredState::Remove(_)) {
        return ("removing", "removing".to_owned());
    }
    if view.is_node_down && task.is_alive() {
        return (UNKNOWN, UNKNOWN.to_owned());
    }
    let Some(container) = task.container() else {
        let since = view
            .waits
            .as_ref()
            .map_or(task.created_at, |wait| wait.since);
        let word = if task.status.phase == Phase::Preparing {
            "preparing"
        } else {
            "pending"
        };
        return (
            if word == "pending" {
                "pending"
            } else {
                "created"
            },
            format!("{word} for {}", span(now, since)),
        );
    };
    let ago = |at: Option<Timestamp>| at.map_or_else(|| "?".to_owned(), |at| span(now, at));
    match container.state {
        ContainerState::Created => ("created", "created".to_owned()),
        ContainerState::Running => {
            let health = match &container.health {
                Health::None => "",
                Health::Starting => " (starting)",
                Health::Healthy => " (healthy)",
                Health::Unhealthy { .. } => " (unhealthy)",
            };
            (
                "running",
                format!("running for {}{health}", ago(container.started_at)),
            )
        }
        ContainerState::Paused => ("paused", "paused".to_owned()),
        ContainerState::Restarting { at } => {
            let after = match &container.exit {
                Some(exit) if exit.unhealthy => ", because it was unhealthy".to_owned(),
                Some(exit) => format!(" after exit {}", exit.code),
                None => String::new(),
            };
            let text = match at > now {
                true => format!("restarting in {}{after}", span(at, now)),
                false => format!("waiting to restart{after}"),
            };
            ("restarting", text)
        }
        ContainerState::Stopping => ("running", "stopping".to_owned()),
        ContainerState::Exited => match &container.exit {
            Some(exit) => (
                "exited",
                format!("exited ({}) {} ago", exit.code, span(now, exit.at)),
            ),
            None => ("exited", "exited".to_owned()),
        },
    }
}

pub(crate) fn restarts_so_far(container: &cluster::ContainerStatus) -> String {
    match container.restarts {
        0 => String::new(),
        1 => " (1 restart so far)".to_owned(),
        count => format!(" ({count} restarts so far)"),
    }
}

fn detail_of(view: &TaskView) -> String {
    if let Some(problem) = view.task.problem() {
        return problem.message.clone();
    }
    if let Some(wait) = &view.waits {
        return wait.reason.clone();
    }
    // A finished container does not need its node, which may have been removed since.
    if view.is_node_down && view.task.final_exit().is_none() {
        return match view.node.as_str() {
            "" => "its node was removed".to_owned(),
            name => format!("its node `{name}` is down"),
        };
    }
    if let Some(reason) = waiting_for_owner(&view.task) {
        return reason;
    }
    let Some(container) = view.task.container() else {
        return String::new();
    };
    let restarts = match container.restarts {
        0 => view.task.warnings().next().unwrap_or_default(),
        1 => "restarted once".to_owned(),
        count => format!("restarted {count} times"),
    };
    let exit = container
        .exit
        .as_ref()
        .filter(|_| container.state != ContainerState::Running);
    match (exit, &container.health) {
        (Some(exit), _) if exit.error.is_some() => exit.error.clone().unwrap_or_default(),
        (Some(exit), _) if exit.oom => "killed: out of memory".to_owned(),
        (
            _,
            Health::Unhealthy {
                failing_streak,
                output,
            },
        ) => {
            format!(
                "{failing_streak} health check{} failed; last output: {}",
                if *failing_streak == 1 { "" } else { "s" },
                output.trim()
            )
        }
        _ if container.exit.as_ref().is_some_and(|exit| exit.oom) => {
            format!("{restarts}; out of memory")
        }
        _ if container.exit.as_ref().is_some_and(|exit| exit.unhealthy)
            && container.restarts > 0 =>
        {
            format!("{restarts}; it was unhealthy")
        }
        _ => restarts,
    }
}

/// Returns the reason if a task waits for the container whose namespaces it joins.
pub fn waiting_for_owner(task: &Task) -> Option<String> {
    let created = task
        .container()
        .is_none_or(|container| container.state == ContainerState::Created);
    if !created || task.desired != DesiredState::Run || task.gate != Gate::Open {
        return None;
    }
    let compose = &task.spec.compose;
    let shared = [
        ("network", &compose.network_mode),
        ("IPC namespace", &compose.ipc),
        ("process namespace", &compose.pid),
    ];
    let whose = |mode: &str| {
        mode.strip_prefix("service:")
            .or(mode.strip_prefix("container:"))
            .map(str::to_owned)
    };
    let found = shared
        .into_iter()
        .find_map(|(what, mode)| Some((what, whose(mode.as_deref()?)?)));
    found.map(|(what, name)| format!("waiting for `{name}` to share its {what}"))
}

/// Formats the time between two points in the largest unit that fits: `12s`, `5m`, `3h`, `9d`.
pub fn span(later: Timestamp, earlier: Timestamp) -> String {
    cluster::age(later.ms_since(earlier) / 1000)
}

/// Formats a published port as Docker does: `0.0.0.0:8080->80/tcp`.
pub fn port(port: &cluster::view::PublishedPort) -> String {
    let host = match port.host_ip {
        Some(std::net::IpAddr::V6(v6)) => format!("[{v6}]"),
        Some(v4) => v4.to_string(),
        None => "0.0.0.0".to_owned(),
    };
    format!(
        "{host}:{}->{}/{}",
        port.host_port, port.target, port.protocol
    )
}

#[cfg(any(test, feature = "testing"))]
#[cfg_attr(not(test), allow(unused_imports, clippy::unwrap_used))] // Front ends use a part of it in their tests.
#[path = "task_text_tests.rs"]
pub mod tests;
