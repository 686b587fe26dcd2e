//! Decides which slots of a service get a task, and what each existing task should do.

mod create;
mod data;
mod global;
mod lost;
mod migration;
mod place;
mod replace;

use std::collections::{BTreeMap, BTreeSet};

use cluster::{
    ChangeKind, DesiredState, Forgotten, Gate, RunState, Service, ServiceKey, StopOptions, Task,
    Timestamp,
};

use crate::allocate::NewAllocations;
use crate::decide::Round;
use crate::place::{Pin, Selector, data_pins};
use crate::update::{self, Rollout};
use crate::wait::WaitReason;
use crate::{gate, order, reap};
use create::Vacancy;
use lost::must_reschedule;
pub(crate) use place::is_stopped_by_drain;

/// Reconciles one service: its tasks, its empty slots, and its removal.
pub(crate) fn reconcile_service(round: &mut Round<'_>, key: ServiceKey) {
    round.mark_reconciled(&key);
    let Some(service) = round.state.service(&key) else {
        return;
    };
    let rollout = update::plan_rollout(round.state, &key, service, round.now);
    round.wake_at(rollout.wake_at);
    let withdrawal = || {
        round
            .state
            .task_before_rejected_release(&key, service)
            .map(|_| cluster::UpdateStep::Withdraw)
    };
    if let Some(step) = rollout.step.clone().or_else(withdrawal) {
        // The step changes the service, so everything else is decided in the next round.
        let version = service.version;
        return round.changes.push(ChangeKind::Update {
            service: key,
            version,
            step,
        });
    }
    if let Some(change) = global::assign_slots(round, &key, service) {
        return round.changes.push(change);
    }
    let mut pass = ServicePass {
        key: &key,
        service,
        rollout,
        pins: data_pins(round, &key, service),
        selector: Selector::of(round, &service.spec),
        gates: BTreeMap::new(),
        allocated: NewAllocations::default(),
        created: BTreeMap::new(),
    };
    let mut filled = BTreeSet::new();
    let mut occupied = BTreeSet::new();
    let mut tasks: Vec<&Task> = round.state.tasks_of(&key).collect();
    tasks.sort_by_key(|task| (task.slot, task.created_at, task.id));
    for task in tasks {
        if reap::task(round, task) {
            continue;
        }
        occupied.insert(task.slot);
        let rescheduled = pass.reconcile_task(round, task);
        if !rescheduled && task.holds_slot() {
            filled.insert(task.slot);
        }
    }
    for slot in service.wanted_slots().filter(|slot| !filled.contains(slot)) {
        if !pass.created.contains_key(&slot) {
            pass.create_task(round, slot, Vacancy::Empty);
        }
    }
    pass.finish(round);
    forget_surplus_slots(round, &key, service, &occupied);
    if service.removing && occupied.is_empty() {
        round
            .changes
            .push(ChangeKind::Forget(Forgotten::Service(key.clone())));
    }
}

/// Forgets the slots that a service no longer needs. With the last of them, the remaining replicas are spread again.
fn forget_surplus_slots(
    round: &mut Round<'_>,
    key: &ServiceKey,
    service: &Service,
    occupied: &BTreeSet<u32>,
) {
    // Deployment scripts leave one more gap below this slot with each release.
    let last_wanted = service.wanted_slots().next_back();
    let is_surplus = |(number, slot): &(&u32, &cluster::Slot)| {
        let is_remembered = slot.node.is_some() && service.spec.is_global();
        // The container with which Docker Compose replaces a replica may need its fixed address.
        let keeps_address = *service.run_of(**number) == RunState::Absent
            && last_wanted.is_none_or(|last| last < **number)
            && round.state.compose_replicas(key).next().is_none();
        !service.wants_slot(**number) && !is_remembered && !keeps_address && !service.removing
    };
    let surplus = service.slots.iter().filter(is_surplus);
    let (busy, free): (Vec<u32>, Vec<u32>) = surplus
        .map(|(number, _)| *number)
        .partition(|number| occupied.contains(number));
    if busy.is_empty() && !free.is_empty() && service.replicas > 1 {
        let moves = crate::place::spread_again(round.state, key, service).into_iter();
        let moves = Vec::from_iter(moves.map(|planned| (planned.task, Some(planned.to))));
        let change = (!moves.is_empty()).then_some(cluster::MembershipAction::MoveTasks(moves));
        round.changes.extend(change.map(ChangeKind::Membership));
    }
    let forget = |slot| ChangeKind::Forget(Forgotten::Slot(key.clone(), slot));
    round.changes.extend(free.into_iter().map(forget));
}

/// One pass over the slots and tasks of a service.
struct ServicePass<'a> {
    key: &'a ServiceKey,
    service: &'a Service,
    /// How outdated tasks are replaced.
    rollout: Rollout,
    /// The nodes that the service is bound to by its data.
    pins: Vec<Pin>,
    selector: Selector,
    /// The results of [`gate::check`] that were needed so far. They are the same for all tasks.
    gates: BTreeMap<gate::Start, Option<gate::Blocker>>,
    /// Addresses and ports that this pass allocated.
    allocated: NewAllocations,
    /// Tasks that this pass creates, by slot.
    created: BTreeMap<u32, ChangeKind>,
}

impl ServicePass<'_> {
    /// Reconciles one task. Returns whether it was given up, so that its slot needs another one.
    fn reconcile_task(&mut self, round: &mut Round<'_>, task: &Task) -> bool {
        if let DesiredState::Remove(options) = &task.desired {
            self.follow_removal(round, task, options);
            return false;
        }
        if self.is_held_by_migration(round, task)
            || self.follow_volumes(round, task)
            || self.reconcile_place(round, task)
        {
            return false;
        }
        let current = self.service.is_current(task);
        if replace::uses_removed_volume(round, task) {
            self.remove(round, task);
            return false;
        }
        if !current && round.is_lost(task.node) {
            self.replace_lost(round, task);
            return false;
        }
        if !current && replace::outdated_networks(round, task).next().is_some() {
            self.leave_network(round, task);
            return false;
        }
        let run = self.service.run_of(task.slot);
        if !current {
            match run {
                RunState::Stopped(options) if self.is_former(task) => {
                    self.stop(round, task, options)
                }
                _ => self.replace_outdated(round, task),
            }
            return false;
        }
        if round.is_lost(task.node) && must_reschedule(round, run, task) {
            return self.reschedule(round, task);
        }
        if self.await_networks(round, task) || self.connect(round, task) {
            return false;
        }
        match run {
            RunState::Stopped(options) => self.stop(round, task, options),
            _ if place::is_stopped_by_drain(round, task) => {
                self.stop(round, task, &StopOptions::default());
                if task.final_exit().is_some() {
                    let text = format!(
                        "stopped until `orc node activate {}`",
                        round.name_of(task.node)
                    );
                    self.add_task_wait(round, task, WaitReason::permanent(text));
                }
            }
            // A rehearsal never starts. When the old task is gone, a complete successor takes its place.
            _ if task.is_rehearsal() && task_to_replace(round, task).is_none() => {
                self.set_removed(round, task);
            }
            // This successor was created while the node of the old task was down. The next one starts beside that task.
            _ if self.blocks_start_first(round, task) => self.set_removed(round, task),
            RunState::Started | RunState::Absent => self.run(round, task),
        }
        false
    }

    /// Allocates the addresses of a container in networks that were recreated, or that Docker's API has connected it to.
    /// Returns whether everything else must wait: that changes the task, and a container does not start without its addresses.
    fn connect(&mut self, round: &mut Round<'_>, task: &Task) -> bool {
        if !task.lacks_interface() || task.is_successor() {
            return false;
        }
        let connected = Service {
            spec: task.spec.clone(),
            ..self.service.clone()
        };
        match self
            .allocated
            .for_slot(round, self.key, &connected, (task.slot, false, false))
        {
            Ok(new) => {
                self.allocated.reserve(round, new);
                true
            }
            Err(reason) => {
                self.add_task_wait(round, task, reason);
                self.service.run == RunState::Started && !task.is_alive()
            }
        }
    }

    /// Handles a task that is already being removed: updates its stop options, and reports the wait.
    fn follow_removal(&self, round: &mut Round<'_>, task: &Task, options: &StopOptions) {
        if self.service.removing && *options != self.service.stop_options {
            // `orc down` may ask for a shorter grace period than the task had.
            self.set_removed(round, task);
        }
        if !self.service.wants_slot(task.slot) || self.has_successor(round, task) {
            return;
        }
        let reason = gate::wait_for_end_of(round.state, task);
        self.add_wait(round, task.slot, None, task.status.at, reason);
    }

    fn stop(&self, round: &mut Round<'_>, task: &Task, options: &StopOptions) {
        let desired = DesiredState::Stop(options.clone());
        if task.desired != desired && !self.waits_for_dependent(round, task) {
            set_desired(round, task, desired);
        }
    }

    /// Adds a wait if a service that depends on this one must stop first. Returns whether it must.
    fn waits_for_dependent(&self, round: &mut Round<'_>, task: &Task) -> bool {
        let Some(first) = order::dependent_to_stop_first(round.state, self.key, self.service)
        else {
            return false;
        };
        let reason = WaitReason::transient(format!("waiting for `{}` to stop", first.service));
        self.add_task_wait(round, task, reason);
        true
    }

    fn run(&mut self, round: &mut Round<'_>, task: &Task) {
        if task.desired != DesiredState::Run {
            // This changes the task's version, so the gate is checked in the next round.
            return set_desired(round, task, DesiredState::Run);
        }
        if task.gate == Gate::Open {
            return;
        }
        if let Err(reason) = gate::check_displaced(round.state, self.key) {
            return self.add_wait(round, task.slot, Some(task), task.created_at, reason);
        }
        // The backup before an update may need the old version to run.
        let blocker = self
            .gate(round, task.slot)
            .filter(|own| !(own.is_backup() && self.is_former(task)));
        if let Some(blocker) = blocker {
            let reason = blocker.start_reason();
            return self.add_wait(round, task.slot, Some(task), task.created_at, reason);
        }
        let blocking = task_to_replace(round, task)
            .filter(|old| !(task.is_prepared() && self.starts_beside_lost(round, old, task)));
        match blocking {
            Some(old) if task.is_prepared() => {
                let reason = gate::wait_for_end_of(round.state, old);
                self.add_wait(round, task.slot, Some(task), task.created_at, reason);
            }
            Some(_) => {}
            None if task.status.phase < cluster::Phase::Prepared
                && round.state.may_share_database(&task.spec) => {}
            None => round.changes.push(ChangeKind::OpenGate {
                task: task.id,
                version: task.version,
            }),
        }
    }

    /// Adds this pass's changes to the round: allocations first, because the new tasks use them.
    fn finish(self, round: &mut Round<'_>) {
        round
            .changes
            .extend(self.allocated.into_change(self.key, self.service));
        round.changes.extend(self.created.into_values());
    }

    /// Returns what keeps the up-to-date task of a slot from starting.
    fn gate(&mut self, round: &Round<'_>, slot: u32) -> Option<gate::Blocker> {
        let (state, key, service) = (round.state, self.key, self.service);
        let mut tasks = state.tasks_in_slot(key, slot);
        let is_requested = tasks
            .any(|task| service.is_current(task) && task.generation > 1 && task.gate == Gate::Held);
        let start = match !is_requested && state.is_failover(key, service, slot) {
            true => gate::Start::Failover,
            false => gate::Start::First,
        };
        let check = || gate::check(state, key, service, start);
        let blocker = self.gates.entry(start).or_insert_with(check).clone();
        let follows_first = slot != cluster::FIRST_SLOT && start == gate::Start::First;
        blocker.or_else(|| follows_first.then(|| gate::shared_steps(state, key, service))?)
    }

    fn set_removed(&self, round: &mut Round<'_>, task: &Task) {
        let options = self.service.stop_options.clone();
        set_desired(round, task, DesiredState::Remove(options));
    }

    /// Reports why a task waits since the last change of its service.
    fn add_task_wait(&self, round: &mut Round<'_>, task: &Task, reason: WaitReason) {
        self.add_wait(
            round,
            task.slot,
            Some(task),
            self.service.changed_at,
            reason,
        );
    }

    fn add_wait(
        &self,
        round: &mut Round<'_>,
        slot: u32,
        task: Option<&Task>,
        since: Timestamp,
        reason: WaitReason,
    ) {
        // The service has not waited for a node while that was up.
        let own = task.and_then(|task| round.state.nodes.get(&task.node));
        let nodes = own
            .into_iter()
            .chain(round.state.lost_home(self.key, &self.service.spec));
        let since = nodes.fold(since, |since, node| match node.state {
            cluster::NodeState::Down { since: lost } => since.max(lost),
            _ => since,
        });
        round.add_wait(
            self.key,
            slot,
            task.map(|task| task.id),
            reason.since(since),
        );
    }
}

/// Returns the task that a successor replaces, while that task still holds the slot.
fn task_to_replace<'a>(round: &Round<'a>, successor: &Task) -> Option<&'a Task> {
    let old = round.state.tasks.get(&successor.replaces?)?;
    old.holds_slot().then_some(old)
}

fn set_outdated(round: &mut Round<'_>, task: &Task, outdated: bool) {
    round.changes.push(ChangeKind::SetOutdated {
        task: task.id,
        version: task.version,
        outdated,
    });
}

fn set_desired(round: &mut Round<'_>, task: &Task, desired: DesiredState) {
    if task.desired != desired {
        round.changes.push(ChangeKind::SetDesired {
            task: task.id,
            version: task.version,
            desired,
        });
    }
}
