//! `orc git add`: follows a source.

use client::cluster::{Retry, SourceAction};
use client::failure::{Failure, Outcome};
use client::source::Sources;

use super::options::Options;
use super::{plan, sync};
use crate::cli::Global;
use crate::output::Output;

/// Flags of `orc git add`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Do not wait until the stacks are healthy
    #[arg(short, long)]
    detach: bool,
    /// Print what the command would do, without doing it
    #[arg(long)]
    dry_run: bool,
    /// URL or path of the repository, or a plain directory
    url: String,
    #[command(flatten)]
    options: Options,
}

/// Adds the source, and waits for its stacks.
pub(super) async fn run(
    args: &Args,
    sources: &mut Sources,
    global: &Global,
    output: &Output,
) -> Outcome {
    let (name, settings) = args.options.new_source(&args.url, output).await?;
    if sources.list().await?.iter().any(|known| known.name == name) {
        return Err(Failure::new(format!("source `{name}` exists already"))
            .hint("choose another name with `--name`, or change it with `orc git set`"));
    }
    if args.dry_run || global.dry_run {
        return plan::show(&name, &settings, plan::Format::Table, sources, output)
            .await
            .map(drop);
    }
    sources
        .change(&name, &SourceAction::Follow(settings))
        .await?;
    let watch = match sources.sync(&name, Some(&Retry::default())).await {
        Ok(watch) => watch,
        Err(failure) => {
            // The repository cannot be read, so there is nothing to follow.
            sources.change(&name, &SourceAction::Unfollow).await?;
            return Err(failure);
        }
    };
    let result = sync::wait(watch, None, args.detach, output).await;
    if !engine::install::is_installed(&global.dirs()?) {
        output.warning("the engine will not start after a reboot; run `orc engine install`");
    }
    result
}
