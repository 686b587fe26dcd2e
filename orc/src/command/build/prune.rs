//! `orc image prune`: frees the space of the build cache and of unused images.

use client::Client;
use client::api::node::ImagePruneRequest;
use client::failure::Outcome;

use super::super::images::bytes;
use crate::output::Output;

/// Flags of `orc image prune`.
#[derive(Debug, clap::Args)]
pub(crate) struct PruneArgs {
    /// Also remove images with a name that no container uses
    #[arg(short, long)]
    all: bool,
    /// Also remove the build cache
    #[arg(long)]
    cache: bool,
    /// Size of the build cache to keep, such as `2GB`; the steps that were used last stay
    #[arg(long, value_name = "SIZE", value_parser = units::parse_size, default_value = "0", requires = "cache")]
    keep: u64,
    /// Accepted for compatibility: this command never asks
    #[arg(short, long, hide = true)]
    force: bool,
}

/// Removes cached build steps and images, unless a container uses them.
pub(crate) async fn prune(args: &PruneArgs, client: &mut Client, output: &Output) -> Outcome {
    let request = ImagePruneRequest {
        cache: args.cache,
        all: args.all,
        keep_bytes: args.keep,
    };
    let pruned = client.prune_images(request).await?;
    let count = |count: u32, name: &str| match count {
        1 => format!("1 {name}"),
        count => format!("{count} {name}s"),
    };
    let mut removed = count(pruned.images, "image");
    if args.cache {
        removed += &format!(" and {}", count(pruned.steps, "cached build step"));
    }
    output.line(&format!(
        "removed {removed}, freed {}",
        bytes(pruned.freed_bytes)
    ));
    if !args.cache
        && let cached @ 1.. = client.build_cache().await?.bytes
    {
        output.note(&format!(
            "`orc image prune --cache` frees another {}",
            bytes(cached)
        ));
    }
    Ok(())
}
