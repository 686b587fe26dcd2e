//! Finds the services that give whoever controls them as much as root has.

use std::collections::BTreeSet;
use std::fmt;

use super::{Caller, StackRights, User};
use crate::apply::conflict_with_hint;
use crate::attributes::{self, permitted, user_namespace};
use crate::source::permit::Kind;
use crate::{Permit, Refusal, ServiceKey, ServiceSpec, StackName, State, VolumeName};

/// The reason why a service cannot be confined.
pub(crate) struct Privilege {
    key: ServiceKey,
    access: Access,
}

enum Access {
    Attribute(String),
    /// The first of the host paths that permissions would allow, and all of them.
    Paths(Permit, BTreeSet<Permit>),
    HostUsers(&'static str),
    VolumeOptions,
    Lan,
    DashboardLogin,
    SharedVolume {
        volume: VolumeName,
        /// The privileged service of another stack that uses it, if the user has a role on that stack.
        neighbor: Option<Box<Privilege>>,
    },
}

impl fmt::Display for Privilege {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "service `{}` ", self.key.service)?;
        match &self.access {
            Access::Attribute(name) => write!(f, "has access to the node through `{name}`"),
            Access::Paths(permit, _) => {
                write!(f, "mounts the host path `{}`", permit.path().0.display())
            }
            Access::HostUsers(name) => write!(f, "needs the host's user namespace for `{name}`"),
            Access::VolumeOptions => {
                f.write_str("has access to the node through the `driver_opts` of a volume")
            }
            Access::Lan => f.write_str("has direct access to the node's LAN"),
            Access::DashboardLogin => f.write_str("signs users in to the dashboard"),
            Access::SharedVolume { volume, neighbor } => {
                write!(f, "shares volume `{volume}` with ")?;
                match neighbor {
                    Some(other) => write!(f, "stack `{}`, whose {other}", other.key.stack),
                    None => f.write_str("a privileged service of another stack"),
                }
            }
        }
    }
}

impl From<Privilege> for Refusal {
    fn from(privilege: Privilege) -> Self {
        let message = format!(
            "stack `{}` cannot be confined, because {privilege}",
            privilege.key.stack
        );
        conflict_with_hint(message, &privilege.hint())
    }
}

impl Privilege {
    /// Combines the reasons of two services, so that the hint has all that an admin must do.
    pub(super) fn and(mut self, other: Self) -> Self {
        match (&mut self.access, other.access) {
            (Access::Paths(_, permits), Access::Paths(_, more)) => permits.extend(more),
            (Access::Paths(..), access) => return Self { access, ..other },
            _ => {}
        }
        self
    }

    /// Returns the least that an admin must do before users can work with the stack.
    pub(crate) fn hint(&self) -> String {
        match &self.access {
            Access::Paths(_, permits) => format!(
                "an admin can allow it with `orc access grant --stack {} {}`",
                self.key.stack,
                Vec::from_iter(permits.iter().map(Permit::for_shell)).join(" ")
            ),
            Access::SharedVolume { volume, neighbor } => match neighbor {
                Some(other) if matches!(other.access, Access::Paths(..)) => other.hint(),
                Some(other) => format!(
                    "an admin can deploy stack `{}` without that access, or without volume `{volume}`",
                    other.key.stack
                ),
                None => format!(
                    "an admin can deploy the other stack without that access or without volume `{volume}`, or allow any host paths that it mounts with `orc access grant --stack`"
                ),
            },
            _ => "an admin can deploy the stack without that access, or move the service to a stack of its own".to_owned(),
        }
    }

    /// Returns the refusal for a user who wants to work with the service as it is deployed.
    pub(super) fn refuse_user(&self, user: &str) -> Refusal {
        let message = format!("user `{user}` needs the role `admin`, because {self}");
        conflict_with_hint(
            message,
            &format!("the deployed version counts, too; {}", self.hint()),
        )
    }
}

impl State {
    /// Returns what makes control over a service as good as root.
    pub(crate) fn privilege(&self, key: &ServiceKey, spec: &ServiceSpec) -> Option<Privilege> {
        self.privilege_despite(self.rights_of(&key.stack), key, spec)
    }

    /// Does the same for a stack that has these rights.
    pub(super) fn privilege_despite(
        &self,
        rights: &StackRights,
        key: &ServiceKey,
        spec: &ServiceSpec,
    ) -> Option<Privilege> {
        let found = attributes::of_service(&permitted::without_permitted(&spec.compose));
        let attribute = found.iter().find(|found| !found.is_of_build());
        let mut volumes = spec.volumes.values().filter_map(|name| {
            let declared = self.stacks.get(&key.stack).into_iter();
            let mut declared = declared.flat_map(|stack| stack.volumes.values());
            let stored = self.volumes.get(name).map(|volume| &volume.spec);
            stored.or_else(|| declared.find(|volume| volume.name == *name))
        });
        let mut networks = spec
            .networks
            .keys()
            .filter_map(|name| self.networks.get(name));
        let paths = permitted::permits(&spec.compose).filter(|permit| permit.kind == Kind::Path);
        let access = if let Some(found) = attribute {
            Access::Attribute(found.attribute())
        } else if volumes.any(|volume| !volume.compose.driver_opts.is_empty()) {
            Access::VolumeOptions
        } else if networks.any(|network| network.spec.is_lan()) {
            Access::Lan
        } else if self.dashboard_login_service() == Some(key) {
            Access::DashboardLogin
        } else {
            let missing = BTreeSet::from_iter(paths.filter(|permit| !rights.has(permit)));
            Access::Paths(missing.first()?.clone(), missing)
        };
        let key = key.clone();
        Some(Privilege { key, access })
    }

    /// Returns why a service cannot be part of a confined stack with these rights.
    pub(super) fn obstacle_to_confinement(
        &self,
        rights: &StackRights,
        key: &ServiceKey,
        spec: &ServiceSpec,
    ) -> Option<Privilege> {
        self.privilege_despite(rights, key, spec).or_else(|| {
            let unpermitted = permitted::without_permitted(&spec.compose);
            let attribute = user_namespace::obstacles(&unpermitted).next()?;
            let (key, access) = (key.clone(), Access::HostUsers(attribute));
            Some(Privilege { key, access })
        })
    }

    /// Refuses the use of a stack's containers and data while it has a privileged service, which may trust the others.
    ///
    /// # Errors
    /// The stack has such a service, or an automatic rollback could restore one.
    pub fn check_stack_unprivileged(
        &self,
        caller: &Caller,
        stack: &StackName,
    ) -> Result<(), Refusal> {
        self.check_stack_unprivileged_despite(self.rights_of(stack), caller, stack)
    }

    /// Refuses a stack that stays privileged even with the permissions that the user could give to it.
    pub(super) fn check_deployable(
        &self,
        caller: &Caller,
        user: &User,
        stack: &StackName,
    ) -> Result<(), Refusal> {
        let rights = self.handover(stack, &user.permits);
        let rights = rights.map_err(|privilege| privilege.refuse_user(&caller.name))?;
        self.check_stack_unprivileged_despite(&rights, caller, stack)
    }

    pub(super) fn check_stack_unprivileged_despite(
        &self,
        rights: &StackRights,
        caller: &Caller,
        stack: &StackName,
    ) -> Result<(), Refusal> {
        if let Some(key) = self
            .dashboard_login_service()
            .filter(|key| key.stack == *stack)
        {
            let (key, access) = (key.clone(), Access::DashboardLogin);
            return Err(Privilege { key, access }.refuse_user(&caller.name));
        }
        for (key, spec) in self.live_specs(stack) {
            self.check_unprivileged(rights, caller, &key, spec)?;
        }
        self.check_pending_rollback(caller, stack)
    }

    pub(super) fn check_unprivileged(
        &self,
        rights: &StackRights,
        caller: &Caller,
        key: &ServiceKey,
        spec: &ServiceSpec,
    ) -> Result<(), Refusal> {
        let shared_volume = |volume: &VolumeName| {
            let users = self.users_of_volume(volume);
            let mut others = users.iter().filter(|other| other.stack != key.stack);
            let neighbor =
                others.find_map(|other| self.privilege(other, &self.service(other)?.spec))?;
            let access = Access::SharedVolume {
                volume: volume.clone(),
                neighbor: caller.sees(&neighbor.key.stack).then(|| Box::new(neighbor)),
            };
            let key = key.clone();
            Some(Privilege { key, access })
        };
        let privilege = self.privilege_despite(rights, key, spec);
        let privilege = privilege.or_else(|| spec.volumes.values().find_map(shared_volume));
        privilege.map_or(Ok(()), |privilege| Err(privilege.refuse_user(&caller.name)))
    }
}
