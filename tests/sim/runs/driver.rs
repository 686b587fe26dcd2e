//! Runs the real job controller on each manager that believes that it leads, as the engine's driver does.

use std::collections::BTreeMap;

use cluster::jobs::{Action, Repository, Verdict};
use cluster::{ChangeKind, ResourceAction, Timestamp, Version};
use controllers::jobs::core::{Effect, JobController, Reply, RunError, WorkKey};
use controllers::{Agenda, Controller};
use manager::core::{Applied, Failure, Input, RequestId};

use super::node::{Nodes, snapshot_of};
use crate::backups::Vault;
use crate::sabotage::Sabotage;
use crate::world::{World, host_of, node_of};

/// The ids of the controllers' requests begin here.
pub(crate) const FIRST_REQUEST: u64 = 1 << 62;

type Answer = Result<Reply, RunError>;

enum Flight {
    Proposed {
        id: RequestId,
        reports_refusal: bool,
    },
    /// The work is done, and its answer arrives in the next round. `None` means that it must be retried.
    Performed { answer: Option<Answer> },
}

struct Leader {
    controller: JobController,
    running: BTreeMap<WorkKey, Flight>,
    /// See [`crate::managers::ManagerHost::stops`].
    stops: u64,
    /// The version of the state in the last decision, and the times at which that asked for the next one.
    decided_on: Option<Version>,
    wake_at: Option<Timestamp>,
    wake_at_uptime: Option<u64>,
}

impl Leader {
    /// Gives the controller the answers that have arrived. Returns whether any work has ended.
    fn deliver_answers(
        &mut self,
        replies: &mut BTreeMap<RequestId, Result<Applied, Failure>>,
    ) -> bool {
        let mut has_work_ended = false;
        for (key, flight) in std::mem::take(&mut self.running) {
            let answer = match flight {
                Flight::Performed { answer } => answer,
                Flight::Proposed {
                    id,
                    reports_refusal,
                } => match replies.remove(&id) {
                    Some(Ok(_)) => Some(Ok(Reply::DONE)),
                    Some(Err(Failure::Refused(refusal))) if reports_refusal => {
                        Some(Err(refusal.to_string().into()))
                    }
                    Some(Err(_)) => None,
                    None => {
                        self.running.insert(key, flight);
                        continue;
                    }
                },
            };
            has_work_ended = true;
            if let Some(answer) = answer {
                self.controller.record(key, answer);
            }
        }
        has_work_ended
    }
}

#[derive(Default)]
pub(crate) struct JobDriver {
    leaders: BTreeMap<usize, Leader>,
    pub(super) nodes: Nodes,
    /// Takes the place of `nodes` if backups should have contents.
    pub(crate) vault: Option<Vault>,
    pub(crate) registry: crate::updates::Registry,
    /// The number of effects that have been started.
    pub(super) steps: u64,
}

impl JobDriver {
    /// Delivers the answers to a manager's controller, lets it decide at this time of day, and starts its work.
    pub(crate) fn round(&mut self, world: &mut World, host: usize, now: Timestamp) {
        let stops = world.managers[host].stops;
        let known = self
            .leaders
            .remove(&host)
            .filter(|leader| leader.stops == stops);
        let is_abandoned = known.is_none() && self.steps > 0 && world.has(Sabotage::AbandonedRuns);
        let Some(core) = world.managers[host].as_leader().filter(|_| !is_abandoned) else {
            return;
        };
        let mut leader = known.unwrap_or_else(|| Leader {
            controller: JobController::new(node_of(host)),
            running: BTreeMap::new(),
            stops,
            decided_on: None,
            wake_at: None,
            wake_at_uptime: None,
        });
        let has_work_ended = leader.deliver_answers(&mut world.controller_answers);
        // Deciding only when the engine's driver would makes a forgotten wakeup visible.
        let is_due = leader.decided_on != Some(core.state().index)
            || leader.wake_at.is_some_and(|time| time <= now)
            || leader.wake_at_uptime.is_some_and(|ms| ms <= world.now.0);
        if !has_work_ended && !is_due {
            self.leaders.insert(host, leader);
            return;
        }
        let mut agenda = Agenda::new(leader.running.keys().cloned().collect());
        let input = controllers::Input {
            state: core.state(),
            waits: core.waits(),
            now,
            uptime_ms: world.now.0,
        };
        leader.controller.decide(&input, &mut agenda);
        leader.decided_on = Some(core.state().index);
        leader.wake_at = agenda.wake_at;
        leader.wake_at_uptime = agenda.wake_at_uptime;
        leader.running.retain(|key, _| !agenda.cancel.contains(key));
        for (key, effect) in agenda.start {
            world.log(format_args!("n{} starts {key:?}", host + 1));
            self.steps += 1;
            leader.running.insert(key, self.start(world, host, effect));
        }
        self.leaders.insert(host, leader);
    }

    fn start(&mut self, world: &mut World, host: usize, effect: Effect) -> Flight {
        let answer = match effect {
            Effect::Submit { change } => return self.propose(world, host, *change, true),
            Effect::Propose { change } => return self.propose(world, host, *change, false),
            Effect::Order { node, order } => match &mut self.vault {
                Some(vault) => Some(vault.perform(world, host_of(node.0), &order)),
                None => self.nodes.perform(world, host, host_of(node.0), &order),
            },
            Effect::Ask { node, order } => {
                let answer = self.nodes.perform(world, host, host_of(node.0), &order);
                Some(answer.unwrap_or_else(|| Err("it does not answer".to_owned().into())))
            }
            Effect::OpenRepository { service, other } => Some(Ok(Reply::Opened {
                repository: Repository {
                    location: other.map_or(format!("stacks/{service}"), |name| name.path),
                    ..Repository::default()
                },
                marker: Repository::default(),
            })),
            Effect::FindBackup { service, .. } => Some(Ok(Reply::Found {
                snapshot: snapshot_of(&service.service),
            })),
            Effect::CheckTags { .. } => Some(self.registry.check()),
            Effect::CheckMoves { .. } => Some(Ok(Reply::Described {
                images: Default::default(),
            })),
            Effect::PullImages { .. }
            | Effect::MoveTags { .. }
            | Effect::BreakLocks { .. }
            | Effect::SaveNote { .. }
            | Effect::SaveSite { .. }
            | Effect::CheckTarget { .. } => Some(Ok(Reply::DONE)),
        };
        Flight::Performed { answer }
    }

    fn propose(
        &self,
        world: &mut World,
        host: usize,
        mut kind: ChangeKind,
        reports_refusal: bool,
    ) -> Flight {
        if world.has(Sabotage::CertainVerdicts)
            && let ChangeKind::SetResource(ResourceAction::Jobs(action)) = &mut kind
            && let Action::Finish(_, _, verdict @ Verdict::Unknown, _) = &mut **action
        {
            *verdict = Verdict::Failed;
        }
        let id = RequestId(FIRST_REQUEST + self.steps);
        world.step_manager(host, Input::Request { id, kind });
        Flight::Proposed {
            id,
            reports_refusal,
        }
    }

    /// Drops the answers of nodes that are on their way.
    pub(super) fn lose_answers(&mut self) {
        let leaders = self.leaders.values_mut();
        for flight in leaders.flat_map(|leader| leader.running.values_mut()) {
            if let Flight::Performed { answer } = flight {
                *answer = None;
            }
        }
    }
}
