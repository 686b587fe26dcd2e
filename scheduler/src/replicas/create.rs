//! Creates the task of a slot: allocates what it needs, and chooses its node.

use cluster::{ChangeKind, Gate, NodeId, RunState, Task};

use super::ServicePass;
use crate::decide::Round;
use crate::place::{self, Predecessor};
use crate::wait::WaitReason;

/// Why a slot gets a new task.
#[derive(Clone, Copy)]
pub(super) enum Vacancy<'t> {
    /// The slot has no task.
    Empty,
    /// The node of its task is lost.
    Lost(&'t Task),
    /// Its task is removed when the new one is ready.
    Beside(&'t Task),
    /// Its task is removed when the new one is prepared, before the new one starts.
    Replacing(&'t Task),
}

impl<'t> Vacancy<'t> {
    fn predecessor(self) -> Predecessor<'t> {
        match self {
            Self::Empty => Predecessor::None,
            Self::Beside(task) => Predecessor::Stays(task),
            Self::Lost(task) | Self::Replacing(task) => Predecessor::Stops(task),
        }
    }
}

impl ServicePass<'_> {
    /// Creates a task for a slot, or reports why that is not possible. Returns whether it was created.
    pub(super) fn create_task(
        &mut self,
        round: &mut Round<'_>,
        slot: u32,
        vacancy: Vacancy<'_>,
    ) -> bool {
        if round.state.is_spent_run(self.key, &self.service.spec) {
            return false;
        }
        let (beside, replaces) = match vacancy {
            Vacancy::Empty | Vacancy::Lost(_) => (None, None),
            Vacancy::Beside(task) => (Some(task.id), None),
            Vacancy::Replacing(task) => (None, Some(task.id)),
        };
        let position = (slot, beside.is_some(), replaces.is_some());
        let allocations = crate::gate::check_displaced(round.state, self.key).and_then(|()| {
            self.allocated
                .for_slot(round, self.key, self.service, position)
        });
        let placed = allocations.and_then(|allocations| {
            if matches!(vacancy, Vacancy::Empty) {
                crate::allocate::check_limits(round, self.service)?;
            }
            let old = beside
                .or(replaces)
                .and_then(|id| round.state.tasks.get(&id));
            let wanted = (old.and_then(|old| old.moves_to))
                .filter(|&node| place::can_move(round, self.key, self.service, (slot, node)));
            let node = match wanted {
                Some(node) => node,
                None => self.choose_node(round, slot, vacancy)?,
            };
            self.check_discarded(round, node)?;
            Ok((node, allocations))
        });
        let (node, allocations) = match placed {
            Ok(placed) => placed,
            Err(reason) => {
                self.report_vacancy(round, slot, &vacancy, reason);
                return false;
            }
        };
        self.allocated.reserve(round, allocations);
        place::commit(round, self.key, self.service, (node, vacancy.predecessor()));
        let own = cluster::Templates::of_slot(self.key, &self.service.spec, slot);
        for (_, name) in own
            .volumes()
            .filter(|(_, name)| !cluster::has_template(&name.0))
        {
            round.allocations.place_volume(name, node);
        }
        let is_started = *self.service.run_of(slot) == RunState::Started;
        let blocker = is_started.then(|| self.gate(round, slot)).flatten();
        let starts = is_started
            && blocker.is_none()
            && replaces.is_none()
            && !round.state.may_share_database(&self.service.spec)
            && self.moving_volume(round, slot, node).is_none();
        if let Some(blocker) = blocker.filter(|_| replaces.is_none()) {
            self.add_wait(round, slot, None, round.now, blocker.start_reason());
        }
        self.created.insert(
            slot,
            ChangeKind::CreateTask {
                service: self.key.clone(),
                version: self.service.version,
                slot,
                node,
                gate: if starts { Gate::Open } else { Gate::Held },
                beside,
                replaces,
            },
        );
        true
    }

    fn choose_node(
        &self,
        round: &mut Round<'_>,
        slot: u32,
        vacancy: Vacancy<'_>,
    ) -> Result<NodeId, WaitReason> {
        place::choose(round, self.key, self.service, (slot, vacancy.predecessor())).or_else(
            |reason| {
                let node = self.node_after_failed_move(round, slot);
                node.filter(|_| matches!(vacancy, Vacancy::Empty))
                    .ok_or(reason)
            },
        )
    }

    /// Reports why a slot gets no new task.
    fn report_vacancy(
        &self,
        round: &mut Round<'_>,
        slot: u32,
        vacancy: &Vacancy<'_>,
        mut reason: WaitReason,
    ) {
        let task = match vacancy {
            Vacancy::Empty => None,
            Vacancy::Lost(task) | Vacancy::Replacing(task) if round.is_lost(task.node) => {
                // The reason names the node if only that one has the service's data.
                if place::blocker(round, &self.pins).is_none() {
                    let node = round.name_of(task.node);
                    let text = format!("its node `{node}` is down, and {}", reason.text);
                    (reason.text, reason.permanent) = (text, false);
                    reason.needs_node = true;
                }
                Some(*task)
            }
            Vacancy::Beside(task) if reason.needs_node && !task.outdated => {
                reason.text += "; `order: start-first` needs room for one more replica";
                Some(*task)
            }
            Vacancy::Lost(task) | Vacancy::Beside(task) | Vacancy::Replacing(task) => Some(*task),
        };
        self.add_wait(round, slot, task, self.service.changed_at, reason);
    }
}
