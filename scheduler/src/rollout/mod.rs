//! Decides when the rollout of a stack's newest revision has succeeded or failed, and corrects that result when the facts
//! change: a successful revision is watched for a while, and a failed one may recover.

mod pause;
#[cfg(test)]
mod tests;

use cluster::compose_spec::Duration;
use cluster::{
    ChangeKind, Guard, History, Revision, RevisionOrigin, Rollout, RolloutProgress, RolloutStep,
    StackName, Supervision, WatchProgress,
};

use self::pause::Blame;
use crate::decide::Round;
use crate::limits::MISSED_DEADLINE_MS;

/// A decision about the newest revision of a stack.
enum Verdict {
    Finish,
    Fail(RolloutStep),
    Supervise(Supervision),
}

/// Records the results of revisions that have become known.
pub(crate) fn finish(round: &mut Round<'_>, is_affected: impl Fn(&StackName) -> bool) {
    let state = round.state;
    for name in state.undecided_stacks().filter(|name| is_affected(name)) {
        let Some(newest) = state.histories.get(name).and_then(History::newest) else {
            continue;
        };
        let verdict = match newest.rollout {
            Rollout::Running(_) => judge_rollout(round, name, newest),
            Rollout::Failed(_) => judge_recovery(round, name),
            _ => judge_watch(round, name),
        };
        let (stack, revision) = (name.clone(), newest.number);
        round.changes.extend(verdict.map(|verdict| match verdict {
            Verdict::Finish => ChangeKind::FinishRollout { stack, revision },
            Verdict::Fail(step) => ChangeKind::FailRollout {
                stack,
                revision,
                step,
            },
            Verdict::Supervise(step) => ChangeKind::Supervise {
                stack,
                revision,
                step,
            },
        }));
    }
}

fn judge_rollout<'a>(
    round: &mut Round<'a>,
    stack: &'a StackName,
    revision: &Revision,
) -> Option<Verdict> {
    let progress = round.state.judged_progress(stack, round.now);
    round.wake_at(progress.look_again());
    if progress == RolloutProgress::Ready {
        return Some(Verdict::Finish);
    }
    let guard = round.state.guard_of(stack)?;
    let is_late = guard.deadline <= round.now;
    if guard.failure.is_some() {
        round.wake_at((!is_late).then_some(guard.deadline));
        return is_late.then_some(Verdict::Fail(RolloutStep::End { output: None }));
    }
    let blame = Blame::of(round, stack);
    let reason_of =
        |pause: &Option<cluster::Pause>| pause.as_ref().map(|pause| pause.reason.clone());
    if reason_of(&blame.pause) != reason_of(&guard.pause) {
        let step = blame.pause.map_or(Supervision::Resume, Supervision::Pause);
        return Some(Verdict::Supervise(step));
    }
    let has_deadline = guard.paused_at.is_none() && guard.pause.is_none();
    // No leader was running at the deadline, so the containers may not have been running either.
    if has_deadline
        && round.state.supervises()
        && round.now.ms_since(guard.deadline) > MISSED_DEADLINE_MS
    {
        return Some(Verdict::Supervise(Supervision::Resume));
    }
    let failure = failure(round, stack, revision, guard, &blame);
    round.wake_at((has_deadline && failure.is_none()).then_some(guard.deadline));
    failure.map(|reason| Verdict::Fail(RolloutStep::Fail(reason)))
}

/// Returns why a supervised rollout has failed.
fn failure(
    round: &Round<'_>,
    stack: &StackName,
    revision: &Revision,
    guard: &Guard,
    blame: &Blame<'_>,
) -> Option<String> {
    let services = blame.own.iter().cloned();
    match round.state.worst_progress(stack, services, round.now) {
        RolloutProgress::Failed(reason) => Some(reason),
        _ if guard.paused_at.is_some() => None,
        // A user is waiting. A commit gets more time, because it may arrive before its image.
        RolloutProgress::Blocked(reason) if revision.note.origin == RevisionOrigin::Up => {
            Some(reason)
        }
        progress if guard.deadline <= round.now && guard.pause.is_none() => {
            let nanos = guard.policy.timeout_ms.saturating_mul(1_000_000);
            let timeout = Duration::from_nanos(nanos.cast_signed());
            Some(format!(
                "not healthy within {timeout}: {}",
                progress.reason()
            ))
        }
        RolloutProgress::Starting { .. } => blame.own.iter().find_map(|(key, _)| {
            let wait = round.permanent_wait(key)?;
            Some(format!("`{}` cannot start: {wait}", key.service))
        }),
        _ => None,
    }
}

fn judge_watch(round: &mut Round<'_>, stack: &StackName) -> Option<Verdict> {
    let state = round.state;
    match state.watch_progress(stack, round.now)? {
        WatchProgress::Pending { look_again } => {
            round.wake_at(look_again);
            None
        }
        WatchProgress::Passed => Some(Verdict::Supervise(Supervision::EndWatch)),
        WatchProgress::Failed {
            service: key,
            reason,
        } => {
            let outages = state.outages(stack);
            Some(
                match outages.cause_for(&key.service, state.service(&key)?) {
                    Some(cause) => {
                        Verdict::Supervise(Supervision::Pause(pause::without(round, cause)))
                    }
                    None => Verdict::Fail(RolloutStep::Fail(reason)),
                },
            )
        }
    }
}

/// Lets a failed revision succeed if it works after all. One that crash-loops is ready between its crashes, so it has to
/// keep running for a while.
fn judge_recovery(round: &mut Round<'_>, stack: &StackName) -> Option<Verdict> {
    let state = round.state;
    if !state.supervises() {
        return None;
    }
    let progress = state.judged_progress(stack, round.now);
    round.wake_at(progress.look_again());
    if progress != RolloutProgress::Ready {
        return None;
    }
    let recovers_at = state.recovers_at(stack, round.now);
    round.wake_at(recovers_at);
    recovers_at.is_none().then_some(Verdict::Finish)
}
