//! Changes the number of replicas of a service with `x-autoscale`.

use crate::apply::{Step, conflict, conflict_with_hint};
use crate::{Refusal, RunState, Service, ServiceKey, ServiceSpec};

impl Step<'_> {
    /// Unlike `orc scale`, this starts nothing that a user has stopped, and is allowed for followed stacks.
    pub(crate) fn autoscale(
        &mut self,
        key: &ServiceKey,
        from: u32,
        to: u32,
    ) -> Result<(), Refusal> {
        let old = self.find_active_service(key)?;
        let is_allowed = old.spec.autoscale().is_some() && old.spec.within_range(to) == to;
        if !is_allowed || old.replicas != from || old.run != RunState::Started {
            return Err(conflict(format!(
                "service `{key}` has changed since its load was measured"
            )));
        }
        let mut new = Service {
            replicas: to,
            ..old.clone()
        };
        new.stopped_slots.retain(|slot, _| *slot <= to);
        self.store_service(key, new);
        Ok(())
    }
}

/// Refuses a user's number that `x-autoscale` would undo at once. It leaves a service with 0 replicas alone.
pub(crate) fn check_range(
    key: &ServiceKey,
    spec: &ServiceSpec,
    replicas: u32,
) -> Result<(), Refusal> {
    match spec.autoscale() {
        Some(rule) if replicas > 0 && spec.within_range(replicas) != replicas => {
            Err(conflict_with_hint(
                format!(
                    "service `{}` scales itself from {} to {} replicas, so it cannot have {replicas}",
                    key.service, rule.min, rule.max
                ),
                "change `min` or `max` in `deploy.x-autoscale`",
            ))
        }
        _ => Ok(()),
    }
}
