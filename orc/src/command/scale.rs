//! `orc scale`: sets the number of replicas of services.

use super::up::{self, parse_scale};
use crate::global::Global;
use crate::output::Output;
use crate::project;
use client::Client;
use client::failure::Outcome;
use client::ops::lifecycle::scale;

/// Flags of `orc scale`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Do not start dependencies
    #[arg(long)]
    no_deps: bool,
    /// Services and their numbers of replicas
    #[arg(required = true, value_name = "SERVICE=NUMBER", value_parser = parse_scale)]
    services: Vec<(String, u32)>,
}

/// Sets the numbers and waits until the replicas run.
pub(crate) async fn run(args: &Args, global: &Global, output: &Output) -> Outcome {
    let stack = project::stack(global, output)?;
    let mut client = Client::connect(&global.dirs()?).await?;
    if !global.dry_run && scale(&mut client, &stack, &args.services, args.no_deps, output).await? {
        return Ok(());
    }
    // Only the file knows services that were never started, and only `up` can print a plan.
    let args = up::Args::of_scale(args.services.clone(), args.no_deps);
    up::run(&args, global, output).await
}
