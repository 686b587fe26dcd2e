//! The stages of a replica from the start of its container on.

use cluster::health::{Condition, Replica};
use cluster::{ContainerState, ContainerStatus, Health, Task, Timestamp};

use super::StageState::{self, Failed, Waiting};
use super::{Owner, Stage, deploy_command, stage};
use crate::status::task_text::{restarts_so_far, span};

/// Begins the text about the last exit of a container that runs again.
pub(super) const EARLIER_EXIT: &str = "before that, ";

/// Returns what the container has done since its start.
pub(super) fn stages(
    replica: &Replica<'_>,
    container: &ContainerStatus,
    owner: Option<&Owner>,
    now: Timestamp,
) -> Vec<Stage> {
    let task = replica.task;
    let condition = replica.present();
    let ago = |at: Timestamp| span(now, at);
    let exit = container
        .exit
        .as_ref()
        .filter(|_| container.state != ContainerState::Created);
    let exit_state = if condition.is_failing() {
        Failed
    } else {
        Waiting
    };
    // The error of an earlier run, such as one that a power cut has ended, says nothing about this one.
    let error = exit
        .and_then(|exit| exit.error.as_ref())
        .filter(|_| !container.is_alive() && !condition.works());
    let mut stages = vec![if let Some(error) = error {
        stage("started", exit_state, error.clone())
    } else if let Some(at) = container.started_at {
        let text = format!("started {} ago{}", ago(at), restarts_so_far(container));
        stage("started", StageState::Ok, text)
    } else if task.gate == cluster::Gate::Open && !task.spec.compose.pre_start.is_empty() {
        stage("started", Waiting, "running its `pre_start` commands")
    } else {
        stage("started", Waiting, "not started yet")
    }];
    if let Some(exit) = exit {
        let text = format!("{exit}, {} ago", ago(exit.at));
        stages.push(match replica.exit_note() {
            _ if container.is_alive() => {
                let is_recent_crash = replica.has_recently_crashed(now);
                // A present fault has its own stage, which must remain the first to be marked.
                let state = match is_recent_crash && !condition.is_failing() {
                    true => Waiting,
                    false => StageState::Ok,
                };
                stage("exited", state, format!("{EARLIER_EXIT}{text}"))
            }
            _ if condition.works() => stage("completed", StageState::Ok, text),
            note if note.is_empty() || error.is_some() => stage("exited", exit_state, text),
            note => stage("exited", exit_state, format!("{text}: {note}")),
        });
    }
    stages.extend(health(replica, container));
    stages.extend(match container.state {
        ContainerState::Restarting { at } if condition == Condition::Resting => {
            Some(stage("next", StageState::Ok, format!("runs again in {}", span(at, now))))
        }
        ContainerState::Restarting { at } => {
            let text = format!("restarting in {}{}", span(at, now), restarts_so_far(container));
            Some(stage("next", Waiting, text))
        }
        ContainerState::Exited if condition == Condition::Exited && task.has_completed() => {
            let text = "run the server in the foreground, or set `x-workload: once` if it is meant to exit";
            Some(stage("next", Failed, text))
        }
        ContainerState::Exited if condition.is_failing() => {
            let policy = restart_policy(task);
            let text = format!("not restarted ({policy}); run {} to retry", deploy_command(owner));
            Some(stage("next", Failed, text))
        }
        ContainerState::Paused => Some(stage("paused", Waiting, "paused; resume with `orc unpause`")),
        ContainerState::Stopping => Some(stage("stopping", Waiting, "being stopped")),
        _ => None,
    });
    stages
}

fn health(replica: &Replica<'_>, container: &ContainerStatus) -> Option<Stage> {
    let output = replica.check_output();
    let (state, text) = match (replica.present(), replica.failed_checks()) {
        // Failures do not count while a container starts, but they may show why it never will.
        (Condition::Starting, _) => match container.checks.last().filter(|check| check.code != 0) {
            Some(check) => (
                Waiting,
                format!(
                    "no health check has succeeded yet; last output: {}",
                    check.output.trim()
                ),
            ),
            None => (Waiting, "waiting for the first health check".to_owned()),
        },
        (Condition::Ready, _) if container.health == Health::Healthy => {
            (StageState::Ok, "the last health check succeeded".to_owned())
        }
        (Condition::Faltering, _) => (
            StageState::Ok,
            format!("the last health check failed, but retries are left: {output}"),
        ),
        (Condition::Unhealthy, 1) => (
            Failed,
            format!("1 health check failed; last output: {output}"),
        ),
        (Condition::Unhealthy, count) => (
            Failed,
            format!("{count} health checks failed in a row; last output: {output}"),
        ),
        _ => return None,
    };
    Some(stage("health", state, text))
}

fn restart_policy(task: &Task) -> String {
    let compose = &task.spec.compose;
    let deploy = compose.deploy.as_ref();
    if deploy.is_some_and(|deploy| deploy.restart_policy.is_some()) {
        return "see `deploy.restart_policy`".to_owned();
    }
    let policy = compose.restart.as_deref().unwrap_or("no");
    format!("restart policy `{policy}`")
}
