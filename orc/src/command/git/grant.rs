//! `orc git grant` and `orc git revoke`: the permits of a restricted source.

use client::cluster::{Permit, Retry, SourceAction};
use client::failure::{Failure, Outcome};
use client::source::Sources;

use super::{find, find_for_previews, sync};
use crate::output::Output;

const REVOKED: &str = "revoked; running stacks keep what they have until their next change";

/// Flags of `orc git grant` and `orc git revoke`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Do not wait until the stacks are healthy
    #[arg(short, long)]
    detach: bool,
    /// Change or list the permissions of the source's previews
    #[arg(long)]
    previews: bool,
    /// Name of the source
    source: String,
    /// Permissions, such as `network:proxy` [default: list the current permissions]
    ///
    /// KIND is `network`, `volume`, `secret`, `config`, `image`, `name` (a container or DNS name),
    /// `subnet`, `stack` (the name and leftover volumes of a removed stack), `domain` (route
    /// hostnames, including subdomains), `login` (another stack's authentication service, as
    /// STACK/SERVICE), `target` (a backup target), `port` (a host port below 1024, or a range),
    /// `host` (`host:services` allows connections to the node), `path` (a host path, optionally
    /// with `:ro`) or `log` (a log collector, as HOST:PORT).
    #[arg(value_name = "KIND:NAME")]
    permits: Vec<Permit>,
}

/// Changes the permits, or lists them. New ones take effect at once.
pub(super) async fn run(
    args: &Args,
    is_given: bool,
    sources: &mut Sources,
    output: &Output,
) -> Outcome {
    if args.previews {
        return change_previews(args, is_given, sources, output).await;
    }
    let (name, view) = (&args.source, find(sources, &args.source).await?);
    if args.permits.is_empty() {
        (view.permits.iter()).for_each(|permit| output.line(&permit.to_string()));
        return Ok(());
    }
    let permits = args.permits.iter().cloned().collect();
    sources
        .change(name, &SourceAction::Permit(permits, is_given))
        .await?;
    if !view.settings.restricted {
        output.warning(&format!(
            "source `{name}` is not restricted, so it may use everything"
        ));
    }
    if !is_given {
        output.note(REVOKED);
        return Ok(());
    }
    output.note("granted");
    let watch = sources.sync(name, Some(&Retry::default())).await?;
    sync::wait(watch, None, args.detach, output).await
}

async fn change_previews(
    args: &Args,
    is_given: bool,
    sources: &mut Sources,
    output: &Output,
) -> Outcome {
    let name = &args.source;
    let mut settings = find_for_previews(sources, name).await?.preview_settings;
    if args.permits.is_empty() {
        (settings.permits.iter()).for_each(|permit| output.line(&permit.to_string()));
        return Ok(());
    }
    if is_given {
        settings.permits.extend(args.permits.iter().cloned());
    } else if let Some(missing) = args.permits.iter().find(|it| !settings.permits.remove(it)) {
        let message = format!("the previews of `{name}` have no permission `{missing}`");
        let hint = format!("`orc git grant {name} --previews` lists their permissions");
        return Err(Failure::new(message).hint(hint));
    }
    sources
        .change(name, &SourceAction::SetPreviews(settings))
        .await?;
    output.note(match is_given {
        true => "granted; everyone who can push a matching branch can use this now",
        false => REVOKED,
    });
    Ok(())
}
