//! Restarts the old version of a service after a node failure, while the new version still waits for its migration.

use crate::apply::{Step, check_version, conflict};
use crate::task::rules::create::{check_data, is_foreign};
use crate::{
    DesiredState, Forgotten, Gate, NodeState, Refusal, Service, State, Task, TaskId, TaskStatus,
    Templates, Version,
};

impl State {
    /// Returns the successor of an outdated task on a lost node, and the service as it was for the outdated task. Returns
    /// `None` unless the successor's node has all the data that the old version needs.
    #[must_use]
    pub fn refuge_of(&self, task: &Task) -> Option<(&Task, Service)> {
        let key = &task.service;
        let service = self
            .service(key)
            .filter(|service| !service.has_version_of(task))?;
        let mut others = self.tasks_in_slot(key, task.slot);
        let successor = others.find(|next| {
            next.replaces == Some(task.id) && next.is_successor() && service.is_current(next)
        })?;
        // A spec with the same hash may have a newer image, so the service's current spec does not qualify.
        let spec = service
            .specs()
            .skip(1)
            .find(|spec| spec.hash == task.spec.hash)?
            .clone();
        let old = Service {
            spec,
            ..service.clone()
        };
        let is_possible = !self.is_up(task.node)
            && task.is_serving()
            && self.migration_of(task).is_none()
            && self.nodes.get(&successor.node)?.state == NodeState::Ready
            && check_data(self, key, &old, &task.spec, successor.node).is_ok();
        is_possible.then_some((successor, old))
    }
}

impl Step<'_> {
    pub(crate) fn restart_elsewhere(
        &mut self,
        id: TaskId,
        version: Version,
    ) -> Result<(), Refusal> {
        let state = &*self.state;
        let stale = || conflict(format!("task {id} cannot restart on another node"));
        let lost = state.tasks.get(&id).ok_or_else(stale)?;
        check_version(|| format!("task {id}"), version, lost.version)?;
        let (successor, old) = state.refuge_of(lost).ok_or_else(stale)?;
        let key = lost.service.clone();
        let node = successor.node;
        let new_id = TaskId::numbered(state.salt, state.task_count);
        let templates = Templates {
            key: &key,
            spec: &old.spec,
            slot: lost.slot,
            place: state.nodes.get(&node).map(|node| (new_id, node)),
        };
        let spec = templates.spec();
        let mut task = Task {
            id: new_id,
            foreign: is_foreign(state, &key, &old, &spec, node),
            spec,
            node,
            gate: Gate::Open,
            generation: 1,
            status: TaskStatus {
                at: self.at,
                ..TaskStatus::default()
            },
            // It hands its anonymous volumes over to the successor.
            volume_renewals: successor.volume_renewals,
            warning: successor.warning.clone(),
            replaces: None,
            outdated: false,
            refused_generation: None,
            moves_to: None,
            created_at: self.at,
            // This tells it from an outdated task that has never served, which is simply removed.
            ready_at: lost.ready_at.or(Some(self.at)),
            version: self.version,
            ..lost.clone()
        };
        super::migration::drop_shared_steps(&mut task.spec);
        self.state.confine_task(&key.stack, &mut task.spec);
        self.state.task_count += 1;
        self.occupy(&task);
        self.state.lookup.add_task(&task);
        self.state.tasks.insert(new_id, task);
        self.touch_task(new_id, &key, node);
        self.change_tasks(&key, |task| {
            if task.id == id {
                task.desired = DesiredState::Remove(Default::default());
            } else if task.replaces == Some(id) {
                task.replaces = Some(new_id);
            }
            task.id == id || task.replaces == Some(new_id)
        });
        self.forget(Forgotten::Task(id))
    }
}
