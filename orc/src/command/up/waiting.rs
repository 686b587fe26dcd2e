//! Deals with the services that still wait for their dependencies when `up` fails.

use client::failure::{Failure, Outcome};
use client::ops::up::Up;
use client::ops::wait::WaitCondition;

use crate::output::Output;

/// Returns the result of `up`. After a failure, it holds the waiting services back, or says that they can still start.
pub(super) async fn finish(
    result: Outcome,
    up: &mut Up,
    condition: &WaitCondition,
    output: &Output,
) -> Outcome {
    let Err(failure) = result else { return Ok(()) };
    withdraw_updates(up, condition, output).await;
    let services = up.waiting_services(condition);
    let stack = up.watch.view().map(|view| view.name.0.clone());
    let Some(stack) = stack.filter(|_| !services.is_empty()) else {
        return Err(failure);
    };
    let names = services.join("`, `");
    // A node that is down or full is no failure of the stack, which starts when the node is ready.
    if condition.is_stalled(up.watch.view()) {
        output.note(&format!(
            "`{names}` will still start if the dependencies become ready; `orc stop {}` prevents that",
            services.join(" ")
        ));
        return Err(failure);
    }
    if let Err(problem) = up.keep_stopped(&stack, &services).await {
        output.failure(&problem);
        return Err(failure);
    }
    Err(match failure {
        Failure::Problem(_) => {
            failure.hint(format!("`{names}` will not start until the next `up`"))
        }
        Failure::Exit(_) => failure,
    })
}

async fn withdraw_updates(up: &mut Up, condition: &WaitCondition, output: &Output) {
    let updates = up.waiting_updates(condition);
    if updates.is_empty() {
        return;
    }
    let is_withdrawn = up.withdraw_updates(&updates).await;
    let names = updates.join("`, `");
    if is_withdrawn
        .inspect_err(|problem| output.failure(problem))
        .unwrap_or(false)
    {
        output.note(&format!(
            "`{names}` will keep the previous version until the next `up`"
        ));
    } else {
        output.warning(&format!(
            "`{names}` will still be updated if the dependencies become ready; `orc rollback` prevents that"
        ));
    }
}
