//! Loads a dump into a service that has started on an empty directory, for a restore or a test.

use cluster::compose_spec::{Backup, Consistency};
use cluster::jobs::{Snapshot, Step};
use cluster::{ServiceKey, Task};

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
