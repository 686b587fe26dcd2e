//! `orc git webhook`: shows the URL and the secret of a webhook.

use std::net::SocketAddr;
use std::path::PathBuf;

use client::cluster::SourceAction;
use client::failure::{Context, Failure, Outcome};
use client::source::Sources;

use super::unknown_source;
use crate::output::Output;

/// Flags of `orc git webhook`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Listen for webhooks on this address, for a proxy with TLS
    #[arg(long, value_name = "ADDRESS")]
    listen: Option<SocketAddr>,
    /// Use the secret in this file instead of a random one
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// The source
    source: String,
}

/// Prints URL and secret of a webhook. The first call creates the secret.
pub(super) async fn run(args: &Args, sources: &mut Sources, output: &Output) -> Outcome {
    let name = &args.source;
    let all = sources.list().await?;
    let Some(view) = all.iter().find(|view| view.name == *name) else {
        return Err(unknown_source(name));
    };
    let mut settings = view.settings.clone();
    if let Some(path) = &args.secret_file {
        let text =
            std::fs::read_to_string(path).doing(|| format!("cannot read `{}`", path.display()))?;
        text.trim_end().clone_into(&mut settings.webhook_secret);
    }
    if settings.webhook_secret.is_empty() {
        settings.webhook_secret = client::source::new_secret()?;
    }
    settings.webhook_listener = args.listen.or(settings.webhook_listener);
    if settings != view.settings {
        sources
            .change(name, &SourceAction::Follow(settings.clone()))
            .await?;
    }
    let listeners = all.iter().filter_map(|view| view.settings.webhook_listener);
    let Some(address) = settings.webhook_listener.or_else(|| { listeners }.next()) else {
        return Err(
            Failure::new("the engine does not listen for webhooks").hint(format!(
                "choose an address: orc git webhook {name} --listen 127.0.0.1:4791"
            )),
        );
    };
    output.line(&format!("url     http://{address}/git/{name}"));
    output.line(&format!("secret  {}", settings.webhook_secret));
    Ok(())
}
