//! The run that tests the backups of a stack, by starting a copy of the stack on them. It can also keep that copy
//! running for a user.

use std::collections::BTreeMap;

use cluster::jobs::{Action, COPY_IS_OPEN, Snapshot, Step};
use cluster::{
    ChangeKind, DataAction, NodeId, Phase, ResourceAction, RolloutProgress, ServiceKey, TaskId,
};

use super::Stage;
use super::dump::load_command;
use super::restore::expected_bytes;
use super::run::{Flow, Halt, Runner, ready_replica, skipped, unexpected};
use super::{Effect, Reply, brief_order};
use crate::jobs::limits::{NODES_ASKED_FOR_ROOM, SERVICES_WAIT_MS};

impl Runner<'_> {
    pub(super) fn verify(&mut self) -> Flow<String> {
        // The state does not say which backups the earlier leader has chosen.
        if self.memory.is_inherited {
            return Err(skipped("the leader has changed during the test"));
        }
        if !self.memory.is_copy_open {
            let backups = self.run_copy()?;
            if self.run.options.opened_backup.is_none() {
                return self.test_copy(&backups);
            }
        }
        self.memory.is_copy_open = true;
        self.memory.waiting_for = Some(COPY_IS_OPEN.to_owned());
        Err(Halt::Pending)
    }

    /// Starts the copy, and waits until it is healthy. Returns its backups.
    fn run_copy(&mut self) -> Flow<BTreeMap<String, Snapshot>> {
        let stack = &self.job.service.stack;
        let mut backups = BTreeMap::new();
        let mut dumps = Vec::new();
        for (name, rule) in self.memory.tested_backups.clone() {
            let service = ServiceKey::new(stack, &name);
            let snapshot = self.find_backup(&service)?;
            if let Some(command) = load_command(self.state, &service, &rule, &snapshot)? {
                dumps.push((service.clone(), command));
            }
            backups.insert(name, snapshot);
        }
        if self.run.options.opened_backup.is_none() {
            self.check_not_empty(&backups)?;
        }
        let spare_node = self.spare_node(&backups)?;
        for (name, snapshot) in &backups {
            let service = ServiceKey::new(stack, name);
            if !self.state.is_replicated(&service) {
                self.restore_into_copy(&service, snapshot, spare_node)?;
            } else if !snapshot.is_dump() {
                return Err(format!(
                    "the newest backup of `{name}` is not a dump; run `orc backup run`"
                )
                .into());
            }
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
        Ok(backups)
    }

    fn test_copy(&mut self, backups: &BTreeMap<String, Snapshot>) -> Flow<String> {
        let checks = self.run_verify_commands()?;
        let tested = backups.iter().map(|(name, snapshot)| {
            let note = if snapshot.bytes == 0 { " (empty)" } else { "" };
            format!("{name} {}{note}", snapshot.short_id())
        });
        Ok(format!(
            "a copy of the stack became healthy with {}{checks}",
            Vec::from_iter(tested).join(", ")
        ))
    }

    /// Most services start on empty storage too, so that would prove nothing.
    fn check_not_empty(&self, backups: &BTreeMap<String, Snapshot>) -> Result<(), String> {
        if backups.is_empty() {
            return Err(
                "all backups have `verify: false`; name a service to test it anyway".to_owned(),
            );
        }
        let is_checked =
            |name: &String| !self.memory.tested_backups[name].verify_command.is_empty();
        match backups
            .iter()
            .find(|(name, backup)| backup.bytes == 0 && !is_checked(name))
        {
            Some((name, _)) => Err(format!(
                "the backup of `{name}` is empty; check the paths of its mounts, and run `orc backup run` once it has data, or set `verify: false`"
            )),
            None => Ok(()),
        }
    }

    /// Runs the users' own checks in the copy. Returns the end of the summary.
    fn run_verify_commands(&mut self) -> Flow<&'static str> {
        let mut rules = self.memory.tested_backups.clone();
        rules.retain(|_, rule| !rule.verify_command.is_empty());
        for (name, rule) in &rules {
            let result = self.perform_when(
                Stage::CheckData {
                    service: name.clone(),
                },
                |runner| {
                    let copy = ServiceKey::new(&runner.job.service.stack.copy(), name);
                    let task = ready_replica(runner.state, &copy)?;
                    runner.place(task.id)?;
                    Ok(runner.order(
                        task.node,
                        Step::CheckData {
                            task: task.id,
                            command: rule.verify_command.clone(),
                        },
                    ))
                },
            );
            match result {
                Err(Halt::Ended(error)) => {
                    return Err(format!(
                        "`verify_command` rejects the backup of `{name}`: {}",
                        error.reason
                    )
                    .into());
                }
                other => other?,
            };
        }
        Ok(if rules.is_empty() {
            ""
        } else {
            ", and passed `verify_command`"
        })
    }

    fn find_backup(&mut self, service: &ServiceKey) -> Flow<Snapshot> {
        let stage = Stage::FindBackup {
            service: service.service.clone(),
        };
        match self.perform(
            stage,
            Effect::FindBackup {
                service: service.clone(),
                id: self.run.options.opened_backup.clone(),
            },
        )? {
            Reply::Found { snapshot } => Ok(snapshot),
            other => Err(unexpected(&other)),
        }
    }

    /// Returns a node with room for the whole copy, on which it would not compete with the real services for the disk.
    fn spare_node(&mut self, backups: &BTreeMap<String, Snapshot>) -> Flow<Option<NodeId>> {
        if let Some(chosen) = self.memory.spare_node {
            return Ok(chosen);
        }
        let mut chosen = None;
        let bytes = backups.values().map(expected_bytes).sum();
        let stack = &self.job.service.stack;
        let needed = self.state.needed_in_copy(stack, backups.keys());
        let nodes = scheduler::nodes_for_copy(self.state, stack, &needed);
        for node in nodes.into_iter().take(NODES_ASKED_FOR_ROOM) {
            match self.check_room(node, bytes) {
                Err(Halt::Pending) => return Err(Halt::Pending),
                Err(Halt::Ended(_)) => {}
                Ok(_) => {
                    chosen = Some(node);
                    break;
                }
            }
        }
        if chosen.is_none() && backups.len() > 1 {
            self.check_room_beside_data(backups)?;
        }
        self.memory.spare_node = Some(chosen);
        Ok(chosen)
    }

    /// Checks all backups of each node together. Each fetch checks only its own, and a dump takes no space until it is loaded.
    fn check_room_beside_data(&mut self, backups: &BTreeMap<String, Snapshot>) -> Flow<()> {
        let mut needs = BTreeMap::new();
        for (name, snapshot) in backups {
            let node = self.node_beside_data(&ServiceKey::new(&self.job.service.stack, name));
            *needs.entry(node).or_default() += expected_bytes(snapshot);
        }
        for (node, bytes) in needs {
            match self.check_room(node, bytes) {
                Err(Halt::Ended(error)) => {
                    return Err(format!("cannot fetch the backups: {}", error.reason).into());
                }
                other => other?,
            };
        }
        Ok(())
    }

    fn check_room(&mut self, node: NodeId, bytes: u64) -> Flow<Reply> {
        let (repository, _) = self.open_repository(&self.job.service)?;
        let order = brief_order(
            self.job,
            self.run.id(),
            Step::CheckRoom { repository, bytes },
        );
        self.perform(Stage::CheckRoom { node }, Effect::Ask { node, order })
    }

    /// Returns the node for the copy of a service if there is no spare one.
    fn node_beside_data(&self, service: &ServiceKey) -> NodeId {
        let home = self.state.node_with_data(service);
        home.filter(|node| self.state.is_up(*node))
            .unwrap_or(self.this_node)
    }

    fn restore_into_copy(
        &mut self,
        service: &ServiceKey,
        snapshot: &Snapshot,
        spare_node: Option<NodeId>,
    ) -> Flow<Reply> {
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
                let node = spare_node.unwrap_or_else(|| runner.node_beside_data(service));
                let add = DataAction::Add(volume.clone(), node);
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
        let (state, copy) = (self.state, self.job.service.stack.copy());
        let services = Vec::from_iter(state.services_of_revision(&copy).map(|(key, _)| key));
        let tasks = services.iter().flat_map(|key| state.tasks_of(key));
        let mut progress = self.once_steady(state.rollout_progress(&copy, self.input.now), tasks);
        if let RolloutProgress::Starting { .. } = progress
            && let Some(reason) = self.lasting_wait(&services)
        {
            progress = RolloutProgress::Blocked(reason);
        }
        let mut failure = format!(
            "the copy of the stack does not work: {}; it can reach only the services in `depends_on`",
            progress.reason()
        );
        if self.memory.tested_backups.len() > 1 {
            failure += ", and `orc backup verify SERVICE` tests one backup alone";
        }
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
        let task = started.min_by_key(|task| self.state.replica(task).present().works())?;
        Some((task.id, task.node))
    }
}
