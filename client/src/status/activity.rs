//! Whether services run or will run, for commands that wait for containers. Pure.

use cluster::view::{ServiceView, TaskView};
use cluster::{ContainerState, RunState};

use super::task_text::waiting_for_owner;

/// Returns whether a container of the service runs, or will run without another command.
pub fn is_active(service: &ServiceView) -> bool {
    let finished = |service: &ServiceView| {
        service
            .tasks
            .values()
            .all(|task| task.task.final_exit().is_some())
    };
    let will_run = service.run == RunState::Started
        && !service.removing
        && service.replicas > 0
        && (service.tasks.is_empty() || !finished(service));
    will_run || service.tasks.values().any(|task| task.task.is_alive())
}

/// Returns why no container of the service runs; `None` if one runs or is about to restart.
pub fn inactive_reason(service: &ServiceView) -> Option<String> {
    let mut tasks = service.tasks.values();
    let runs =
        |state: ContainerState| matches!(state, ContainerState::Running | ContainerState::Stopping);
    if tasks.clone().any(|task| {
        task.task
            .container()
            .is_some_and(|container| runs(container.state))
    }) {
        return None;
    }
    if tasks.any(|task| task.task.is_alive()) {
        return Some("it is paused".to_owned());
    }
    let reason = |task: &TaskView| {
        let problem = task.task.problem().map(|problem| problem.message.clone());
        problem
            .or_else(|| Some(task.waits.as_ref()?.reason.clone()))
            .or_else(|| waiting_for_owner(&task.task))
    };
    let pending = || {
        service
            .pending
            .values()
            .map(|wait| wait.reason.clone())
            .next()
    };
    let is_new = || {
        service
            .tasks
            .values()
            .all(|task| task.task.container().is_none())
    };
    let preparing = || is_new().then(|| "preparing image and container".to_owned());
    service
        .tasks
        .values()
        .find_map(reason)
        .or_else(pending)
        .or_else(preparing)
}

#[cfg(test)]
mod tests {
    use cluster::{Exit, StopOptions, Timestamp};

    use super::*;
    use crate::status::task_text::tests::{service, task};

    fn exited() -> TaskView {
        let mut view = task(1, Some(ContainerState::Exited));
        let exit = Exit {
            code: 0,
            oom: false,
            error: None,
            unhealthy: false,
            at: Timestamp(1),
        };
        view.task.status.container.as_mut().unwrap().exit = Some(exit);
        view
    }

    #[test]
    fn a_service_is_active_while_a_container_runs_or_will_run() {
        let check = |service: ServiceView, expect: bool| {
            assert_eq!(is_active(&service), expect, "{service:?}")
        };
        let stopped = |tasks| ServiceView {
            run: RunState::Stopped(StopOptions::default()),
            ..service(1, tasks)
        };
        check(
            service(1, vec![task(1, Some(ContainerState::Running))]),
            true,
        );
        check(service(1, vec![]), true);
        check(service(1, vec![task(1, None)]), true);
        check(service(1, vec![exited()]), false);
        check(service(0, vec![]), false);
        check(stopped(vec![task(1, Some(ContainerState::Stopping))]), true);
        check(stopped(vec![task(1, Some(ContainerState::Created))]), false);
        let mut restarted = exited();
        restarted.task.generation = 2;
        check(service(1, vec![restarted]), true);
    }

    #[test]
    fn a_reason_is_given_only_if_no_container_runs() {
        let check = |tasks: Vec<TaskView>, expect: Option<&str>| {
            assert_eq!(inactive_reason(&service(2, tasks)).as_deref(), expect);
        };
        check(
            vec![task(1, Some(ContainerState::Running)), task(2, None)],
            None,
        );
        check(
            vec![task(1, Some(ContainerState::Paused))],
            Some("it is paused"),
        );
        check(vec![], Some("preparing image and container"));
        check(vec![exited()], None);
        let mut failed = task(1, None);
        let problem = cluster::Problem {
            message: "cannot pull `x`".into(),
            retry_at: None,
        };
        failed.task.status.problem = Some(problem);
        check(vec![failed], Some("cannot pull `x`"));
    }
}
