//! The lines of progress for networks, volumes, and services that are being removed.

use cluster::view::{ServiceView, StackView};

use crate::failure::{Failure, Outcome};
use crate::report::progress::{Renderer, Status, Step};
use crate::status::nodes::node_name;

/// Returns the progress of a service that is being removed.
pub(super) fn removal_step(name: &str, service: Option<&ServiceView>) -> Step {
    let Some(service) = service else {
        return Step::done(name, "removed", String::new());
    };
    let text = match service
        .tasks
        .values()
        .filter(|view| view.task.is_alive())
        .count()
    {
        0 => "removing".to_owned(),
        1 => "stopping".to_owned(),
        count => format!("{count} stopping"),
    };
    if let Some(problem) = stuck_problem(service) {
        return Step {
            status: Status::Failed,
            ..Step::done(name, &text, problem.to_owned())
        };
    }
    let wait = service.tasks.values().find_map(|view| view.waits.as_ref());
    let note = wait.map_or_else(String::new, |wait| wait.reason.clone());
    Step {
        status: Status::Working,
        ..Step::done(name, &text, note)
    }
}

fn stuck_problem(service: &ServiceView) -> Option<&str> {
    let stuck = service.tasks.values().find(|view| view.task.is_stuck())?;
    Some(&stuck.task.problem()?.message)
}

/// Fails if only containers that cannot be killed are left of the services that are being removed.
pub(super) fn check_not_stuck<'a>(
    services: impl Iterator<Item = (&'a String, &'a ServiceView)> + Clone,
) -> Outcome {
    let mut tasks = (services.clone()).flat_map(|(_, service)| service.tasks.values());
    let stuck = services.filter(|(_, service)| stuck_problem(service).is_some());
    let names = Vec::from_iter(stuck.map(|(name, _)| name.as_str()));
    if names.is_empty() || !tasks.all(|view| view.task.is_stuck() || view.is_node_down) {
        return Ok(());
    }
    let message = format!("cannot remove `{}` now", names.join("`, `"));
    Err(Failure::new(message).hint("the removal ends when the disk or file server responds again"))
}

pub(super) fn show_networks_and_volumes(view: &StackView, renderer: &mut dyn Renderer) {
    for (name, network) in view
        .networks
        .iter()
        .filter(|(_, network)| !network.removing)
    {
        renderer.update(
            &format!("0 {name}"),
            Step::done("network", &name.0, network.subnets_text()),
        );
    }
    for (name, volume) in view.volumes.iter().filter(|(_, volume)| !volume.removing) {
        renderer.update(
            &format!("1 {name}"),
            Step::done("volume", &name.0, node_name(view, volume.node)),
        );
    }
}
