//! The run that tests the backups of a stack, by starting a copy of the stack on them.

use std::collections::BTreeMap;

use cluster::jobs::{Action, Snapshot, Step, Verdict};
use cluster::{
    ChangeKind, DataAction, NodeId, Phase, ResourceAction, RolloutProgress, ServiceKey, TaskId,
};

use super::restore::load_command;
use super::run::{Flow, Halt, Runner, Stage, unexpected};
use super::{Effect, Reply, RunError};
use crate::jobs::limits::SERVICES_WAIT_MS;

impl Runner<'_> {
    pub(super) fn verify(&mut self) -> Flow<String> {
        // The state does not say which backups the earlier leader has chosen.
        if self.memory.is_inherited {
            return Err(RunError {
                verdict: Verdict::Skipped,
                reason: "the leader has changed during the test".to_owned(),
            }
            .into());
        }
        let stack = &self.job.service.stack;
        let mut backups = BTreeMap::new();
        let mut dumps = Vec::new();
        for (name, rule) in self.memory.tested_backups.clone() {
            let service = ServiceKey::new(stack, &name);
            let snapshot = self.newest_backup(&service)?;
            if let Some(command) = load_command(&service, &rule, &snapshot)? {
                dumps.push((service.clone(), command));
            }
            self.restore_into_copy(&service, &snapshot)?;
            backups.insert(name, snapshot);
        }
        if !dumps.is_empty() {
            self.start_copy(&backups, true)?;
        }
        for (service, command) in dumps {
            let name = &service.service;
            match self.load_dump(
                &service,
                &ServiceKey::new(&stack.copy(), name),
                &backups[name],
                command,
            ) {
                Err(Halt::Ended(error)) => {
                    return Err(
                        format!("cannot load the dump of `{name}`: {}", error.reason).into(),
                    );
                }
                other => other?,
            };
        }
        self.start_copy(&backups, false)?;
        self.await_healthy_copy()?;
        let tested = backups
            .iter()
            .map(|(name, snapshot)| format!("{name} {}", snapshot.short_id()));
        Ok(format!(
            "a copy of the stack became healthy with {}",
            Vec::from_iter(tested).join(", ")
        ))
    }

    fn newest_backup(&mut self, service: &ServiceKey) -> Flow<Snapshot> {
        let stage = Stage::FindBackup {
            service: service.service.clone(),
        };
        match self.perform(
            stage,
            Effect::FindNewestBackup {
                service: service.clone(),
            },
        )? {
            Reply::Found { snapshot } => Ok(snapshot),
            other => Err(unexpected(&other)),
        }
    }

    fn restore_into_copy(&mut self, service: &ServiceKey, snapshot: &Snapshot) -> Flow<Reply> {
        let state = self.state;
        let name = &service.service;
        let volume = service.stack.copy().restored_volume(name);
        // The state knows the volume before it has data, so that the end of the run removes it.
        self.perform_when(
            Stage::AddVolume {
                service: name.clone(),
            },
            |runner| {
                state.destinations(service, snapshot)?;
                let home = state
                    .node_with_data(service)
                    .filter(|node| state.is_up(*node));
                let add = DataAction::Add(volume.clone(), home.unwrap_or(runner.this_node));
                Ok(Effect::Submit {
                    change: Box::new(ChangeKind::SetResource(ResourceAction::Data(add))),
                })
            },
        )?;
        let node = state.volumes.get(&volume).and_then(|volume| volume.node);
        let node = node.ok_or_else(|| format!("volume `{volume}` was removed"))?;
        self.fetch(service, snapshot, node, snapshot.in_copy(service))?;
        self.perform(
            Stage::Switch {
                service: name.clone(),
            },
            self.order(node, Step::Switch(name.clone())),
        )
    }

    fn start_copy(
        &mut self,
        backups: &BTreeMap<String, Snapshot>,
        only_dumps: bool,
    ) -> Flow<Reply> {
        let action = Action::Copy(
            self.job.clone(),
            self.run.number,
            backups.clone(),
            only_dumps,
        );
        self.perform(Stage::StartCopy { only_dumps }, Effect::submit(action))
    }

    fn await_healthy_copy(&mut self) -> Flow<()> {
        let progress = self
            .state
            .rollout_progress(&self.job.service.stack.copy(), self.input.now);
        let failure = format!("the copy of the stack does not work: {}", progress.reason());
        match progress {
            RolloutProgress::Ready => Ok(()),
            RolloutProgress::Starting { .. } | RolloutProgress::Restarting(_) => {
                self.memory.waiting_for = Some(format!("starting the copy: {}", progress.reason()));
                // A container without a health check becomes ready by running for a while.
                self.agenda.wake_by(progress.look_again());
                self.wait_until(&Stage::AwaitHealth, SERVICES_WAIT_MS, Err(failure))
            }
            RolloutProgress::Blocked(_) | RolloutProgress::Failed(_) => Err(failure.into()),
        }
    }

    /// Returns the container of the copy whose output most likely explains the failure.
    pub(super) fn failed_copy_container(&self) -> Option<(TaskId, NodeId)> {
        let copy = self.job.service.stack.copy();
        let started = self
            .state
            .tasks
            .values()
            .filter(|task| task.service.stack == copy && task.status.phase == Phase::Started);
        let task = started.min_by_key(|task| task.is_ready_or_completed())?;
        Some((task.id, task.node))
    }
}
