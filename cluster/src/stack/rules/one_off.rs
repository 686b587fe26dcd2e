//! One-offs, the containers of `orc run`.

use std::sync::Arc;

use super::up::new_service;
use crate::access::Deployer;
use crate::apply::{Step, conflict};
use crate::{
    ApplyStack, DesiredState, Gate, Phase, Refusal, Service, ServiceKey, ServiceSpec, Task,
};

impl Step<'_> {
    pub(crate) fn create_one_off(
        &mut self,
        key: ServiceKey,
        spec: ServiceSpec,
        held: bool,
    ) -> Result<(), Refusal> {
        if spec.one_off.is_none() || spec.standalone().is_some() {
            return Err(conflict(format!("service {key} is not a one-off")));
        }
        let mut spec = Arc::new(spec);
        self.state.admit_within_limits(
            Deployer::OneOff,
            &self.state.one_off_stack(&key, spec.clone()),
        )?;
        self.state.resolve_files(&mut spec)?;
        super::conflict::check_services(self.state, &[(&key, &spec)])?;
        let request = ApplyStack {
            no_start: held,
            ..ApplyStack::empty(&key.stack)
        };
        let service = Service {
            replicas: 1,
            ..new_service(spec, &request)
        };
        if self.state.service(&key).is_some() {
            return Err(conflict(format!("service {key} already exists")));
        }
        self.store_service(&key, service);
        Ok(())
    }

    /// Handles an `orc run` that exits before its container, for example because its terminal was closed. As in Docker
    /// Compose, the container keeps running. One that was never started is removed.
    pub(crate) fn release_one_off(&mut self, key: &ServiceKey) {
        let service = self.state.service(key);
        let is_one_off = service.is_some_and(|service| service.spec.one_off.is_some());
        let has_started = self
            .state
            .tasks_of(key)
            .any(|task| task.status.phase >= Phase::Started);
        // The report of a start may still be on its way.
        let is_starting = self.state.tasks_of(key).any(|task| {
            task.desired == DesiredState::Run && task.gate == Gate::Open && task.problem().is_none()
        });
        if is_one_off && !has_started && !is_starting {
            self.begin_removal(key);
        }
    }

    /// Removes a one-off with `--rm` whose container has exited.
    pub(crate) fn end_one_off(&mut self, key: &ServiceKey) {
        let is_auto_remove = self.state.service(key).is_some_and(|service| {
            let one_off = service.spec.one_off.as_ref();
            // The leader removes the container of a job, after it has saved its output.
            service.spec.job_of_run(&key.stack).is_none()
                && one_off.is_some_and(|one_off| one_off.auto_remove)
        });
        let has_exited = |task: &Task| task.final_exit().is_some();
        if is_auto_remove && self.state.tasks_of(key).any(has_exited) {
            self.begin_removal(key);
        }
    }
}
