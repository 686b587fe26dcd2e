//! The buttons. A page offers only the actions that the engine will accept.

use cluster::access::Role;
use cluster::compose_spec::manifest::ManualCommand;
use cluster::health::StackHealth;
use cluster::jobs::JobView;
use cluster::view::{ServiceView, StackView};
use cluster::{ContainerState, RunState, StackName};
use maud::{Html, html};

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
    /// The first value of the field for a number of replicas, if the action has one.
    pub(super) replicas: Option<u32>,
}

impl Action<'_> {
    /// Returns the role that the engine will ask for.
    fn role(&self) -> Role {
        match self.kind {
            "record" | "drain" | "activate" => Role::Admin,
            "rollback" | "restore" | "undelete" => Role::Deploy,
            _ => Role::Operate,
        }
    }
}

fn is_paused(service: &ServiceView) -> bool {
    let mut containers = service
        .tasks
        .values()
        .filter_map(|view| view.task.container());
    containers.any(|container| container.state == ContainerState::Paused)
}

fn can_start(stack: &StackView, service: &ServiceView) -> bool {
    !is_paused(service)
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
    pub(super) fn button(&self, action: &Action<'_>) -> Html {
        let has_quorum = self
            .model
            .cluster
            .iter()
            .all(|own| own.group.check_quorum().is_ok());
        html! {
            @if self.can(action.role(), Some(&StackName(action.stack.to_owned()))) {
                button data-action=(action.kind) data-stack=(action.stack) data-name=(action.name)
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

    pub(super) fn stack_buttons(&self, stack: &StackView) -> Html {
        let (name, object) = (&stack.name.0, &format!("stack {}", stack.name));
        let button = |kind, label| {
            self.button(&Action {
                kind,
                label,
                stack: name,
                name,
                object: Some(object),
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
            @if stack.maintenance.is_none() && services().any(|service| service.spec.has_routes()) && !stack.name.is_system() {
                (self.maintenance_button(stack))
            }
            @if services().any(|service| can_start(stack, service)) { (button("start-stack", "Start")) }
            @if services().any(can_stop) && self.allows(stack, ManualCommand::Stop) {
                (button("stop-stack", "Stop"))
            }
        }
    }

    /// Returns the button that starts or ends maintenance mode, which a Git-managed stack allows, too.
    pub(super) fn maintenance_button(&self, stack: &StackView) -> Html {
        let (kind, label) = match stack.maintenance {
            None => ("maintenance-on", "Start maintenance"),
            Some(_) => ("maintenance-off", "End maintenance"),
        };
        self.button(&Action {
            kind,
            label,
            stack: &stack.name.0,
            object: Some(&format!("of stack {}", stack.name)),
            ..Action::default()
        })
    }

    pub(super) fn service_buttons(
        &self,
        stack: &StackView,
        name: &str,
        service: &ServiceView,
    ) -> Html {
        let button = |kind, label, replicas| {
            self.button(&Action {
                kind,
                label,
                stack: &stack.name.0,
                name,
                object: None,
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
                @if is_paused(service) { (button("unpause", "Resume", None)) }
                @if can_start(stack, service) { (button("start", "Start", None)) }
                @if can_stop(service) && service.tasks.values().any(|view| view.task.container().is_some()) {
                    (button("restart", "Restart", None))
                }
                @if can_stop(service) && self.allows(stack, ManualCommand::Stop) {
                    (button("stop", "Stop", None))
                }
                @if can_scale && self.allows(stack, ManualCommand::Scale) {
                    (button("scale", "Scale", Some(service.size())))
                }
            }
        }
    }

    pub(super) fn job_button(&self, view: &JobView) -> Html {
        let (name, service) = (&view.key.to_string(), &view.key.service.to_string());
        let (label, object) = match view.is_backup() {
            true => ("Back up", service),
            false => ("Run", name),
        };
        let stack = &view.key.service.stack.0;
        html! {
            @if view.can_start {
                (self.button(&Action { kind: "run", label, stack, name, object: Some(object), replicas: None }))
            }
        }
    }

    /// Returns the link to the backups that a job has made.
    pub(super) fn backups_link(&self, view: &JobView) -> Html {
        let key = &view.key.service;
        html! {
            @if view.is_backup() && self.has_role(Role::Operate, Some(&key.stack)) {
                a.button href=(self.link(&key.stack, Tab::Backups, &key.service)) aria-label={ "Backups of " (key) } { "Backups" } " "
            }
        }
    }
}
