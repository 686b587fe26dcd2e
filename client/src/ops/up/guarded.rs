//! `orc up --wait --rollback`: the engine supervises the rollout like that of a commit, also after this command has exited.

use std::time::Duration;

use cluster::{History, Rollout, RolloutPolicy};
use compose_spec::manifest::DEFAULT_TIMEOUT;

use crate::failure::{Failure, Outcome};
use crate::ops::wait::{self, WaitCondition};
use crate::report::Report;
use crate::watch::StackWatch;

/// Returns the rules for a rollout with `--wait-timeout`.
pub(super) fn policy(seconds: Option<u64>) -> RolloutPolicy {
    RolloutPolicy::new(
        seconds.map_or(DEFAULT_TIMEOUT.to_std(), Duration::from_secs),
        true,
    )
}

impl super::Up {
    /// Shows the progress until a supervised rollout and its rollback have ended. Returns whether there was such a rollout.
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
        while history.guard().is_some() {
            condition.show(watch, renderer.as_mut());
            wait::changed(watch, renderer.as_mut()).await?;
            history = client.history(&stack).await?.unwrap_or_default();
        }
        // The history can be ahead of the watch.
        let mut last = StackWatch::open(client, &stack).await?;
        last.urls.clone_from(&watch.urls);
        condition.show(&last, renderer.as_mut());
        renderer.finish();
        result(&history, &cluster::StackName(stack), own)?;
        super::routes::wait(client, last.view(), condition, output).await?;
        Ok(true)
    }
}

fn result(history: &History, stack: &cluster::StackName, own: u64) -> Outcome {
    let logs = stack.logs_command(own);
    let failed = |reason: &str| Failure::new(format!("cannot start all services: {reason}"));
    let rollout = |number| history.revision(number).map(|revision| &revision.rollout);
    Err(match (rollout(own), rollout(own + 1)) {
        (Some(Rollout::Succeeded), _) => return Ok(()),
        (Some(Rollout::RolledBack(reason)), Some(Rollout::Failed(second))) => failed(reason).hint(
            format!("the rollback failed, too: {second}; `{logs}` prints the logs of r{own}"),
        ),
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
        _ => failed("another command has changed the stack"),
    })
}
