//! Deliberate bugs. Each proves that one of the checks can fail.

use std::borrow::Cow;

use agent::core::{Action, Outcome};
use cluster::feed::Received;
use cluster::{ChangeKind, Gate, Phase, RevisionOrigin, ServiceKey, State};
use manager::core::PeerMessage;

use crate::world::{Setup, World};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sabotage {
    /// Two managers start as the only voter.
    TwoGroups,
    /// Disks confirm writes, and lose them.
    LyingDisks,
    /// Requests count as acknowledged when they are sent.
    EarlyAnswers,
    /// Agents get their assignments from the leader's draft.
    EarlyAssignments,
    /// Managers confirm their writes to the leader before they have finished.
    EarlyCommits,
    /// Requests have no id.
    NoRequestIds,
    /// One manager receives other entries than the rest.
    ChangedEntries,
    /// Snapshots list a member that the log does not know.
    ChangedMembers,
    /// Agents receive open gates for all tasks.
    OpenGates,
    /// Agents receive the same address for all tasks.
    OneAddress,
    /// All tasks of a service have the same slot.
    OneSlot,
    /// A second service has the published ports of another one.
    CopiedPorts,
    /// Tasks return to an earlier phase.
    ForgottenPhases,
    /// Containers keep running after their lease.
    EndlessLeases,
    /// Containers exit with the engine of a manager.
    ContainersNeedEngine,
    /// The leader does not say why tasks wait.
    HiddenReasons,
    /// The leader sets no timers for the scheduler.
    ForgottenTimers,
    /// Agents do not say which state they have seen.
    HiddenPositions,
    /// Machines do not remove volumes.
    KeptVolumes,
    /// Only one node fetches images.
    NoSpareImages,
    /// Volumes move without their data.
    MovesWithoutCopy,
    /// Each task gets new anonymous volumes.
    RenewedVolumes,
    /// The leader ignores a forwarded `scale`, but not one that it gets directly.
    RulesSeeWrappers,
    /// A rollback keeps the number of replicas of global services, too.
    RollbacksScaleAll,
    /// The leader does not ask whether routes work.
    UnjudgedRoutes,
    /// The list of problems is always empty.
    HiddenProblems,
    /// Problems never leave the list.
    StickyProblems,
    /// Every node is listed as flapping.
    AllNodesFlap,
    /// A new leader does not continue the runs of jobs.
    AbandonedRuns,
    /// Nodes do not remember that they have loaded a dump.
    ForgottenLoads,
    /// A restore that lost its node counts as if it had changed nothing.
    CertainVerdicts,
    /// Backups do not say which volume they have.
    BackupsWithoutIds,
    /// A restored site writes the series of its original.
    SharedSeries,
    /// A node answers the order to put the previous data back without doing it.
    IgnoredReverts,
    /// The exits that a host causes look like crashes.
    HiddenHostFaults,
    /// Releases are monitored for a day.
    EndlessWatches,
    /// Nobody checks what the rollback of a user's request could restore.
    UncheckedRollbacks,
}

pub(crate) fn corrupt_request(kind: &mut ChangeKind, state: &State, sabotage: Option<Sabotage>) {
    if let (ChangeKind::ApplyStack(request), Some(Sabotage::RollbacksScaleAll)) = (kind, sabotage)
        && request.note.origin == RevisionOrigin::Rollback
        && let Some(log) = state.service(&ServiceKey::new(&request.spec.name, "log"))
    {
        request.scale.insert("log".to_owned(), log.replicas);
    }
}

pub(crate) fn corrupt_message(message: &mut PeerMessage, sabotage: Option<Sabotage>) {
    match sabotage {
        Some(Sabotage::ChangedEntries) if message.to == 2 => {
            for entry in &mut message.entries {
                if let Some(position) = entry.data.windows(7).position(|word| word == b"content") {
                    entry.data[position] = b'C';
                }
            }
        }
        Some(Sabotage::ChangedMembers) => message
            .snapshot
            .iter_mut()
            .for_each(|snapshot| snapshot.standbys.push(7 << 32 | 1)),
        _ => {}
    }
}

pub(crate) fn corrupt_assignments(update: &mut Received, sabotage: Option<Sabotage>) {
    let tasks: Vec<_> = match update {
        Received::Complete(all) => all.tasks.values_mut().collect(),
        Received::Delta(delta) => delta.tasks.values_mut().flatten().collect(),
    };
    for task in tasks {
        match sabotage {
            Some(Sabotage::RenewedVolumes) => task.volume_renewals = task.id.0 >> 40,
            Some(Sabotage::OpenGates) => task.gate = Gate::Open,
            Some(Sabotage::OneAddress) => task
                .endpoints
                .iter_mut()
                .for_each(|endpoint| endpoint.v4 = Some([10, 201, 0, 77].into())),
            _ => {}
        }
    }
}

/// Returns the state as the checks see it. `State::apply` would refuse these changes.
pub(crate) fn corrupt_state(state: &State, sabotage: Option<Sabotage>) -> Cow<'_, State> {
    let mut state = Cow::Borrowed(state);
    match sabotage {
        Some(Sabotage::OneSlot) => state
            .to_mut()
            .tasks
            .values_mut()
            .for_each(|task| task.slot = 1),
        Some(Sabotage::ForgottenPhases) => {
            let running = state.to_mut().tasks.select_mut(cluster::Task::is_running);
            running.for_each(|(_, task)| task.status.phase = Phase::Assigned);
        }
        Some(Sabotage::CopiedPorts) => {
            for stack in state.to_mut().stacks.values_mut() {
                let copy = stack
                    .services
                    .get("web")
                    .filter(|web| web.slots.is_empty())
                    .cloned();
                stack
                    .services
                    .extend(copy.map(|copy| ("copy".to_owned(), copy)));
            }
        }
        _ => {}
    }
    state
}

/// Returns the outcome of an action that the machine only pretends to perform.
pub(crate) fn skipped_action(action: &Action, sabotage: Option<Sabotage>) -> Option<Outcome> {
    matches!(
        (action, sabotage),
        (Action::TrashVolume(..), Some(Sabotage::KeptVolumes))
    )
    .then_some(Outcome::Done)
}

#[test]
#[ignore = "slow"]
fn every_sabotage_is_caught() {
    for (sabotage, expect) in [
        (Sabotage::TwoGroups, "has two leaders"),
        (Sabotage::LyingDisks, "the disk"),
        (
            Sabotage::EarlyAssignments,
            "has got a version that is not committed",
        ),
        (
            Sabotage::EarlyCommits,
            "is visible before it is on the disk",
        ),
        (Sabotage::EarlyAnswers, "was lost"),
        (Sabotage::NoRequestIds, "was applied twice"),
        (Sabotage::ChangedEntries, "an entry does not fit the state"),
        (Sabotage::ChangedMembers, "the members differ"),
        (Sabotage::OpenGates, "started before"),
        (Sabotage::OneAddress, "is used by"),
        (Sabotage::OneSlot, "tasks in"),
        (Sabotage::CopiedPorts, "host port 8080 belongs to"),
        (Sabotage::ForgottenPhases, "went back"),
        (Sabotage::EndlessLeases, "runs twice"),
        (Sabotage::ContainersNeedEngine, "only managers have failed"),
        (Sabotage::HiddenReasons, "waits without a reason"),
        (Sabotage::ForgottenTimers, "a timer is missing"),
        (Sabotage::HiddenProblems, "unavailable without a problem"),
        (Sabotage::StickyProblems, "a healed cluster has a problem"),
        (Sabotage::AllNodesFlap, "is flapping"),
        (Sabotage::NoSpareImages, "has no spare copy"),
        (Sabotage::KeptVolumes, "after `down -v`"),
    ] {
        let setup = Setup {
            managers: 3,
            sabotage: Some(sabotage),
            ..Setup::SMALL
        };
        let caught = (0..50).find_map(|seed| World::new(seed, setup).run().err());
        assert!(
            caught.as_ref().is_some_and(|why| why.contains(expect)),
            "{sabotage:?}: {caught:?}"
        );
    }
}
