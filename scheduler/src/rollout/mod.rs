//! Decides when the rollout of a stack's newest revision has succeeded or failed, and corrects that result when the facts
//! change: a successful revision is watched for a while, and a failed one may recover.

mod pause;
#[cfg(test)]
mod tests;

use cluster::compose_spec::Duration;
use cluster::{
    ChangeKind, Guard, Revision, RevisionOrigin, RolloutPhase, RolloutProgress, RolloutStep,
    StackName, Supervision, Timestamp, WatchProgress,
};

use self::pause::{Blame, Victims};
use crate::decide::Round;
use crate::limits::MISSED_DEADLINE_MS;

/// A decision about the newest revision of a stack.
enum Transition {
    Finish,
    Fail(RolloutStep),
    Supervise(Supervision),
}

/// Records the results of revisions that have become known.
pub(crate) fn finish(round: &mut Round<'_>, is_affected: impl Fn(&StackName) -> bool) {
    let state = round.state;
    for name in state.undecided_stacks().filter(|name| is_affected(name)) {
        let history = state.histories.get(name);
        let Some((history, newest)) =
            history.and_then(|history| Some((history, history.newest()?)))
        else {
            continue;
        };
        let silence = state.silence_step(name, round.now);
        let transition = match history.phase() {
            _ if silence.is_some() => silence.map(Transition::Supervise),
            RolloutPhase::Applying { guard: None } => {
                is_ready(round, name).then_some(Transition::Finish)
            }
            RolloutPhase::Applying { guard: Some(guard) } | RolloutPhase::Paused { guard, .. } => {
                judge_rollout(round, name, newest, guard)
            }
            RolloutPhase::Failing { until } => {
                let end = Transition::Fail(RolloutStep::End { output: None });
                has_passed(round, until).then_some(end)
            }
            RolloutPhase::Watching => judge_watch(round, name),
            RolloutPhase::Failed => has_recovered(round, name).then_some(Transition::Finish),
            RolloutPhase::Settled => None,
        };
        let (stack, revision) = (name.clone(), newest.number);
        round
            .changes
            .extend(transition.map(|transition| match transition {
                Transition::Finish => ChangeKind::FinishRollout { stack, revision },
                Transition::Fail(step) => ChangeKind::FailRollout {
                    stack,
                    revision,
                    step,
                },
                Transition::Supervise(step) => ChangeKind::Supervise {
                    stack,
                    revision,
                    step,
                },
            }));
    }
}

/// Returns whether a time has come, and sets a timer otherwise.
fn has_passed(round: &mut Round<'_>, time: Timestamp) -> bool {
    round.wake_at((round.now < time).then_some(time));
    time <= round.now
}

fn is_ready(round: &mut Round<'_>, stack: &StackName) -> bool {
    let progress = round.state.judged_progress(stack, round.now);
    round.wake_at(progress.look_again());
    round.wake_at(round.state.progress_changes_at(stack, round.now));
    progress == RolloutProgress::Ready
}

fn judge_rollout<'a>(
    round: &mut Round<'a>,
    stack: &'a StackName,
    revision: &Revision,
    guard: &Guard,
) -> Option<Transition> {
    if is_ready(round, stack) {
        return Some(Transition::Finish);
    }
    let blame = Blame::of(round, stack);
    if !blame.retries.is_empty() {
        return Some(Transition::Supervise(Supervision::Retry(blame.retries)));
    }
    let reason_of =
        |pause: &Option<cluster::Pause>| pause.as_ref().map(|pause| pause.reason.clone());
    if reason_of(&blame.pause) != reason_of(&guard.pause) {
        let step = blame.pause.map_or(Supervision::Resume, Supervision::Pause);
        return Some(Transition::Supervise(step));
    }
    let has_deadline = guard.paused_at.is_none() && guard.pause.is_none();
    // No leader was running at the deadline, so the containers may not have been running either.
    if has_deadline && round.now.ms_since(guard.deadline) > MISSED_DEADLINE_MS {
        return Some(Transition::Supervise(Supervision::Resume));
    }
    let is_late = has_deadline && has_passed(round, guard.deadline);
    let failure = failure(round, stack, revision, guard, &blame);
    if is_late && failure.is_none() {
        // Only services that are not at fault are missing, so the rule above will apply.
        round.wake_at(Some(guard.deadline.plus_ms(MISSED_DEADLINE_MS + 1)));
    }
    failure.map(|reason| Transition::Fail(RolloutStep::Fail(reason)))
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
        RolloutProgress::Ready => None,
        _ if guard.paused_at.is_some() => None,
        // A user is waiting. A commit or a scheduled update gets more time, because its image may still arrive.
        RolloutProgress::Blocked(reason)
            if revision.note.origin == RevisionOrigin::Up
                && round.state.running_update(stack).is_none() =>
        {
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
        RolloutProgress::Starting { .. } => blame.own.iter().find_map(|(key, service)| {
            let wait = round.permanent_wait(key)?;
            // No spec can bring back the data of a node that was removed, and neither can a rollback.
            let is_interrupted = round.state.interruption(key, service).is_some();
            (!is_interrupted).then(|| format!("`{}` cannot start: {wait}", key.service))
        }),
        _ => None,
    }
}

fn judge_watch<'a>(round: &mut Round<'a>, stack: &'a StackName) -> Option<Transition> {
    let state = round.state;
    let until = state.watch_end(stack, round.now)?;
    let progress = state.watch_progress(stack, round.now)?;
    let victims = Victims::of(round, stack, until);
    let step = match (progress, victims.pause) {
        (WatchProgress::Failed(reason), _) => {
            return Some(Transition::Fail(RolloutStep::Fail(reason)));
        }
        _ if !victims.retries.is_empty() => Supervision::Retry(victims.retries),
        (_, Some(pause)) => Supervision::Pause(pause),
        (WatchProgress::Pending { look_again }, _) => {
            round.wake_at(look_again);
            return None;
        }
        _ if !victims.waiting.is_empty()
            && !has_passed(round, until.plus_ms(cluster::limits::FOLLOW_UP_MS)) =>
        {
            return None;
        }
        _ => Supervision::EndWatch,
    };
    Some(Transition::Supervise(step))
}

/// Returns whether a failed revision works after all. One that crash-loops is ready between its crashes.
fn has_recovered(round: &mut Round<'_>, stack: &StackName) -> bool {
    let state = round.state;
    state.route_fault(stack).is_none()
        && state.suspect_since(stack).is_none()
        && is_ready(round, stack)
        && (state.instability(stack, round.now)).is_none_or(|(_, until)| has_passed(round, until))
}
