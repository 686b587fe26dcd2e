//! Loads a dump into a service that has started on an empty directory, for a restore or a test.

use cluster::compose_spec::{Backup, Consistency, Recipe};
use cluster::jobs::{Initialization, Snapshot, Step};
use cluster::{ServiceKey, State, Task};

use super::run::{Flow, Runner, ignore_failure, ready_replica};
use super::{Reply, Stage};
use crate::jobs::limits::SERVICES_WAIT_MS;

impl<'a> Runner<'a> {
    /// Loads the dump of `source` into `target` once that has initialized. The node refuses to load it a second time.
    pub(super) fn load_dump(
        &mut self,
        source: &ServiceKey,
        target: &ServiceKey,
        snapshot: &Snapshot,
        command: Vec<String>,
    ) -> Flow<Reply> {
        let (repository, _) = self.open_repository(source)?;
        let service = &source.service;
        let stage = Stage::Load {
            service: service.clone(),
        };
        self.perform_when(stage.clone(), |runner| {
            runner.await_initialization(source, target, snapshot)?;
            let task = runner.empty_replica(target, &stage)?;
            let step = Step::Load(
                service.clone(),
                task.id,
                command,
                repository,
                snapshot.id.clone(),
            );
            Ok(runner.order(task.node, step))
        })
    }

    fn await_initialization(
        &mut self,
        source: &ServiceKey,
        target: &ServiceKey,
        snapshot: &Snapshot,
    ) -> Flow<()> {
        let stage = Stage::AwaitInitialization {
            service: source.service.clone(),
        };
        let scripts = snapshot.scripts();
        let rule = self
            .state
            .service(source)
            .and_then(|service| service.spec.restore_rule());
        let probe = match rule.map(|rule| rule.consistency) {
            Some(Consistency::Dump { dump, .. }) => dump,
            _ => Vec::new(),
        };
        // Any script of an unknown program may be meant to keep running.
        if scripts.is_none()
            && !self.memory.issued.contains_key(&stage)
            && self.empty_replica(target, &stage)?.database().is_none()
        {
            return Ok(());
        }
        let result = self.perform_when(stage.clone(), |runner| {
            let task = runner.empty_replica(target, &stage)?;
            let order = Initialization {
                task: task.id,
                lasting_scripts: scripts.clone().unwrap_or_default(),
                is_database: task.database().is_some(),
                probe,
            };

            Ok(runner.order(task.node, Step::AwaitInitialization(order)))
        });
        match scripts {
            Some(_) => result.map(drop),
            None => ignore_failure(result),
        }
    }

    /// Waits until a service that has started on an empty directory is ready.
    fn empty_replica(&mut self, target: &ServiceKey, stage: &Stage) -> Flow<&'a Task> {
        let (state, name) = (self.state, &target.service);
        self.await_images(std::slice::from_ref(target))?;
        let mut stopped = state.tasks_of(target).filter(|task| !task.is_running());
        let problem = stopped.find_map(Task::problem);
        let obstacle = problem.map(|problem| format!("`{name}` cannot start: {}", problem.message));
        let obstacle = obstacle.or_else(|| self.lasting_wait(std::slice::from_ref(target)));
        if let Some(obstacle) = obstacle {
            self.memory.waiting_for = Some(obstacle.clone());
            let stage = Stage::AwaitEmptyStart {
                service: name.clone(),
            };
            return self.wait_until(&stage, self.failing_start_ms(), Err(obstacle));
        }
        let replica = ready_replica(state, target);
        self.memory.waiting_for = replica
            .is_err()
            .then(|| format!("waiting for `{name}` to start empty"));
        let task = self.wait_until(stage, SERVICES_WAIT_MS, replica)?;
        self.place(task.id)?;
        Ok(task)
    }
}

/// Returns the command that loads a backup, if that is a dump. A recipe reads only its own dumps, so after a change to or
/// from one, the backup's command still applies.
pub(super) fn load_command(
    state: &State,
    service: &ServiceKey,
    rule: &Backup,
    snapshot: &Snapshot,
) -> Result<Option<Vec<String>>, String> {
    if !snapshot.is_dump() {
        return Ok(None);
    }
    let written_in = |rule: &Backup| match &rule.consistency {
        Consistency::Dump { load, .. } if rule.recipe.is_none() && !load.is_empty() => {
            Some(load.clone())
        }
        _ => None,
    };
    let in_history = || {
        let history = state.histories.get(&service.stack)?;
        let mut revisions = history.revisions.iter();
        let revision = revisions.rfind(|revision| revision.at <= snapshot.at)?;
        let spec = history
            .specs
            .get(&revision.services.get(&service.service)?.spec)?;
        written_in(&spec.backup().filter(|_| snapshot.repository().is_none())?)
    };
    let command = snapshot.recipe().map(Recipe::load);
    match command.or_else(|| written_in(rule)).or_else(in_history) {
        None => Err(format!(
            "the backup of `{0}` comes from a `dump` command; put that into `consistency` with a `load` command, or print the dump with `orc backup dump {0}`",
            service.service
        )),
        found => Ok(found),
    }
}
