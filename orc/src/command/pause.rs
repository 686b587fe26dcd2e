//! `orc pause` and `orc unpause`: freeze and resume the processes of services.

use super::lifecycle;
use crate::global::Global;
use crate::output::Output;
use client::failure::Outcome;

/// Flags of `orc pause` and `orc unpause`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Services, or replicas such as `web-2` [default: all]
    services: Vec<String>,
}

/// Pauses services (`paused`), or resumes them.
pub(crate) async fn run(args: &Args, paused: bool, global: &Global, output: &Output) -> Outcome {
    let scope = lifecycle::existing_scope(global, output).await?;
    let mut target = lifecycle::find(scope, &args.services, global).await?;
    output.missing(&target.set_paused(paused, output).await?)
}
