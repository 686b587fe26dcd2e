//! Follows a deployment script that rejects its new release, so that later replicas do not get that release.

use std::sync::Arc;

use crate::apply::{Step, conflict};
use crate::{Refusal, Service, ServiceKey, ServiceSpec, State, Task};

impl State {
    /// Returns a task of the earlier release, if a user has removed all replicas of the new one that ran beside it.
    #[must_use]
    pub fn task_before_rejected_release(
        &self,
        key: &ServiceKey,
        service: &Service,
    ) -> Option<&Task> {
        let kept = |slot| {
            let mut tasks = self.tasks_in_slot(key, slot);
            tasks.find(|task| task.is_wanted() && service.kept_tasks.contains(&task.id))
        };
        let mut tasks = service.wanted_slots().map(kept);
        let first = tasks.next()??;
        (first.spec.hash != service.spec.hash && tasks.all(|task| task.is_some())).then_some(first)
    }

    /// Returns the last deployed spec with a task's hash. The task's own copy misses changes that replace no container.
    fn deployed_spec_of<'a>(&'a self, task: &'a Task) -> Option<&'a Arc<ServiceSpec>> {
        self.deployed_specs(&task.service)
            .find(|spec| spec.hash == task.spec.hash)
    }
}

impl Step<'_> {
    pub(super) fn withdraw_release(
        &mut self,
        key: &ServiceKey,
        mut service: Service,
    ) -> Result<(), Refusal> {
        let task = self.state.task_before_rejected_release(key, &service);
        let task = task
            .ok_or_else(|| conflict(format!("service {key} has replicas of its newest release")))?;
        let deployed = self.state.deployed_spec_of(task).unwrap_or(&task.spec);
        let mut spec = Arc::new(ServiceSpec {
            image_id: task.spec.image_id.clone(),
            ..ServiceSpec::clone(deployed)
        });
        // If a secret is gone, the running containers still decide what the service is.
        let _ = self.state.keep_operator_state(key, &mut spec, true);
        service.spec = spec;
        service.force_update = task.force_update;
        service.kept_tasks.clear();
        self.store_service(key, service);
        let reason = format!("all new replicas of `{}` were removed", key.service);
        self.record_automatic_rollback(&key.stack, reason);
        Ok(())
    }
}
