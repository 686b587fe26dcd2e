//! `orc down`: removes a stack.

use crate::global::Global;
use crate::output::Output;
use crate::project::{self};
use client::failure::Outcome;
use client::ops::down::{Images, Options, down};
use client::ops::grace;

/// Flags of `orc down`.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct Args {
    /// Also remove the stack's named and anonymous volumes with their data, and its history
    #[arg(short, long)]
    volumes: bool,
    /// Seconds to wait for a container to stop before killing it
    #[arg(short, long, value_name = "SECONDS")]
    timeout: Option<u64>,
    /// Accepted for compatibility; orphans are always removed
    #[arg(long)]
    remove_orphans: bool,
    /// Also remove the services' images
    #[arg(long, value_enum, value_name = "WHICH")]
    rmi: Option<Rmi>,
    /// Services to remove; networks, volumes and other services stay [default: the whole stack]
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
    let found = project::stack(global, output)?;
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
    down(&global.dirs()?, found, &options, output).await
}
