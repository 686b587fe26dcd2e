//! The run that restores a backup: it fetches the data next to the live data, stops the services that use it, switches
//! the two, and loads the dump if the backup is one.

use cluster::compose_spec::{Backup, Consistency};
use cluster::jobs::{Action, Cause, Destination, Fetch, Location, Snapshot, Step, Verdict};
use cluster::{ClusterVersion, NodeId, ServiceKey, State, Task};

use super::run::{Flow, Halt, Runner, Stage, ignore_failure, ready_replica};
use super::{Effect, Reply, RunError};
use crate::jobs::limits::SERVICES_WAIT_MS;

impl Runner<'_> {
    pub(super) fn restore(&mut self, rule: &Backup) -> Flow<String> {
        let Cause::Restore(snapshot, node) = &self.run.cause else {
            return Err("the run names no backup".to_owned().into());
        };
        let service = &self.job.service;
        let load_command = load_command(service, rule, snapshot)?;
        if !self.run.has_switched {
            self.replace_data(snapshot, *node)?;
            return Err(Halt::Pending);
        }
        // A new leader learns where the replaced data is by repeating the order, which the node answers from its receipt.
        let switch = self.order(*node, Step::Switch(service.service.clone()));
        ignore_failure(self.perform(self.switch_stage(), switch))?;
        if let Some(command) = load_command {
            self.load_dump(service, service, snapshot, command)?;
        }
        Ok(format!(
            "restored {}{}",
            snapshot.short_id(),
            self.kept_data_note()
        ))
    }

    fn replace_data(&mut self, snapshot: &Snapshot, node: NodeId) -> Flow<Reply> {
        let state = self.state;
        let service = &self.job.service;
        let destinations = state.destinations(service, snapshot)?;
        let places = Vec::from_iter(destinations.iter().map(|(_, place)| place.clone()));
        if !self.memory.issued.contains_key(&self.fetch_stage()) {
            scheduler::check_restore(state, service, &places, node)?;
        }
        if state
            .node_with_data(service)
            .is_some_and(|home| !state.nodes.contains_key(&home))
        {
            let (repository, _) = self.open_repository(service)?;
            // Its locks would block later backups. A restore must also work with a read-only target.
            ignore_failure(self.perform(Stage::BreakLocks, Effect::BreakLocks { repository }))?;
        }
        self.fetch(service, snapshot, node, destinations)?;
        self.perform(
            Stage::Hold,
            Effect::submit(Action::Hold(self.job.clone(), self.run.number)),
        )?;
        self.perform_when(self.switch_stage(), |runner| {
            runner.memory.waiting_for = Some("stopping".to_owned());
            let stopped = check_stopped(state, state.users_of_data(service, &places));
            runner.wait_until(&runner.switch_stage(), SERVICES_WAIT_MS, stopped)?;
            Ok(runner.order(node, Step::Switch(service.service.clone())))
        })?;
        let kept_volumes = self.kept_data().iter().filter_map(|place| match place {
            Location::Volume(name, _) => Some(name.clone()),
            Location::Host(_) => None,
        });
        let record = Action::Switch(self.job.clone(), self.run.number, kept_volumes.collect());
        self.perform(Stage::RecordSwitch, Effect::submit(record))
    }

    pub(super) fn fetch(
        &mut self,
        service: &ServiceKey,
        snapshot: &Snapshot,
        node: NodeId,
        destinations: Vec<Destination>,
    ) -> Flow<Reply> {
        let (repository, _) = self.open_repository(service)?;
        let fetch = Fetch {
            service: service.service.clone(),
            repository,
            snapshot: snapshot.id.clone(),
            destinations,
        };
        self.perform(
            Stage::Fetch {
                service: service.service.clone(),
            },
            self.order(node, Step::Fetch(Box::new(fetch))),
        )
    }

    /// Loads the dump of `source` into `target` once that is ready. The node refuses to load it a second time.
    pub(super) fn load_dump(
        &mut self,
        source: &ServiceKey,
        target: &ServiceKey,
        snapshot: &Snapshot,
        command: Vec<String>,
    ) -> Flow<Reply> {
        let (repository, _) = self.open_repository(source)?;
        let stage = Stage::Load {
            service: source.service.clone(),
        };
        self.perform_when(stage.clone(), |runner| {
            runner.memory.waiting_for =
                Some(format!("waiting for `{}` to start empty", target.service));
            let task = runner.wait_until(
                &stage,
                SERVICES_WAIT_MS,
                ready_replica(runner.state, target),
            )?;
            runner.place(task.id)?;
            Ok(runner.order(
                task.node,
                Step::Load(
                    source.service.clone(),
                    task.id,
                    command,
                    repository,
                    snapshot.id.clone(),
                ),
            ))
        })
    }

    /// Adds what a failed restore has done to the data. Its verdict is `Unknown` exactly if the data may have been
    /// switched without a record, in which case the state keeps a possibly empty database stopped.
    pub(super) fn explain_failed_restore(&self, error: RunError) -> RunError {
        let Cause::Restore(snapshot, _) = &self.run.cause else {
            return error;
        };
        let reason = error.reason;
        let note = self.kept_data_note();
        // Until all nodes run orc 0.4, the state starts the services again unless it has a record of the switch.
        let stays_stopped = snapshot.is_dump()
            && (self.run.has_switched
                || self.state.cluster_version >= ClusterVersion::DATA_ROLLBACK);
        let advice = match stays_stopped {
            // A rollback has its own advice.
            _ if self.state.is_rolling_back(&self.job.service.stack) => "",
            true => "; the services stay stopped, so restore again and run `orc start`",
            false => "; restore again",
        };
        if self.run.has_switched {
            return match snapshot.is_dump() {
                true => format!("cannot load the dump: {reason}{note}{advice}").into(),
                false => format!("{reason}, after the data was replaced{note}").into(),
            };
        }
        let was_ordered =
            self.memory.is_inherited || self.memory.issued.contains_key(&self.switch_stage());
        // After a switch, a node answers both orders with success.
        let was_refused = [self.fetch_stage(), self.switch_stage()]
            .iter()
            .any(|stage| matches!(self.memory.answers.get(stage), Some(Err(_))));
        // No leader orders a switch while the service should be running.
        let is_running = self
            .state
            .service(&self.job.service)
            .is_some_and(|service| service.run == cluster::RunState::Started);
        match was_ordered && !was_refused && !is_running {
            true => RunError {
                verdict: Verdict::Unknown,
                reason: format!("{reason}, possibly after the data was replaced{note}{advice}"),
            },
            // Even if the node was lost, the data is known to be unchanged.
            false => RunError {
                verdict: Verdict::Failed,
                reason,
            },
        }
    }

    fn fetch_stage(&self) -> Stage {
        Stage::Fetch {
            service: self.job.service.service.clone(),
        }
    }

    fn switch_stage(&self) -> Stage {
        Stage::Switch {
            service: self.job.service.service.clone(),
        }
    }

    fn kept_data(&self) -> &[Location] {
        match self.memory.answers.get(&self.switch_stage()) {
            Some(Ok(Reply::Switched { kept })) => kept,
            _ => &[],
        }
    }

    fn kept_data_note(&self) -> String {
        let names = Vec::from_iter(self.kept_data().iter().map(|place| match place {
            Location::Volume(name, _) => name.0.as_str(),
            Location::Host(path) => path,
        }));
        match names.is_empty() {
            true => String::new(),
            false => format!("; the replaced data is in `{}`", names.join("`, `")),
        }
    }
}

/// Fails while a container of these services can still write.
pub(super) fn check_stopped(
    state: &State,
    services: impl IntoIterator<Item = ServiceKey>,
) -> Result<(), String> {
    let can_write =
        |task: &&Task| state.is_up(task.node) && (task.is_alive() || !task.is_at_rest());
    for service in services {
        if let Some(task) = state.tasks_of(&service).find(can_write) {
            return Err(format!("{} has not stopped", task.container_name()));
        }
    }
    Ok(())
}

/// Returns the command that loads a backup, if that is a dump.
pub(super) fn load_command(
    service: &ServiceKey,
    rule: &Backup,
    snapshot: &Snapshot,
) -> Result<Option<Vec<String>>, String> {
    match &rule.consistency {
        _ if !snapshot.is_dump() => Ok(None),
        Consistency::Dump { load, .. } if !load.is_empty() => Ok(Some(load.clone())),
        _ => Err(format!(
            "the backup of `{0}` is a dump; add a `load` command beside `dump`, or print it with `orc backup dump {0}`",
            service.service
        )),
    }
}
