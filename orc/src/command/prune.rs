//! `orc prune`: removes everything that is unused.

use client::cluster::view::StackView;
use client::failure::Outcome;
use client::ops::up::remove_exited_runs;
use client::status::watch::StackWatch;

use super::build::PruneArgs;
use super::{build, network, volume};
use crate::global::Global;
use crate::output::Output;

/// Flags of `orc prune`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  orc prune                 Remove what no stack needs, except volumes and tagged images
  orc prune -a --volumes    Also remove unused tagged images and anonymous volumes")]
pub(crate) struct Args {
    /// Also remove unused tagged images, even if a stack that is down needs them
    #[arg(short, long)]
    all: bool,
    /// Also move unused anonymous volumes to the trash
    #[arg(long)]
    volumes: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    force: bool,
}

/// Removes containers first, because they keep their networks, volumes and images in use.
pub(crate) async fn run(args: &Args, global: &Global, output: &Output) -> Outcome {
    if !args.force {
        let volumes = if args.volumes {
            ", anonymous volumes"
        } else {
            ""
        };
        let images = if args.all {
            "images"
        } else {
            "untagged images"
        };
        global.confirm(&format!(
            "Remove exited containers of `orc run` and `docker`, the build cache, and unused networks{volumes} and {images}?"
        ))?;
    }
    let mut client = global.connect().await?;
    let standalone = client.standalone().await?;
    for view in client.list(None).await?.into_iter().chain(standalone) {
        let names = remove_exited_runs(&mut client, &view).await?;
        if names.is_empty() {
            continue;
        }
        let mut watch = StackWatch::open(&mut client, &view.name.0).await?;
        let is_leaving = |now: &StackView| {
            let services = names.iter().filter_map(|name| now.services.get(name));
            let mut tasks = services.flat_map(|service| service.tasks.values());
            tasks.any(|found| !found.is_node_down && !found.task.is_stuck())
        };
        while watch.view().is_some_and(is_leaving) {
            watch.changed().await?;
        }
        let tasks = names
            .iter()
            .flat_map(|name| view.services[name].tasks.values());
        tasks.for_each(|task| output.line(&task.container_name));
    }
    network::prune(&mut client, &[], output).await?;
    if args.volumes {
        let names = volume::unused(&mut client, false, &[], output).await?;
        volume::remove(&mut client, &names, false, output).await?;
    }
    let images = PruneArgs::with_cache(args.all, client.site().is_node());
    build::prune(&images, &mut client, global, output).await
}
