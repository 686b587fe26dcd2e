//! Keeps automatic rollbacks from starting a privileged revision on data that a user could change.

use super::Caller;
use crate::apply::conflict_with_hint;
use crate::{ApplyStack, History, Refusal, ServiceKey, StackName, State};

impl State {
    /// Refuses a request whose failure could restore a privileged revision.
    pub(super) fn check_requested_rollback(
        &self,
        caller: &Caller,
        request: &ApplyStack,
    ) -> Result<(), Refusal> {
        if !request.rollout.is_some_and(|policy| policy.rolls_back) {
            return Ok(());
        }
        let hint = "deploy without `--rollback` until a later revision has succeeded and `orc history` no longer shows `still watching`";
        self.check_fallbacks(caller, &request.spec.name, hint)
    }

    /// Refuses access to a stack while breaking it could restore a privileged revision.
    pub(super) fn check_pending_rollback(
        &self,
        caller: &Caller,
        stack: &StackName,
    ) -> Result<(), Refusal> {
        if !self
            .histories
            .get(stack)
            .is_some_and(History::may_roll_back)
        {
            return Ok(());
        }
        let hint = "try again when the current revision has succeeded and `orc history` no longer shows `still watching`";
        self.check_fallbacks(caller, stack, hint)
    }

    fn check_fallbacks(
        &self,
        caller: &Caller,
        stack: &StackName,
        hint: &str,
    ) -> Result<(), Refusal> {
        let Some(history) = self.histories.get(stack) else {
            return Ok(());
        };
        for revision in history.reachable_by_rollback() {
            // The revision's volumes and networks may no longer exist, so `privilege` cannot look them up.
            let mut volumes = revision.volumes.values();
            let mut services = history.services(revision);
            let is_privileged = volumes.any(|volume| !volume.compose.driver_opts.is_empty())
                || revision.networks.values().any(|network| network.is_lan())
                || services.any(|(name, spec, _)| {
                    self.privilege(&ServiceKey::new(stack, name), spec)
                        .is_some()
                });
            if is_privileged {
                let message = format!(
                    "user `{}` needs the role `admin`, because stack `{stack}` is privileged in r{}, which an automatic rollback could restore",
                    caller.name, revision.number
                );
                return Err(conflict_with_hint(message, hint));
            }
        }
        Ok(())
    }
}
