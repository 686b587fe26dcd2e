//! Records the [`crate::health::Facts`] of tasks.

use std::collections::BTreeSet;

use crate::apply::Step;
use crate::health::facts::Listening;
use crate::limits::EXCUSE_MS;
use crate::{ContainerStatus, Event, NodeId, StackName, Task, TaskId, Timestamp};

impl Step<'_> {
    /// Records what a task's new status shows. Returns the start of a new downtime.
    pub(crate) fn observe(
        &mut self,
        id: TaskId,
        old: Option<&ContainerStatus>,
    ) -> Option<Timestamp> {
        let facts = self
            .state
            .replica(self.state.tasks.get(&id)?)
            .observe(old, self.at)?;
        let since = facts.new_downtime(self.state.facts.get(&id));
        self.state.facts.insert(id, facts);
        since
    }

    /// Excuses the faults around a time that the outages in their stack explain. Either may be reported first.
    pub(crate) fn excuse_faults(&mut self, stack: &StackName, around: Timestamp) {
        let state = &*self.state;
        let from = Timestamp(around.0.saturating_sub(EXCUSE_MS));
        let services = state.services_of_revision(stack);
        let tasks = services.flat_map(|(key, _)| state.tasks_of(&key));
        let has_new_fault = |task: &&Task| {
            let facts = state.facts.get(&task.id);
            facts.is_some_and(|facts| {
                facts
                    .downtimes
                    .iter()
                    .any(|downtime| downtime.needs_excuse(from))
            })
        };
        let mut replicas = tasks
            .filter(has_new_fault)
            .map(|task| state.replica(task))
            .peekable();
        if replicas.peek().is_none() {
            return;
        }
        for (id, excuse) in state.outages(stack, self.at).excuses(replicas, from) {
            self.state.facts.entry(id).or_default().excuse(from, excuse);
            let service = self.state.tasks[&id].service.clone();
            self.touch_related(&service);
            self.events.insert(Event::Task(id, service));
        }
    }

    /// Excuses the faults that the silence or loss of a node explains.
    pub(crate) fn excuse_faults_beside(&mut self, node: NodeId) {
        let stacks = self
            .state
            .tasks_on(node)
            .map(|task| task.service.stack.clone());
        for stack in BTreeSet::from_iter(stacks) {
            self.excuse_faults(&stack, self.at);
        }
    }

    /// Notes that a new task of a supervised rollout or a failover must open a port, because its predecessor has.
    pub(crate) fn expect_listener(&mut self, task: &Task) {
        let state = &*self.state;
        let has_listened = state.tasks_in_slot(&task.service, task.slot).any(|old| {
            state
                .facts
                .get(&old.id)
                .is_some_and(|facts| facts.listening.is_some())
        });
        let replaced = task.replaces.and_then(|id| state.tasks.get(&id));
        let is_failover = replaced.is_some_and(|old| !state.is_up(old.node));
        if has_listened && (is_failover || state.guard_of(&task.service.stack).is_some()) {
            self.state.facts.entry(task.id).or_default().listening = Some(Listening::Expected);
        }
    }

    pub(crate) fn confirm_listener(&mut self, id: TaskId, node: NodeId) {
        let task = self.state.tasks.get(&id);
        if let Some(task) = task.filter(|task| task.node == node && self.state.awaits_listener(id))
        {
            let service = task.service.clone();
            self.state.facts.entry(id).or_default().listening = Some(Listening::Confirmed);
            self.touch_task(id, &service, node);
        }
    }
}
