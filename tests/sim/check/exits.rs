//! Checks the exits that agents report.

use cluster::view::Assignments;
use cluster::{DesiredState, Gate, Task};
use manager::core::Report;

use super::Violation;

/// Checks that no exit is reported as final if `restart` starts the container again. Commands and rollouts would fail.
pub(crate) fn check_final_exits(assigned: &Assignments, report: &Report) -> Result<(), Violation> {
    for (id, status) in &report.statuses {
        let Some(task) = assigned.tasks.get(id) else {
            continue;
        };
        let task = Task {
            status: status.clone(),
            ..task.clone()
        };
        let should_run = task.desired == DesiredState::Run && task.gate == Gate::Open;
        if let Some(exit) = task.final_exit()
            && should_run
            && must_restart(&task, exit.code)
        {
            return Err(format!(
                "task {id} of {} will restart, but its exit is reported as final: {exit}",
                task.service
            ));
        }
    }
    Ok(())
}

fn must_restart(task: &Task, code: i32) -> bool {
    let compose = &task.spec.compose;
    let deploy = compose.deploy.as_ref();
    if deploy.is_some_and(|deploy| deploy.restart_policy.is_some()) {
        return false;
    }
    match compose.restart.as_deref() {
        Some("always") => code != 0 || !task.spec.is_job(),
        Some("on-failure") => code != 0,
        _ => false,
    }
}
