//! `orc down`: removes a stack.

use clap::builder::FalseyValueParser;

use crate::global::Global;
use crate::output::Output;
use client::failure::Outcome;
use client::ops::down::{Images, Options, down};
use client::ops::grace;

/// Flags of `orc down`.
#[derive(Debug, Default, clap::Args)]
#[command(after_help = "\
Examples:
  orc down        Remove the containers and networks, and keep the volumes
  orc down -v     Also move the volumes to the trash
  orc down web    Remove only the containers of `web`")]
pub(crate) struct Args {
    /// Also remove named and anonymous volumes, the revision history and the logs
    ///
    /// The data of the volumes stays in the trash for a week. See `orc trash`. History and logs stay if any container does.
    #[arg(short, long)]
    volumes: bool,
    /// Delete the data of the volumes permanently, instead of moving it to the trash
    #[arg(long, requires = "volumes")]
    purge: bool,
    /// Seconds to wait for a container to stop before killing it
    #[arg(short, long, value_name = "SECONDS")]
    timeout: Option<u64>,
    /// Also remove services that are not in the Compose file, and the containers of `orc run`
    #[arg(long, env = "COMPOSE_REMOVE_ORPHANS", hide_env = true, value_parser = FalseyValueParser::new())]
    remove_orphans: bool,
    /// Also remove the services' images
    #[arg(long, value_enum, value_name = "WHICH")]
    rmi: Option<Rmi>,
    /// Services to remove [default: all, except those in disabled profiles]
    ///
    /// If you name services, `-v` removes only the volumes of these services and of dependencies without containers.
    services: Vec<String>,
}

/// The images to remove with the stack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Rmi {
    /// All images that the services use
    All,
    /// Only images built for services that have no `image` key
    Local,
}

/// Removes the stack, or the containers of some of its services. Then calls the providers.
pub(crate) async fn run(args: &Args, global: &Global, output: &Output) -> Outcome {
    // Only a valid file says which volumes to delete.
    let scope = match args.volumes {
        true => super::lifecycle::scope(global, output).await?,
        false => super::lifecycle::existing_scope(global, output).await?,
    };
    let options = Options {
        services: args.services.clone(),
        volumes: args.volumes,
        purges: args.purge,
        remove_orphans: args.remove_orphans,
        images: args.rmi.map(|rmi| match rmi {
            Rmi::All => Images::All,
            Rmi::Local => Images::Local,
        }),
        stop: grace(args.timeout),
        dry_run: global.dry_run,
    };
    let site = global.site()?;
    let rest = match args.volumes {
        true => {
            "no further volumes are deleted, but containers are still stopping in the background"
        }
        false => "still stopping in the background",
    };
    let removal = down(site, scope, &options, output);
    super::lifecycle::until_interrupt(removal, rest, global, output).await
}
