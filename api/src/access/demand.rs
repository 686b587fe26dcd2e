//! What a call asks for: a role on a target.

use cluster::access::{Role, Target};
use cluster::jobs::{JobKey, RepositoryName};
use cluster::{StackName, VolumeName};

/// What one call asks for.
#[derive(Clone)]
pub(super) struct Demand {
    pub(super) role: Role,
    pub(super) target: Target,
    pub(super) action: &'static str,
    pub(super) detail: String,
    pub(super) is_recorded: bool,
}

impl Demand {
    pub(super) fn new(role: Role, action: &'static str, is_recorded: bool) -> Self {
        Self {
            role,
            target: Target::Any,
            action,
            detail: String::new(),
            is_recorded,
        }
    }

    pub(super) fn stack(self, name: String) -> Self {
        self.on(Target::Stack(StackName(name)))
    }

    pub(super) fn task(self, id: String) -> Self {
        self.on(Target::Task(id))
    }

    pub(super) fn volume(self, name: VolumeName) -> Self {
        self.on(Target::Volume(name))
    }

    pub(super) fn on(self, target: Target) -> Self {
        Self { target, ..self }
    }

    pub(super) fn job(self, key: JobKey) -> Self {
        self.detail(key.short())
            .on(Target::Stack(key.service.stack))
    }

    /// A name without a service maps to the standalone stack, on which only admins have a role.
    pub(super) fn repository(self, name: &RepositoryName) -> Self {
        let stack = name
            .service()
            .map_or(StackName::standalone(), |key| key.stack);
        self.detail(name).on(Target::Stack(stack))
    }

    pub(super) fn needs(self, role: Role, action: &'static str) -> Self {
        Self {
            role,
            action,
            ..self
        }
    }

    pub(super) fn named(self, action: &'static str) -> Self {
        Self { action, ..self }
    }

    pub(super) fn detail(self, detail: impl ToString) -> Self {
        Self {
            detail: detail.to_string(),
            ..self
        }
    }

    pub(super) fn recorded_if(self, is_recorded: bool) -> Self {
        Self {
            is_recorded,
            ..self
        }
    }
}
