//! Decides which outdated tasks of a service are replaced now, and when an update fails or finishes.
//!
//! `update_config` and `rollback_config` mean the same as in Swarm: groups of `parallelism` slots are replaced,
//! and each new task is monitored for `monitor` after it became ready. Too many failures end the update.
//! Without `update_config`, all tasks are replaced at once, as in Docker Compose, unless each has its own data.
//!
//! To replace a task, the scheduler creates its successor next to it (`Task::replaces`). The successor joins no network
//! yet. Its agent reports `Prepared` once the image, volumes, networks and files are ready, and only then does the old
//! task stop and the successor start. DNS names and ports belong to the service's old version (`Service::former`) until
//! the first task of the new version takes over.

mod policy;
mod progress;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use cluster::{
    DesiredState, Phase, RunState, Service, ServiceKey, State, Task, TaskId, Timestamp,
    UpdateState, UpdateStep,
};

pub(crate) use policy::start_first_blocker;
use policy::{Policy, has_fixed_address};

/// Why a task waits while a third one holds its slot.
pub(crate) const SLOT_IN_USE: &str = "waiting for another container of this replica to stop";
const QUEUED: &str = "queued for replacement";
const REPLICA_DOWN: &str = "waiting for another replica to be ready, because each has its own data";
const PAUSED: &str = "the update is paused";

/// The next step in replacing an outdated task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Replacement {
    /// Remove it now. Its successor starts when it has stopped.
    Stop,
    /// Create its successor now, and remove it when the successor is prepared.
    Prepare,
    /// Start its successor beside it now, and remove it when the successor is ready.
    StartBeside,
    /// Keep it for now, for this reason.
    Wait(&'static str),
}

/// The next action of a service's update.
#[derive(Default)]
pub(crate) struct Rollout {
    /// The next step for each outdated task.
    pub(crate) replacements: BTreeMap<TaskId, Replacement>,
    /// A change of the update itself, such as a pause or its end.
    pub(crate) step: Option<UpdateStep>,
    /// When to check the update again if nothing changes before.
    pub(crate) wake_at: Option<Timestamp>,
}

/// Plans the rollout of a service. The plan is empty unless the service should run.
pub(crate) fn plan_rollout(
    state: &State,
    key: &ServiceKey,
    service: &Service,
    now: Timestamp,
) -> Rollout {
    if service.run != RunState::Started || service.removing {
        return Rollout::default();
    }
    let pass = RolloutPass {
        state,
        key,
        service,
        policy: Policy::of(service),
        is_exclusive: state.is_exclusive(service) || state.is_migration(key, service),
        first_slot_leads: crate::gate::shared_steps(state, key, service).is_some(),
        now,
        slots: slots_of(state, key, service),
    };
    let mut rollout = Rollout {
        replacements: pass.replacements(),
        step: None,
        wake_at: None,
    };
    if let Some(update) = service.update.as_ref().filter(|update| update.is_active()) {
        rollout.step = pass.step(update);
        rollout.wake_at = pass.wake_at();
    }
    rollout
}

/// The tasks in one slot.
#[derive(Default)]
struct Slot<'a> {
    current: Option<&'a Task>,
    /// Outdated tasks that are not being removed yet. The first one is the most useful.
    outdated: Vec<&'a Task>,
    /// Whether a task of the slot is being removed.
    is_removing: bool,
}

impl Slot<'_> {
    /// Returns whether a successor can be created: a slot holds at most two tasks.
    fn has_room(&self) -> bool {
        !self.is_removing && self.outdated.len() == 1
    }
}

fn slots_of<'a>(state: &'a State, key: &ServiceKey, service: &Service) -> BTreeMap<u32, Slot<'a>> {
    let mut slots: BTreeMap<u32, Slot<'a>> = BTreeMap::new();
    slots.extend(service.started_slots().map(|slot| (slot, Slot::default())));
    for task in state.tasks_of(key).filter(|task| task.holds_slot()) {
        let Some(slot) = slots.get_mut(&task.slot) else {
            continue;
        };
        if matches!(task.desired, DesiredState::Remove(_)) {
            slot.is_removing = true;
        } else if service.is_current(task) {
            slot.current = Some(task);
        } else {
            slot.outdated.push(task);
        }
    }
    // Slots that wait for a node that is down do not delay the others.
    slots.retain(|_, slot| {
        let mut tasks = slot.current.iter().chain(&slot.outdated).peekable();
        tasks.peek().is_none() || tasks.any(|task| state.is_up(task.node))
    });
    for slot in slots.values_mut() {
        slot.outdated.sort_by_key(|task| {
            (
                // The last status of a lost task still says that it is ready.
                !(task.is_ready() && state.is_up(task.node)),
                !task.is_ready(),
                !has_started(task),
                task.created_at,
                task.id,
            )
        });
    }
    slots
}

/// Returns whether a task was started, so that removing it early could interrupt the service.
pub(crate) fn has_started(task: &Task) -> bool {
    // The task of `RestartElsewhere` was ready on its lost node.
    task.status.phase >= Phase::Started || task.ready_at.is_some()
}

/// One pass over the slots of a service.
struct RolloutPass<'a> {
    state: &'a State,
    key: &'a ServiceKey,
    service: &'a Service,
    policy: Policy,
    /// Whether the old task of a slot must stop before the new one starts.
    is_exclusive: bool,
    /// Whether the other slots wait for the `pre_start` steps of the first one, which must therefore not wait for them.
    first_slot_leads: bool,
    now: Timestamp,
    slots: BTreeMap<u32, Slot<'a>>,
}

impl RolloutPass<'_> {
    fn replacements(&self) -> BTreeMap<TaskId, Replacement> {
        let mut replacements = BTreeMap::new();
        let mut candidates = Vec::new();
        let mut in_progress: usize = 0;
        // Slots without a working task count against `parallelism`, too.
        let mut missing: usize = 0;
        // Tasks that can stop because their successors are prepared.
        let mut replaceable = Vec::new();
        let spare = self.spare_replicas();
        let is_leading = |slot: u32| self.first_slot_leads && slot == cluster::FIRST_SLOT;
        for (number, slot) in &self.slots {
            for surplus in slot.outdated.iter().skip(1) {
                replacements.insert(surplus.id, Replacement::Stop);
            }
            match (slot.current, slot.outdated.first()) {
                (current, Some(old))
                    if spare == Some(0)
                        && old.is_ready()
                        && !(is_leading(*number) && self.has_waiting_task())
                        && !current.is_some_and(Task::is_ready)
                        && !self.is_paused() =>
                {
                    replacements.insert(old.id, Replacement::Wait(REPLICA_DOWN));
                }
                (Some(current), Some(old)) => {
                    let next = self.replacement_by(current, old);
                    if next == Replacement::Stop && current.is_successor() && has_started(old) {
                        replaceable.push((old.is_ready(), *number, old.id));
                    }
                    replacements.insert(old.id, next);
                    in_progress += usize::from(!self.has_failed(*number));
                }
                (None, Some(old)) if slot.has_room() => {
                    candidates.push((old.is_ready(), *number, *old))
                }
                (None, Some(old)) => {
                    replacements.insert(old.id, Replacement::Wait(SLOT_IN_USE));
                    in_progress += 1;
                }
                (Some(current), None) => missing += usize::from(self.is_pending(*number, current)),
                (None, None) => missing += 1,
            }
        }
        in_progress += missing;
        // Broken replicas with their own data do not wait for each other, because one alone may never become ready.
        let is_urgent = |is_ready: bool, slot| is_leading(slot) || spare.is_some() && !is_ready;
        replaceable.retain(|(is_ready, slot, _)| !is_urgent(*is_ready, *slot));
        replaceable.sort_unstable();
        let stopping = self.policy.parallelism.saturating_sub(missing);
        for (.., id) in replaceable
            .iter()
            .skip(stopping.min(spare.unwrap_or(stopping)))
        {
            replacements.insert(*id, Replacement::Wait(QUEUED));
        }
        let (urgent, others): (Vec<_>, Vec<_>) = candidates
            .into_iter()
            .partition(|(is_ready, slot, _)| is_urgent(*is_ready, *slot));
        let capacity = self
            .policy
            .parallelism
            .saturating_sub(in_progress + urgent.len());
        replacements.extend(self.start_replacing(urgent, usize::MAX));
        replacements.extend(self.start_replacing(others, capacity));
        replacements
    }

    /// Returns how many more ready replicas may stop, if they have their own data. Such replicas often need a majority, so
    /// those that are down for any reason count against `parallelism`.
    fn spare_replicas(&self) -> Option<usize> {
        if self.service.update.is_none() || !self.service.spec.has_data_per_replica() {
            return None;
        }
        let is_ready = |slot: &Slot<'_>| {
            let mut tasks = slot.current.iter().chain(&slot.outdated);
            tasks.any(|task| task.is_ready() && self.state.is_up(task.node))
        };
        let is_down = |number: &u32| !self.slots.get(number).is_some_and(is_ready);
        let down = self.service.wanted_slots().filter(is_down).count();
        Some(self.policy.parallelism.saturating_sub(down))
    }

    /// Returns whether the new task of a slot other than the first has yet to start.
    fn has_waiting_task(&self) -> bool {
        let mut others = self.slots.range(cluster::FIRST_SLOT + 1..);
        others.any(|(_, slot)| slot.current.is_some_and(|task| !has_started(task)))
    }

    /// Starts to replace as many tasks as there is capacity for. The candidates are given with their
    /// readiness and slot.
    fn start_replacing<'t>(
        &self,
        mut candidates: Vec<(bool, u32, &'t Task)>,
        capacity: usize,
    ) -> impl Iterator<Item = (TaskId, Replacement)> + use<'t> {
        // Replacing a task that is not ready interrupts nothing, so those come first.
        candidates.sort_by_key(|(ready, slot, _)| (*ready, *slot));
        let is_paused = self.is_paused();
        let capacity = if is_paused { 0 } else { capacity };
        let start_first = self.starts_first();
        // On another node, the new task can start beside the old one unless both need the same address.
        let moves_first = !self.is_exclusive
            && !has_fixed_address(self.service)
            && !self.state.is_on_lan(self.service);
        let candidates = candidates.into_iter().enumerate();
        candidates.map(move |(index, (.., task))| {
            let next = match (index < capacity, is_paused) {
                (true, _) if start_first || moves_first && task.outdated => {
                    Replacement::StartBeside
                }
                (true, _) if has_started(task) => Replacement::Prepare,
                (true, _) => Replacement::Stop,
                (false, true) => Replacement::Wait(PAUSED),
                (false, false) => Replacement::Wait(QUEUED),
            };
            (task.id, next)
        })
    }

    fn starts_first(&self) -> bool {
        self.policy.start_first
            && !self.is_exclusive
            && start_first_blocker(self.state, self.key, self.service).is_none()
    }

    /// Returns the next step for an outdated task whose successor exists.
    fn replacement_by(&self, successor: &Task, old: &Task) -> Replacement {
        if !has_started(old) {
            return Replacement::Stop;
        }
        match successor.is_successor() {
            true if self.is_paused() => Replacement::Wait(PAUSED),
            true if self.starts_first() && old.is_ready() => Replacement::Wait(SLOT_IN_USE),
            true if successor.is_prepared() => Replacement::Stop,
            true => Replacement::Wait("running until its replacement is prepared"),
            false if self.can_take_over(successor) => Replacement::Stop,
            false => Replacement::Wait("running until its replacement is ready"),
        }
    }

    fn is_paused(&self) -> bool {
        self.service
            .update
            .as_ref()
            .is_some_and(|update| matches!(update.state, UpdateState::Paused(_)))
    }

    /// Returns whether the next slots must wait for this one: its new task is not ready, or the delay
    /// after it became ready is not over.
    fn is_pending(&self, slot: u32, current: &Task) -> bool {
        if self.has_failed(slot) || !self.belongs_to_update(current) {
            return false;
        }
        let delay_over = current
            .ready_at
            .is_some_and(|at| self.now >= at.end_after(self.policy.delay_ms, self.now));
        !(self.can_take_over(current) && delay_over)
    }

    fn has_failed(&self, slot: u32) -> bool {
        self.service
            .update
            .as_ref()
            .is_some_and(|update| update.failed.contains_key(&slot))
    }

    /// Returns whether the update's result depends on a task. That includes tasks of an earlier update that
    /// were not ready when this one began, which happens when a user returns to an earlier spec.
    fn belongs_to_update(&self, task: &Task) -> bool {
        self.service.update.as_ref().is_some_and(|update| {
            task.created_at >= update.started_at
                || task.ready_at.is_none_or(|at| at >= update.started_at)
        })
    }
}
