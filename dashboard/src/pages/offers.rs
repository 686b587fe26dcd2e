//! The buttons. A page offers only the actions that the engine will accept.

use cluster::access::Role;
use cluster::compose_spec::manifest::ManualCommand;
use cluster::health::StackHealth;
use cluster::jobs::JobView;
use cluster::view::{ServiceView, StackView};
use cluster::{ContainerState, RunState, StackName};
use maud::{Markup, html};

use super::{Tab, View};

/// An action that the user can ask for.
#[derive(Default)]
pub(super) struct Action<'a> {
    /// The word for `crate::actions`.
    pub(super) kind: &'a str,
    pub(super) label: &'a str,
    pub(super) stack: &'a str,
    pub(super) name: &'a str,
    /// The object as the question names it, if that is not `name`.
    pub(super) object: Option<&'a str>,
    /// The effect, for the confirmation.
    pub(super) effect: &'a str,
    /// The first value of the field for a number of replicas, if the action has one.
    pub(super) replicas: Option<u32>,
}

impl Action<'_> {
    /// Returns the role that the engine will ask for.
    fn role(&self) -> Role {
        match self.kind {
            "record" | "drain" | "activate" => Role::Admin,
            "rollback" | "restore" => Role::Deploy,
            _ => Role::Operate,
        }
    }
}

fn can_start(stack: &StackView, service: &ServiceView) -> bool {
    let tasks = || service.tasks.values().map(|view| &view.task);
    let is_paused = tasks()
        .filter_map(|task| task.container())
        .any(|own| own.state == ContainerState::Paused);
    !is_paused
        && service.tasks.values().any(|view| {
            let has_failed = || {
                StackHealth::of(stack)
                    .replica(service, view)
                    .present()
                    .is_failing()
            };
            matches!(service.run_of(view.task.slot), RunState::Stopped(_))
                || view.task.has_finished() && has_failed()
        })
}

fn can_stop(service: &ServiceView) -> bool {
    client::status::activity::is_active(service)
        && (1..=service.replicas).any(|slot| *service.run_of(slot) == RunState::Started)
}

impl View<'_> {
    pub(super) fn button(&self, action: &Action<'_>) -> Markup {
        let has_quorum = self
            .model
            .cluster
            .iter()
            .all(|own| own.group.check_quorum().is_ok());
        html! {
            @if self.can(action.role(), Some(&StackName(action.stack.to_owned()))) {
                button data-action=(action.kind) data-stack=(action.stack) data-name=(action.name) data-effect=(action.effect)
                    data-replicas=[action.replicas] aria-label={ (action.label) " " (action.object.unwrap_or(action.name)) }
                    disabled[self.model.client.is_none() || !has_quorum] { (action.label) }
            }
        }
    }

    /// Returns whether the source of a stack, if it has one, accepts a command.
    fn allows(&self, stack: &StackView, command: ManualCommand) -> bool {
        let followed = self
            .model
            .source_of(&stack.name)
            .and_then(|source| source.stacks.get(&stack.name));
        !stack.name.is_system()
            && followed
                .is_none_or(|own| own.refusal.is_none() || own.allow_manual.contains(&command))
    }

    pub(super) fn stack_buttons(&self, stack: &StackView) -> Markup {
        let (name, object) = (&stack.name.0, &format!("stack {}", stack.name));
        let button = |kind, label, effect| {
            self.button(&Action {
                kind,
                label,
                stack: name,
                name,
                object: Some(object),
                effect,
                replicas: None,
            })
        };
        let services = || {
            stack
                .services
                .values()
                .filter(|db| db.spec.one_off.is_none() && !db.removing)
        };
        html! {
            @if services().any(|service| can_start(stack, service)) { (button("start-stack", "Start", "Starts all stopped containers in the stack, dependencies first.")) }
            @if services().any(can_stop) && self.allows(stack, ManualCommand::Stop) {
                (button("stop-stack", "Stop", "Stops all services in the stack until you start them again. Containers and data are kept."))
            }
        }
    }

    pub(super) fn service_buttons(
        &self,
        stack: &StackView,
        name: &str,
        service: &ServiceView,
    ) -> Markup {
        let button = |kind, label, effect: &str, replicas| {
            self.button(&Action {
                kind,
                label,
                stack: &stack.name.0,
                name,
                object: None,
                effect,
                replicas,
            })
        };
        let spec = &service.spec;
        let has_one_server = |view: &cluster::view::TaskView| {
            view.task
                .database()
                .is_some_and(|db| spec.replicas_share(&db.mount))
        };
        let is_single = spec.compose.container_name.is_some()
            || !spec.allows_many_writers() && service.tasks.values().any(has_one_server);
        let can_scale = !spec.is_global() && (!is_single || service.size() != 1);
        html! {
            @if !service.removing {
                @if can_start(stack, service) { (button("start", "Start", "Starts the service's stopped containers, after their dependencies.", None)) }
                @if can_stop(service) && service.tasks.values().any(|view| view.task.container().is_some()) {
                    (button("restart", "Restart", "Restarts all of the service's containers at the same time.", None))
                }
                @if can_stop(service) && self.allows(stack, ManualCommand::Stop) {
                    (button("stop", "Stop", "Stops the service's containers until you start them again. Their data is kept.", None))
                }
                @if can_scale && self.allows(stack, ManualCommand::Scale) {
                    (button("scale", "Scale", &effect_of_scaling(name, service), Some(service.size())))
                }
            }
        }
    }

    pub(super) fn job_button(&self, view: &JobView) -> Markup {
        let (name, service) = (&view.key.to_string(), &view.key.service.to_string());
        let (label, object, effect) = match view.is_backup() {
            true => (
                "Back up",
                service,
                "Starts a backup now. The service may be paused briefly.",
            ),
            false => (
                "Run",
                name,
                "Runs the job now. The schedule does not change.",
            ),
        };
        let key = &view.key.service;
        html! {
            @if view.is_backup() && self.can(Role::Deploy, Some(&key.stack)) {
                a.button href=(self.link(&key.stack, Tab::Backups, &key.service)) aria-label={ "Backups of " (key) } { "Restore…" } " "
            }
            @if view.can_start {
                (self.button(&Action { kind: "run", label, stack: &key.stack.0, name, object: Some(object), effect, ..Action::default() }))
            }
        }
    }
}

/// Returns what the dashboard says before it scales a service.
fn effect_of_scaling(name: &str, service: &ServiceView) -> String {
    let duration = match service.spec.autoscale() {
        Some(_) => "This service uses autoscaling, which will change the number of replicas again.",
        None => "The new number of replicas applies until the next `orc up`.",
    };
    let warning = service.spec.warning_of_writers(name);
    match warning.filter(|_| service.size() <= 1) {
        Some(warning) => format!("With more than one replica, {warning}. {duration}"),
        None => duration.to_owned(),
    }
}
