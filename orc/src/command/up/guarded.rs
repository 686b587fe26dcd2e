//! `orc up --wait --rollback`: the engine supervises the rollout like that of a commit, also after this command has exited.

use std::time::Duration;

use client::Client;
use client::cluster::{History, Rollout, RolloutPolicy};
use client::failure::{Failure, Outcome};
use client::watch::StackWatch;
use compose_spec::manifest::DEFAULT_TIMEOUT;

use crate::output::Output;
use crate::wait::{self, WaitCondition};

/// Returns the rules for a rollout with `--wait-timeout`.
pub(super) fn policy(seconds: Option<u64>) -> RolloutPolicy {
    RolloutPolicy::new(
        seconds.map_or(DEFAULT_TIMEOUT.to_std(), Duration::from_secs),
        true,
    )
}

/// Returns the number of a stack's newest revision.
pub(super) async fn newest_revision(client: &mut Client, stack: &str) -> Outcome<u64> {
    let history = client.history(stack).await?.unwrap_or_default();
    Ok(history.newest().map_or(0, |newest| newest.number))
}

/// Shows the progress until the rollout and its rollback have ended. `before` is the revision before the request. Returns
/// whether there was a rollout.
pub(super) async fn wait(
    client: &mut Client,
    watch: &mut StackWatch,
    condition: &WaitCondition,
    before: u64,
    output: &Output,
) -> Outcome<bool> {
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
    condition.show(&StackWatch::open(client, &stack).await?, renderer.as_mut());
    renderer.finish();
    result(&history, own).map(|()| true)
}

fn result(history: &History, own: u64) -> Outcome {
    let failed = |reason: &str| Failure::new(format!("cannot start all services: {reason}"));
    let rollout = |number| history.revision(number).map(|revision| &revision.rollout);
    Err(match (rollout(own), rollout(own + 1)) {
        (Some(Rollout::Succeeded), _) => return Ok(()),
        (Some(Rollout::RolledBack(reason)), Some(Rollout::Failed(second))) => {
            failed(reason).hint(format!("the rollback failed, too: {second}"))
        }
        (Some(Rollout::RolledBack(reason)), _) => {
            let restored = history
                .last_success_before(own)
                .map_or(0, |revision| revision.number);
            failed(reason).hint(format!("r{own} was rolled back to r{restored}"))
        }
        (Some(Rollout::Failed(reason)), _) => {
            failed(reason).hint(format!("r{own} stays for inspection; see `orc why`"))
        }
        _ => failed("another command has changed the stack"),
    })
}
