//! Decides who may take a volume out of the trash, and under which name.

use super::guest::has_prefix;
use super::{Caller, Role, Target, User};
use crate::apply::conflict_with_hint;
use crate::source::permit::Kind;
use crate::{Permit, Refusal, ServiceKey, SlotOwner, StackName, State, TrashOwner, VolumeName};

impl State {
    /// Returns the owner of a volume's data, for the moment of its deletion.
    pub(crate) fn trash_owner(&self, name: &VolumeName) -> Option<TrashOwner> {
        let stack = self.owner_of_volume(self.volumes.get(name)?).clone();
        let target = Target::Volume(name.clone());
        let users = self.users.iter().filter(|(name, user)| {
            let caller = Caller::new(name, super::Rights::Limited((*user).clone()));
            self.authorize(&caller, Role::Deploy, &target).is_ok()
                && self.could_deploy(&caller, user, &stack)
        });
        let users = users.map(|(name, _)| name.clone()).collect();
        Some(TrashOwner { stack, users })
    }

    /// Returns whether a user could deploy the last revision of a stack. `down -v` removes its services before its volumes.
    fn could_deploy(&self, caller: &Caller, user: &User, stack: &StackName) -> bool {
        let Ok(rights) = self.handover(stack, &user.permits) else {
            return false;
        };
        let history = self.histories.get(stack).into_iter();
        let newest = history.filter_map(|history| Some(history.services(history.newest()?)));
        newest.flatten().all(|(service, spec, _)| {
            let key = ServiceKey::new(stack, service);
            self.check_unprivileged(&rights, caller, &key, spec).is_ok()
        })
    }

    /// Checks that a user may put the deleted data of a stack into a volume.
    ///
    /// # Errors
    /// The volume belongs to someone else, or its name could.
    pub fn check_undeletion(
        &self,
        caller: &Caller,
        stack: &StackName,
        name: &VolumeName,
    ) -> Result<(), Refusal> {
        if self.volumes.contains_key(name) {
            self.authorize(caller, Role::Deploy, &Target::Volume(name.clone()))?;
            let mut users = self.users_of_volume(name).into_iter();
            return users.try_for_each(|key| {
                self.authorize(caller, Role::Deploy, &Target::Stack(key.stack))
            });
        }
        let is_closer =
            |other: &&StackName| other.0.len() > stack.0.len() && has_prefix(&name.0, other);
        let is_own = match SlotOwner::parse(name) {
            Some(owner) => owner.service.stack == *stack,
            None => has_prefix(&name.0, stack) && !self.known_stacks().iter().any(is_closer),
        };
        if is_own
            || self
                .rights_of(stack)
                .has(&Permit::new(Kind::Volume, &name.0))
        {
            return Ok(());
        }
        Err(conflict_with_hint(
            format!("volume `{name}` would not belong to stack `{stack}`"),
            &format!("choose another name with `--as {stack}_NAME`, or ask an admin"),
        ))
    }
}
