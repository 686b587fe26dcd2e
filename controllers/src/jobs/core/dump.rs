//! Loads a dump into a service that has started on an empty directory, for a restore or a test.

use cluster::compose_spec::{Backup, Consistency, Recipe};
use cluster::jobs::{Snapshot, Step};
use cluster::{ServiceKey, State, Task};

use super::run::{Flow, Runner, ready_replica};
use super::{Reply, Stage};
use crate::jobs::limits::SERVICES_WAIT_MS;

impl Runner<'_> {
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
            runner.await_images(std::slice::from_ref(target))?;
            let name = &target.service;
            let problem = runner
                .state
                .tasks_of(target)
                .filter(|task| !task.is_running())
                .find_map(Task::problem);
            let obstacle =
                problem.map(|problem| format!("`{name}` cannot start: {}", problem.message));
            let obstacle = obstacle.or_else(|| runner.lasting_wait(std::slice::from_ref(target)));
            if let Some(obstacle) = obstacle {
                runner.memory.waiting_for = Some(obstacle.clone());
                let stage = Stage::AwaitEmptyStart {
                    service: name.clone(),
                };
                return runner.wait_until(&stage, runner.failing_start_ms(), Err(obstacle));
            }
            runner.memory.waiting_for = Some(format!("waiting for `{name}` to start empty"));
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
