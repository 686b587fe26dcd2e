//! Leads a rollback with data: waits for the stack to stop, restores each backup, and starts the old revision.
//! All progress is in the state, so any leader can take the next step.

use cluster::jobs::{BACKUP, JobKey, RESTORE, RollbackPlan, RollbackStatus, RollbackStep, Verdict};
use cluster::{ChangeKind, ServiceKey, StackName, State, Timestamp};

use super::restore::check_stopped;
use super::{Effect, JobController, WorkKey};
use crate::jobs::limits::SERVICES_WAIT_MS;
use crate::{Agenda, Input};

pub(super) struct RollbackMemory {
    /// Distinguishes this rollback from an earlier one of the same stack.
    began_at: Timestamp,
    /// The uptime by which the stack must have stopped.
    stop_deadline: u64,
    /// Why the state has refused the last step.
    pub(super) refusal: Option<String>,
}

impl JobController {
    pub(super) fn advance_rollbacks(&mut self, input: &Input<'_>, agenda: &mut Agenda<Self>) {
        let mut known = std::mem::take(&mut self.rollbacks);
        for (stack, rollback) in &input.state.rollbacks {
            let Some(plan) = &rollback.plan else { continue };
            let status = &rollback.status;
            let memory = known
                .remove(stack)
                .filter(|memory| memory.began_at == status.began_at);
            let memory = memory.unwrap_or(RollbackMemory {
                began_at: status.began_at,
                stop_deadline: input.uptime_ms + SERVICES_WAIT_MS,
                refusal: None,
            });
            // Later steps start databases to load their dumps.
            let stopped = match status.restores.is_empty() && !status.is_prepared {
                true => check_stopped(
                    input.state,
                    status
                        .stopped
                        .iter()
                        .map(|name| ServiceKey::new(stack, name)),
                ),
                false => Ok(()),
            };
            let step = match (memory.refusal.clone(), stopped) {
                (None, Ok(())) => next_step(input.state, stack, plan, status),
                (None, Err(_)) if input.uptime_ms < memory.stop_deadline => {
                    agenda.wake_by_uptime(Some(memory.stop_deadline));
                    None
                }
                (Some(reason), _) | (None, Err(reason)) => Some(RollbackStep::Fail { reason }),
            };
            if let Some(step) = step {
                let change = Box::new(ChangeKind::RollBack {
                    stack: stack.clone(),
                    step,
                });
                agenda.run(
                    WorkKey::Rollback {
                        stack: stack.clone(),
                    },
                    Effect::Submit { change },
                );
            }
            self.rollbacks.insert(stack.clone(), memory);
        }
    }
}

/// Returns the next step, or `None` while a restore or a backup is running.
fn next_step(
    state: &State,
    stack: &StackName,
    plan: &RollbackPlan,
    status: &RollbackStatus,
) -> Option<RollbackStep> {
    for (service, restore) in &status.restores {
        if restore.verdict()? != Verdict::Succeeded {
            return Some(RollbackStep::Fail {
                reason: format!("cannot restore `{service}`: {}", restore.detail),
            });
        }
    }
    let remaining = plan
        .backups
        .keys()
        .filter(|service| !status.restores.contains_key(*service));
    // A service that has been renamed, or has lost its `x-backup`, gets its restore job back with the old revision.
    let has_job = |service: &str| {
        let job = JobKey::new(&ServiceKey::new(stack, service), RESTORE);
        state.jobs.contains_key(&job)
    };
    // Files come first, because the old revision may lack the `x-backup` that restores them.
    let comes_late = |service: &&String| plan.needs_old_version(service) || !has_job(service);
    let Some(service) = remaining.min_by_key(comes_late) else {
        return Some(RollbackStep::Complete);
    };
    if !has_job(service) && !status.is_prepared {
        return Some(RollbackStep::Prepare);
    }
    let key = ServiceKey::new(stack, service);
    if state
        .jobs
        .get(&JobKey::new(&key, BACKUP))
        .is_some_and(|job| job.running.is_some())
    {
        return None;
    }
    Some(
        match state.restore_node(&key).filter(|node| state.is_up(*node)) {
            None => RollbackStep::Fail {
                reason: format!("no running node has the data of `{service}`"),
            },
            Some(_) if plan.needs_old_version(service) && !status.is_prepared => {
                RollbackStep::Prepare
            }
            Some(node) => RollbackStep::Restore {
                service: service.clone(),
                node,
            },
        },
    )
}
