//! `orc git set`: changes the options of a source.

use client::Client;
use client::cluster::jobs::Overview;
use client::cluster::{SourceAction, SourceSettings};
use client::failure::Outcome;
use client::source::Sources;

use super::credentials::hand_over_key;
use super::options::{Options, store_variables};
use super::{find, find_for_previews, sync};
use crate::global::Global;
use crate::output::Output;

/// Flags of `orc git set`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Do not wait until the stacks are healthy
    #[arg(short, long)]
    detach: bool,
    /// New URL or path of the source
    #[arg(long)]
    url: Option<String>,
    /// Remove a variable that was set with `--env` or `--env-file`
    #[arg(long, value_name = "KEY")]
    unset_env: Vec<String>,
    /// Change the variables or the age key of the source's previews
    ///
    /// Previews get none of the source's own. Use this with `--env`, `--env-file`, `--unset-env` or
    /// `--age-key`.
    #[arg(long, conflicts_with_all = [
        "detach", "url", "name", "reference", "path", "interval", "insecure", "restricted", "adopt",
        "token_file", "user", "ca", "key", "new_key", "host_key", "signers",
    ])]
    previews: bool,
    /// Name of the source
    source: String,
    #[command(flatten)]
    options: Options,
}

/// Changes the options, and syncs the source with them.
pub(super) async fn run(
    args: &Args,
    sources: &mut Sources,
    global: &Global,
    output: &Output,
) -> Outcome {
    let mut client = global.connect().await?;
    if args.previews {
        return set_previews(args, sources, &mut client, global, output).await;
    }
    let mut settings = find(sources, &args.source).await?.settings;
    change(args, &mut settings, &mut client, global, output).await?;
    let jobs_before = client.jobs().await.unwrap_or_default();
    let name = args.options.name.as_ref().unwrap_or(&args.source);
    if *name != args.source {
        sources
            .change(&args.source, &SourceAction::Rename(name.clone()))
            .await?;
    }
    sources
        .change(name, &SourceAction::Follow(settings.clone()))
        .await?;
    output.note(&format!("changed source `{name}`"));
    warn_of_moved_backups(
        &jobs_before,
        &client.jobs().await.unwrap_or_default(),
        output,
    );
    if args.options.credentials.new_key && !hand_over_key(name, &settings.credentials, output) {
        return Ok(());
    }
    sync::wait(sources.sync(name, None).await?, None, args.detach, output).await
}

async fn change(
    args: &Args,
    settings: &mut SourceSettings,
    client: &mut Client,
    global: &Global,
    output: &Output,
) -> Outcome {
    for variables in [&mut settings.env, &mut settings.secret_env] {
        variables.retain(|key, _| !args.unset_env.contains(key));
    }
    store_variables(settings, global, client, output).await?;
    args.options
        .apply(args.url.as_deref(), settings, client, output)
        .await
}

async fn set_previews(
    args: &Args,
    sources: &mut Sources,
    client: &mut Client,
    global: &Global,
    output: &Output,
) -> Outcome {
    let view = find_for_previews(sources, &args.source).await?;
    // The flags work on the options of a source, so apply them to a copy that has the previews' values.
    let (mut settings, mut given) = (view.settings, view.preview_settings);
    (settings.env, settings.secret_env) = (given.env, given.secret_env);
    settings.credentials.age_key = given.age_key;
    change(args, &mut settings, client, global, output).await?;
    (given.env, given.secret_env) = (settings.env, settings.secret_env);
    given.age_key = settings.credentials.age_key;
    sources
        .change(&view.name, &SourceAction::SetPreviews(given))
        .await?;
    output.note(&format!(
        "changed the previews of source `{}`; they are updated in the background",
        view.name
    ));
    Ok(())
}

/// A restricted source has a directory of its own in each target.
pub(super) fn warn_of_moved_backups(before: &Overview, after: &Overview, output: &Output) {
    for view in before
        .jobs
        .iter()
        .filter(|view| view.job.last_success.is_some())
    {
        let new = after
            .job(&view.key)
            .and_then(|view| view.repository.as_ref());
        if let Some((old, new)) = view
            .repository
            .as_ref()
            .zip(new)
            .filter(|(old, new)| old != new)
        {
            let key = &view.key.service;
            output.warning(&format!(
                "the backups of `{key}` now go to `{new}`, and the earlier ones stay under `{old}` in `orc backup ls --all`; run `orc -p {} backup run {}`",
                key.stack, key.service
            ));
        }
    }
}
