//! `orc down`: removes a stack.

use crate::global::Global;
use crate::output::Output;
use client::failure::Outcome;
use client::ops::down::{Images, Options, down_at, remove_orphans};
use client::ops::grace;

/// Flags of `orc down`.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct Args {
    /// Also remove the stack's named and anonymous volumes with their data, its history and its logs
    #[arg(short, long)]
    volumes: bool,
    /// Seconds to wait for a container to stop before killing it
    #[arg(short, long, value_name = "SECONDS")]
    timeout: Option<u64>,
    /// Remove services that are not in the file; without names, `down` always does
    #[arg(long)]
    remove_orphans: bool,
    /// Also remove the services' images
    #[arg(long, value_enum, value_name = "WHICH")]
    rmi: Option<Rmi>,
    /// Services to remove; networks, volumes and other services stay [default: all but disabled profiles]
    services: Vec<String>,
}

/// The images to remove with the stack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Rmi {
    /// All images that services use.
    All,
    /// Images that were built for services without `image`.
    Local,
}

/// Removes the stack, or the containers of some of its services. Then calls the providers.
pub(crate) async fn run(args: &Args, global: &Global, output: &Output) -> Outcome {
    // Only a valid file says which volumes to delete.
    let scope = match args.volumes {
        true => super::lifecycle::scope(global, output)?,
        false => super::lifecycle::existing_scope(global, output).await?,
    };
    let options = Options {
        services: args.services.clone(),
        volumes: args.volumes,
        images: args.rmi.map(|rmi| match rmi {
            Rmi::All => Images::All,
            Rmi::Local => Images::Local,
        }),
        stop: grace(args.timeout),
        dry_run: global.dry_run,
    };
    let site = global.site()?;
    down_at(site, scope.clone(), &options, output).await?;
    if args.remove_orphans && !args.services.is_empty() {
        remove_orphans(site, &scope, &options, output).await?;
    }
    Ok(())
}
