//! Applies the steps of a rollback with data.

use crate::access::Deployer;
use crate::apply::{Step, conflict, conflict_with_hint};
use crate::jobs::{
    Action, Cause, JobKey, RESTORE, Rollback, RollbackPlan, RollbackStatus, RollbackStep, Run,
    Verdict,
};
use crate::{
    ApplyStack, ChangeKind, Event, NodeId, Refusal, ResourceAction, RevisionOrigin, RunAction,
    RunState, ServiceKey, StackName, State, limits,
};

impl ChangeKind {
    /// Returns the stack in which a user's request may start containers.
    pub(crate) fn started_stack(&self) -> Option<&StackName> {
        let starts = crate::stack::rules::run::needs_container;
        match self {
            Self::ApplyStack(request) => Some(&request.spec.name),
            Self::CreateOneOff { service, .. } => Some(&service.stack),
            Self::Scale { replicas } => replicas.keys().next().map(|key| &key.stack),
            Self::SetRun { services, action } if starts(action) => {
                services.first().map(|key| &key.stack)
            }
            Self::SetReplicaRun { replicas, action } if starts(action) => {
                replicas.first().map(|(key, _)| &key.stack)
            }
            _ => None,
        }
    }
}

impl State {
    /// Returns whether a rollback with data is in progress.
    #[must_use]
    pub fn is_rolling_back(&self, stack: &StackName) -> bool {
        self.rollbacks
            .get(stack)
            .is_some_and(|rollback| rollback.plan.is_some())
    }

    /// Refuses requests that would start containers on half-restored data, or replace that data.
    pub(crate) fn check_rollbacks(&self, kind: &ChangeKind) -> Result<(), Refusal> {
        if let ChangeKind::ApplyStack(request) = kind
            && request.note.origin != RevisionOrigin::Rollback
            && let Some(Rollback { plan: None, status }) = self.rollbacks.get(&request.spec.name)
            && !status.stopped.is_empty()
        {
            // A commit or a deployment script must not decide to run on the data that a failed rollback has left.
            let stack = &request.spec.name;
            let revision = status.revision;
            return Err(conflict_with_hint(
                format!("a failed rollback has left stack `{stack}` stopped, with incomplete data"),
                &format!(
                    "run `orc -p {stack} rollback --with-data r{revision}` again, or accept the data with `orc -p {stack} start`"
                ),
            ));
        }
        let stack = match kind {
            ChangeKind::RollBack {
                stack,
                step: RollbackStep::Begin { .. },
            } => Some(stack),
            ChangeKind::SetResource(ResourceAction::Jobs(action)) => match &**action {
                Action::Start(key, Cause::Restore(..)) => Some(&key.service.stack),
                _ => None,
            },
            _ => kind.started_stack(),
        };
        match stack.filter(|stack| self.is_rolling_back(stack)) {
            Some(stack) => Err(conflict_with_hint(
                format!("stack `{stack}` is being rolled back with its data"),
                "wait until `orc status` no longer lists the rollback",
            )),
            None => Ok(()),
        }
    }
}

impl Step<'_> {
    pub(crate) fn step_rollback(
        &mut self,
        stack: &StackName,
        step: RollbackStep,
    ) -> Result<(), Refusal> {
        match step {
            RollbackStep::Begin { plan } => self.begin_rollback(stack, *plan)?,
            RollbackStep::Prepare => {
                let request = self.active_rollback(stack)?.0.request.clone();
                let request = ApplyStack {
                    no_start: true,
                    ..request
                };
                self.apply_stack(request, Deployer::Engine)?;
                let (plan, status) = self.active_rollback(stack)?;
                // These containers have just been replaced, and must not be replaced again at the end.
                plan.request.force_recreate.clear();
                plan.request.newer_images.clear();
                status.is_prepared = true;
                status.is_mixed = true;
            }
            RollbackStep::Restore { service, node } => {
                self.start_rollback_restore(stack, service, node)?
            }
            RollbackStep::Complete => {
                let request = self.active_rollback(stack)?.0.request.clone();
                self.apply_stack(request, Deployer::Engine)?;
                self.end_rollback(stack, None);
                self.outdate_saved_states(stack);
            }
            RollbackStep::Fail { reason } => {
                self.active_rollback(stack)?;
                self.end_rollback(stack, Some(&reason));
            }
        }
        self.events.insert(Event::Jobs);
        Ok(())
    }

    /// Makes the targets save the state again after a rollback, or a restore would run the release that was rolled back.
    pub(crate) fn outdate_saved_states(&mut self, stack: &StackName) {
        // A state from the middle of a rollback with data would leave the stack stopped.
        if self.state.is_rolling_back(stack) || self.state.is_preview(stack) {
            return;
        }
        let targets = self.state.targets.keys();
        for key in Vec::from_iter(targets.map(|target| JobKey::of_target(target))) {
            if let Some(job) = self.state.jobs.get_mut(&key).filter(|job| job.count > 0) {
                job.is_outdated = true;
                self.events.insert(Event::Jobs);
            }
        }
    }

    fn active_rollback(
        &mut self,
        stack: &StackName,
    ) -> Result<(&mut RollbackPlan, &mut RollbackStatus), Refusal> {
        match self.state.rollbacks.get_mut(stack) {
            Some(Rollback {
                plan: Some(plan),
                status,
            }) => Ok((plan, status)),
            _ => Err(conflict(format!(
                "the rollback of stack `{stack}` has ended"
            ))),
        }
    }

    fn refuse_replicated(&self, stack: &StackName, plan: &RollbackPlan) -> Result<(), Refusal> {
        let is_replicated =
            |name: &&String| self.state.is_replicated(&ServiceKey::new(stack, name));
        if let Some(name) = plan.backups.keys().find(is_replicated) {
            return Err(conflict_with_hint(
                format!(
                    "a rollback with data stops the stack, but `{name}` must be running to load its dump"
                ),
                &format!(
                    "run `orc rollback` alone, and then `orc backup restore {name}` with a backup from `orc backup ls`"
                ),
            ));
        }
        Ok(())
    }

    fn begin_rollback(&mut self, stack: &StackName, mut plan: RollbackPlan) -> Result<(), Refusal> {
        let existing = self.state.stacks.get(stack).filter(|found| !found.removing);
        let existing = existing.ok_or_else(|| Refusal::NotFound {
            object: format!("stack `{stack}`"),
        })?;
        self.refuse_replicated(stack, &plan)?;
        let rights = (self.state).admit_within_limits(Deployer::Admin, &plan.request.spec)?;
        // The data must go where the containers of the old revision will look for it.
        self.keep_places(&mut plan.request);
        let mut running = Vec::new();
        for name in existing.services.keys() {
            let key = ServiceKey::new(stack, name);
            if self.state.is_being_restored(&key) {
                return Err(conflict_with_hint(
                    format!("the data of `{name}` is being restored"),
                    "try again when the restore has ended",
                ));
            }
            if self.needs_stop(&key) {
                running.push(key);
            }
        }
        self.set_run(
            &running,
            &RunAction::Stop(plan.request.stop_options.clone()),
        )?;
        self.store_rights(stack, rights);

        // Otherwise the stack would stay stopped until they end by themselves.
        let jobs = self.state.jobs_of(stack).map(|(key, _)| key.clone());
        for key in Vec::from_iter(jobs) {
            if matches!(
                self.state.work_of(&key),
                Some(crate::jobs::Work::Command(_))
            ) {
                let reason = "it was stopped for a rollback with data".to_owned();
                self.finish_run(&key, Verdict::Failed, reason);
            }
        }

        // Whatever an earlier failure has left stopped is this rollback's responsibility now.
        let earlier = self.state.rollbacks.remove(stack);
        let mut stopped = earlier
            .map(|earlier| earlier.status.stopped)
            .unwrap_or_default();
        let is_mixed = !stopped.is_empty();
        if !plan.request.services.is_empty() {
            // The request leaves out stopped services with a profile, assuming that the user stopped them.
            let restored = stopped
                .iter()
                .filter(|name| plan.request.spec.services.contains_key(*name));
            plan.request.services.extend(restored.cloned());
        }
        stopped.extend(running.into_iter().map(|key| key.service));
        let status = RollbackStatus {
            revision: plan.revision,
            began_at: self.at,
            stopped,
            is_mixed,
            ..RollbackStatus::default()
        };
        self.state.rollbacks.insert(
            stack.clone(),
            Rollback {
                plan: Some(plan),
                status,
            },
        );
        Ok(())
    }

    fn start_rollback_restore(
        &mut self,
        stack: &StackName,
        service: String,
        node: NodeId,
    ) -> Result<(), Refusal> {
        let (plan, status) = self.active_rollback(stack)?;
        let snapshot = plan
            .backups
            .get(&service)
            .filter(|_| !status.restores.contains_key(&service));
        // A leader repeats a step whose confirmation was lost.
        let Some(snapshot) = snapshot.cloned() else {
            return Ok(());
        };
        let key = JobKey::new(&ServiceKey::new(stack, &service), RESTORE);
        self.start_run(&key, Cause::Restore(Box::new(snapshot), node))?;
        if let Some(run) = self
            .state
            .jobs
            .get(&key)
            .and_then(|job| job.running.clone())
        {
            self.active_rollback(stack)?.1.restores.insert(service, run);
        }
        Ok(())
    }

    /// Copies the result of a restore into the rollback that started it, if any.
    pub(crate) fn record_rollback_restore(&mut self, key: &JobKey, run: &Run) {
        let now = self.at;
        if key.name == RESTORE
            && let Ok((_, status)) = self.active_rollback(&key.service.stack)
            && let Some(restore) = status.restores.get_mut(&key.service.service)
        {
            *restore = run.clone();
            // A run has no result if its job was removed.
            restore.end.get_or_insert((Verdict::Unknown, now));
            status.is_mixed |= restore.may_have_switched();
        }
    }

    /// Ends the rollback of a stack, if one is in progress.
    pub(crate) fn end_rollback(&mut self, stack: &StackName, failure: Option<&str>) {
        let Some(Rollback { plan, status }) = self.state.rollbacks.get_mut(stack) else {
            return;
        };
        let Some(plan) = plan.take() else {
            return;
        };
        status.ended_at = Some(self.at);
        status.failure =
            failure.map(|reason| reason.chars().take(limits::RUN_DETAIL_CHARS).collect());
        if failure.is_none() || !status.is_mixed {
            for service in std::mem::take(&mut status.stopped) {
                self.start_again(&ServiceKey::new(stack, &service));
            }
            return;
        }
        // The data is just as incomplete if the user had stopped its services before the rollback.
        status.stopped.extend(plan.backups.into_keys());
        for name in status.stopped.clone() {
            let key = ServiceKey::new(stack, &name);
            match self.state.service(&key).filter(|service| !service.removing) {
                // The old revision lacks it, so no command could start it.
                None => self.release_from_rollback(&key),
                Some(service) if matches!(service.run, RunState::Stopped(_)) => {}
                // It had no containers, or was started to load its dump.
                Some(_) => self.set_service_run(&key, RunState::Stopped(Default::default())),
            }
        }
    }

    /// Forgets that a failed rollback left a service stopped, once that was started or removed.
    pub(crate) fn release_from_rollback(&mut self, key: &ServiceKey) {
        let rollback = self.state.rollbacks.get(&key.stack);
        if !rollback.is_some_and(|rollback| {
            rollback.plan.is_none() && rollback.status.stopped.contains(&key.service)
        }) {
            return;
        }
        let service = self.state.service(key).filter(|service| !service.removing);
        let is_stopped = service.is_some_and(|service| matches!(service.run, RunState::Stopped(_)));
        if !is_stopped && let Some(rollback) = self.state.rollbacks.get_mut(&key.stack) {
            rollback.status.stopped.remove(&key.service);
        }
    }
}
