//! `orc up --wait --rollback`: the engine supervises the rollout like that of a commit, also after this command has exited.

use std::time::{Duration, Instant};

use cluster::{History, Rollout, RolloutPolicy};
use compose_spec::manifest::DEFAULT_TIMEOUT;

use crate::convergence::Convergence;
use crate::failure::{Failure, Outcome};
use crate::ops::wait::{self, WaitCondition};
use crate::report::Report;
use crate::report::progress::{Renderer, Status, Step};
use crate::status::watch::StackWatch;

/// Returns the rules for a rollout with `--wait-timeout`.
pub(super) fn policy(seconds: Option<u64>) -> RolloutPolicy {
    RolloutPolicy::new(
        seconds.map_or(DEFAULT_TIMEOUT.to_std(), Duration::from_secs),
        true,
    )
}

/// How long all services may look ready before the progress says what else the rollout waits for.
const SILENCE: Duration = Duration::from_secs(3);

/// The line of progress for waits that no service shows, such as that for an open port.
#[derive(Default)]
struct Remainder {
    reached_at: Option<Instant>,
    /// The revision that the line is about, once it is shown.
    revision: Option<u64>,
}

impl Remainder {
    fn show(&mut self, history: &History, is_reached: bool, renderer: &mut dyn Renderer) {
        self.reached_at = is_reached.then(|| self.reached_at.unwrap_or_else(Instant::now));
        if history.is_rolling_out() && self.reached_at.is_some_and(|at| at.elapsed() >= SILENCE) {
            self.revision = self
                .revision
                .or(history.newest().map(|newest| newest.number));
        }
        let Some(revision) = self.revision.and_then(|number| history.revision(number)) else {
            return;
        };
        let (word, reason) = crate::history::result_parts(&revision.rollout);
        let (status, note) = match revision.rollout {
            Rollout::Running(_) => (Status::Working, reason),
            Rollout::Succeeded => (Status::Done, ""),
            _ => (Status::Failed, ""),
        };
        let step = Step::done(&format!("r{}", revision.number), word, note.to_owned());
        renderer.update("3 revision", Step { status, ..step });
    }
}

impl super::Up {
    /// Shows the progress until a supervised rollout and its rollback have ended. Returns whether that replaces [`Self::wait`].
    pub async fn wait_for_rollout(
        &mut self,
        condition: &WaitCondition,
        output: &dyn Report,
    ) -> Outcome<bool> {
        let (client, watch, Some(before)) = (&mut self.client, &mut self.watch, self.revision)
        else {
            return Ok(false);
        };
        let stack = watch
            .view()
            .map(|view| view.name.0.clone())
            .unwrap_or_default();
        let mut history = client.history(&stack).await?.unwrap_or_default();
        let own = history
            .revision(before + 1)
            .map_or(before, |revision| revision.number);
        if own == before && history.guard().is_none() {
            return Ok(false);
        }
        let mut renderer = output.progress();
        watch.follow_pulls().await?;
        let mut remainder = Remainder::default();
        while let Some(guard) = history.guard() {
            let is_reached = condition.show(watch, renderer.as_mut()) == Convergence::Reached;
            remainder.show(&history, is_reached, renderer.as_mut());
            let patience = guard.stalls_at().map(|at| at.ms_since(api::now()));
            if let (Some(0), Some(pause)) = (patience, &guard.pause) {
                renderer.finish();
                return Err(Failure::new(format!("the rollout is {}", pause.reason))
                    .hint("it resumes automatically once that is resolved; `orc history` shows its result"));
            }
            let patience = patience
                .map_or(Duration::MAX, Duration::from_millis)
                .min(SILENCE);
            let changed = tokio::time::timeout(patience, wait::changed(watch, renderer.as_mut()));
            changed.await.unwrap_or(Ok(()))?;
            history = client.history(&stack).await?.unwrap_or_default();
        }
        // The history can be ahead of the watch.
        let mut last = StackWatch::open(client, &stack).await?;
        last.urls.clone_from(&watch.urls);
        condition.show(&last, renderer.as_mut());
        remainder.show(&history, true, renderer.as_mut());
        renderer.finish();
        let stack = cluster::StackName(stack);
        result(&history, &stack, own)?;
        if history
            .revision(own)
            .is_some_and(|revision| history.is_watched(revision))
        {
            output.note(&format!(
                "orc keeps watching r{own}, and rolls it back if it crashes soon"
            ));
        }
        if !history.excused().is_empty() {
            // The revision stays, but `--wait` still has to report the services that were failing before.
            return Ok(false);
        }
        super::routes::wait(client, last.view(), condition, output).await?;
        let mut services = last
            .view()
            .into_iter()
            .flat_map(|view| view.services.values());
        if services.any(|service| service.spec.has_routes()) {
            let history = client.await_closed_ports(&stack, own, output).await?;
            result(&history, &stack, own)?;
        }
        Ok(true)
    }
}

fn result(history: &History, stack: &cluster::StackName, own: u64) -> Outcome {
    let logs = stack.logs_command(own);
    let failed = |reason: &str| Failure::new(format!("cannot start all services: {reason}"));
    let rollout = |number| history.revision(number).map(|revision| &revision.rollout);
    Err(
        match (rollout(own), history.newest().map(|newest| &newest.rollout)) {
            (Some(Rollout::Succeeded), _) => return Ok(()),
            (Some(Rollout::RolledBack(reason)), Some(Rollout::Failed(second))) => failed(reason)
                .hint(format!(
                    "the rollback failed, too: {second}; `{logs}` prints the logs of r{own}"
                )),
            (Some(Rollout::RolledBack(reason)), _) => {
                let restored = history
                    .last_success_before(own)
                    .map_or(0, |revision| revision.number);
                failed(reason).hint(format!(
                    "r{own} was rolled back to r{restored}; `{logs}` prints its logs"
                ))
            }
            (Some(Rollout::Failed(reason)), _) => failed(reason).hint(format!(
                "r{own} stays for inspection; see `orc why` and `{logs}`"
            )),
            (Some(Rollout::Running(reason)), _) => failed(reason),
            _ => failed("another command has changed the stack"),
        },
    )
}
