//! `orc git grant` and `orc git revoke`: the permits of a restricted source.

use client::cluster::{Permit, Retry, SourceAction};
use client::failure::Outcome;
use client::source::Sources;

use super::{find, sync};
use crate::output::Output;

/// Flags of `orc git grant` and `orc git revoke`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Do not wait until the stacks are healthy
    #[arg(short, long)]
    detach: bool,
    /// Name of the source
    source: String,
    /// Permissions, such as `network:proxy` [default: list the current permissions]
    ///
    /// KIND is `network`, `volume`, `secret`, `config`, `image`, `name` (a container or DNS name),
    /// `subnet`, `stack` (the name and leftover volumes of a removed stack), `domain` (route
    /// hostnames, including subdomains), `login` (another stack's authentication service, as
    /// STACK/SERVICE), `target` (a backup target), `port` (a host port below 1024, or a range) or
    /// `host` (`host:services` allows connections to the node).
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
        output.note("revoked; running stacks keep what they have until their next change");
        return Ok(());
    }
    output.note("granted");
    let watch = sources.sync(name, Some(&Retry::default())).await?;
    sync::wait(watch, None, args.detach, output).await
}
