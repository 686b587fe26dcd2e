//! One-offs, the containers of `orc run`.

use std::sync::Arc;

use super::up::new_service;
use crate::access::Deployer;
use crate::apply::{Step, conflict};
use crate::{ApplyStack, Refusal, RunState, Service, ServiceKey, ServiceSpec, StopOptions};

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

    /// Handles the exit of `orc run` before that of its container, for example because its terminal was closed. The
    /// container is stopped, and removed if it was never started or has `--rm`.
    pub(crate) fn release_one_off(&mut self, key: &ServiceKey) -> Result<(), Refusal> {
        let Some(service) = self
            .state
            .service(key)
            .filter(|service| !service.removing)
            .cloned()
        else {
            return Ok(());
        };
        let Some(one_off) = &service.spec.one_off else {
            return Ok(());
        };
        let started = self
            .state
            .tasks_of(key)
            .any(|task| task.status.phase >= crate::Phase::Started);
        let finished = self
            .state
            .tasks_of(key)
            .any(|task| task.final_exit().is_some());
        if one_off.auto_remove || !started {
            self.store_service(
                key,
                Service {
                    removing: true,
                    ..service
                },
            );
        } else if !finished {
            self.set_service_run(key, RunState::Stopped(StopOptions::default()));
        }
        Ok(())
    }

    /// Removes a one-off with `--rm` whose container has exited.
    pub(crate) fn end_one_off(&mut self, key: &ServiceKey) {
        let is_auto_remove = |service: &&Service| {
            // The leader removes the container of a job, after it has saved its output.
            !service.removing
                && service.spec.job_of_run(&key.stack).is_none()
                && service
                    .spec
                    .one_off
                    .as_ref()
                    .is_some_and(|one_off| one_off.auto_remove)
        };
        let Some(service) = self.state.service(key).filter(is_auto_remove).cloned() else {
            return;
        };
        if self
            .state
            .tasks_of(key)
            .any(|task| task.final_exit().is_some())
        {
            self.store_service(
                key,
                Service {
                    removing: true,
                    ..service
                },
            );
        }
    }
}
