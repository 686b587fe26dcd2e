//! `orc git add`: follows a source.

use client::cluster::{Retry, SourceAction};
use client::failure::{Failure, Outcome};
use client::source::Sources;

use super::credentials::hand_over_key;
use super::options::Options;
use super::{find, ls, plan, sync};
use crate::global::Global;
use crate::output::Output;

/// Flags of `orc git add`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Do not wait until the stacks are healthy
    #[arg(short, long)]
    detach: bool,
    /// Print what the command would do, without doing it
    #[arg(long, conflicts_with = "new_key")]
    dry_run: bool,
    /// URL or path of a Git repository, or path of a plain directory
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
    let mut client = global.connect().await?;
    let (name, settings) = args
        .options
        .new_source(&args.url, global, &mut client, output)
        .await?;
    if sources.list().await?.iter().any(|known| known.name == name) {
        return Err(Failure::new(format!("source `{name}` exists already"))
            .hint("choose another name with `--name`, or change it with `orc git set`"));
    }
    if args.dry_run || global.dry_run {
        return plan::show(&name, &settings, &plan::Format::TABLE, sources, output)
            .await
            .map(drop);
    }
    sources
        .change(&name, &SourceAction::Follow(settings.clone()))
        .await?;
    let has_new_key = args.options.credentials.new_key;
    let mut result = Ok(());
    if !has_new_key || hand_over_key(&name, &settings.credentials, output) {
        result = match sources.sync(&name, Some(&Retry::default())).await {
            Ok(watch) => sync::wait(watch, None, args.detach, output).await,
            // The source stays, because the server may get its key later.
            Err(failure) if has_new_key => Err(failure),
            Err(failure) => {
                // The repository cannot be read, so there is nothing to follow.
                sources.change(&name, &SourceAction::Unfollow).await?;
                return Err(failure);
            }
        };
    }
    if let Ok(view) = find(sources, &name).await {
        ls::warn_of_ports(&view, &mut client, output).await?;
    }
    if global
        .site()?
        .dirs()
        .is_some_and(|dirs| !crate::local::is_installed(dirs))
    {
        output.warning("the engine will not start after a reboot; run `orc engine install`");
    }
    result
}
