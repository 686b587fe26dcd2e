//! Tells a crash loop from occasional crashes.
//!
//! A status has only the last exit and the total number of restarts, so the leader remembers how many of them were
//! recent. Without that memory, all restarts count as recent.

use std::collections::BTreeMap;

use crate::limits::{
    CRASH_LOOP_BACKOFF_MS, CRASH_LOOP_GAP_MS, CRASH_LOOP_RECOVERY_MS, LOOP_RESTARTS,
};
use crate::{ContainerState, Exit, State, Task, TaskId, Timestamp};

/// The recent crashes of each task.
#[derive(Clone, Debug, Default)]
pub struct Crashes(BTreeMap<TaskId, Streak>);

/// Crashes that followed each other closely.
#[derive(Clone, Copy, Debug)]
pub(super) struct Streak {
    generation: u64,
    /// All exits in this generation, including those before the streak.
    exits: u32,
    pub(super) crashes: u32,
    pub(super) began_at: Timestamp,
    last_exit_at: Timestamp,
}

impl Crashes {
    /// Records the exits since the last call, and forgets removed tasks.
    pub fn update(&mut self, state: &State) {
        let tasks = state.tasks.values();
        self.0 = tasks
            .filter_map(|task| Some((task.id, self.streak(task)?)))
            .collect();
    }

    /// Returns the latest streak of a task if it is long enough to be a loop. It may have ended since.
    pub(super) fn last_loop(&self, task: &Task) -> Option<Streak> {
        self.streak(task)
            .filter(|streak| streak.crashes >= LOOP_RESTARTS)
    }

    fn streak(&self, task: &Task) -> Option<Streak> {
        let container = task.container()?;
        let exit = container.exit.as_ref()?;
        let known = self
            .0
            .get(&task.id)
            .filter(|known| known.generation == container.generation);
        if known.is_some_and(|known| known.last_exit_at == exit.at) {
            return known.copied();
        }
        let exits = container
            .restarts
            .saturating_add(u32::from(!container.is_alive()));
        let mut streak = Streak {
            generation: container.generation,
            exits,
            crashes: exits.saturating_sub(known.map_or(0, |known| known.exits)),
            began_at: exit.at,
            last_exit_at: exit.at,
        };
        if !is_crash(task, container.state, exit) {
            streak.crashes = 0;
        } else if let Some(known) = known
            && known.crashes > 0
            && exit.at.ms_since(known.last_exit_at) <= CRASH_LOOP_GAP_MS
        {
            streak.crashes = streak.crashes.saturating_add(known.crashes);
            streak.began_at = known.began_at;
        }
        Some(streak)
    }
}

impl Streak {
    /// Returns how long the container must run to end the loop: clearly longer than it managed between its crashes.
    pub(super) fn recovery_ms(&self) -> u64 {
        let gaps = u64::from(self.crashes.saturating_sub(1).max(1));
        let average_gap_ms = self.last_exit_at.ms_since(self.began_at) / gaps;
        (2 * average_gap_ms).max(CRASH_LOOP_RECOVERY_MS)
    }
}

/// Returns whether an exit is a fault of the program. `state` is the state that followed it.
pub(crate) fn is_crash(task: &Task, state: ContainerState, exit: &Exit) -> bool {
    // A server that forks into the background exits with 0 at once. The restart back-off gives it away.
    let is_backing_off = matches!(state, ContainerState::Restarting { at } if at.ms_since(exit.at) >= CRASH_LOOP_BACKOFF_MS);
    !exit.was_caused_by_host()
        && (exit.code != 0 || exit.unhealthy || is_backing_off && !has_restart_delay(task))
}

/// Returns whether the restart policy has a delay. Swarm users run periodic commands that way.
pub(super) fn has_restart_delay(task: &Task) -> bool {
    let deploy = task.spec.compose.deploy.as_ref();
    deploy
        .and_then(|deploy| deploy.restart_policy.as_ref()?.delay)
        .is_some()
}

impl Exit {
    /// Returns whether a power cut, a killed shim or an expired lease ended the container, rather than its program.
    #[must_use]
    pub fn was_caused_by_host(&self) -> bool {
        const KILLED: i32 = 137;
        self.code == KILLED && self.error.is_some()
    }
}

impl std::fmt::Display for Exit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let cause = match (self.oom, self.unhealthy) {
            (true, _) => " (out of memory)",
            (false, true) => " (stopped because it was unhealthy)",
            (false, false) => "",
        };
        match self.code {
            code @ 129..=192 => write!(f, "killed by signal {}{cause}", code - 128),
            code => write!(f, "exited with code {code}{cause}"),
        }
    }
}
