//! Adds the `depends_on` conditions that the engine does not enforce to the wait of a command.

use cluster::view::StackView;

use super::scope::{is_alive, required_goal};
use super::wait::WaitCondition;
use crate::convergence::Goal;
use crate::pick::tasks_of;
use crate::report::Report;

/// Returns the condition of a start, followed by the required `depends_on` conditions among its services.
///
/// The engine holds back only the containers that it starts. If a dependent was running `before` the command, nothing
/// else would wait for its migration, or notice that it has failed.
pub(super) fn with_dependencies(
    condition: &WaitCondition,
    before: Option<&StackView>,
    view: Option<&StackView>,
) -> Vec<WaitCondition> {
    let mut conditions = vec![condition.clone()];
    let (Some(before), Some(view), Goal::Started | Goal::Running) = (before, view, condition.goal)
    else {
        return conditions;
    };
    let dependencies = (condition.names.iter())
        .filter(|name| before.services.get(*name).is_some_and(is_alive))
        .filter_map(|name| view.services.get(name))
        .filter(|service| service.replicas > 0)
        .flat_map(|service| &service.spec.compose.depends_on)
        // With `--no-deps`, the command is not about the dependencies.
        .filter(|(name, _)| condition.names.contains(*name));
    for goal in [Goal::Healthy, Goal::Completed] {
        let needed = (dependencies.clone())
            .filter(|(_, dependency)| required_goal(dependency) == Some(goal))
            .map(|(name, _)| name.clone());
        conditions.push(WaitCondition {
            names: needed.collect(),
            goal,
            ..condition.clone()
        });
    }
    conditions.retain(|added| added.goal == condition.goal || !added.names.is_empty());
    conditions
}

/// Warns about the optional dependencies without which services have started.
pub(super) fn warn_of_optional(
    condition: &WaitCondition,
    view: Option<&StackView>,
    output: &dyn Report,
) {
    let Some(view) = view.filter(|_| condition.goal != Goal::Created) else {
        return;
    };
    let services = view
        .services
        .iter()
        .filter(|(name, _)| condition.names.contains(*name));
    for (name, service) in services {
        for (needed, dependency) in &service.spec.compose.depends_on {
            let tasks = tasks_of(Some(view), needed);
            let mut failures = tasks.filter_map(|view| view.failed_condition(dependency.condition));
            if let Some(failure) = failures.next().filter(|_| !dependency.required) {
                output.warning(&format!(
                    "`{name}` runs without its optional dependency `{needed}`, which {failure}"
                ));
            }
        }
    }
}
