//! `orc image prune`: frees the space of the build cache and of unused images.

use client::Client;
use client::api::node::ImagePruneRequest;
use client::failure::Outcome;
use client::status::nodes::Nodes;

use super::super::images::bytes;
use crate::global::Global;
use crate::output::Output;

/// Flags of `orc image prune`.
#[derive(Debug, clap::Args)]
pub(crate) struct PruneArgs {
    /// Also remove unused tagged images, including those of stacks that are down
    #[arg(short, long)]
    all: bool,
    /// Also remove the build cache
    #[arg(long)]
    cache: bool,
    /// Amount of build cache to keep, such as `2GB`
    ///
    /// orc keeps the most recently used build steps.
    #[arg(long, value_name = "SIZE", value_parser = units::parse_size, default_value = "0", requires = "cache")]
    keep: u64,
    /// Cluster node to prune, or `all`
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Do not ask for confirmation
    #[arg(short, long)]
    force: bool,
}

impl PruneArgs {
    /// Returns the flags of a confirmed command that also removes the whole build cache.
    pub(crate) fn with_cache(all: bool, on_all_nodes: bool) -> Self {
        Self {
            all,
            cache: true,
            keep: 0,
            node: on_all_nodes.then(|| "all".to_owned()),
            force: true,
        }
    }
}

/// Removes cached build steps and images, unless a container, a failover or the rollback of a stack that is up needs them.
pub(crate) async fn prune(
    args: &PruneArgs,
    client: &mut Client,
    global: &Global,
    output: &Output,
) -> Outcome {
    if !args.force {
        let images = if args.all {
            "unused"
        } else {
            "unused, untagged"
        };
        let cache = if args.cache {
            " and the build cache"
        } else {
            ""
        };
        global.confirm_on_terminal(&format!("Remove all {images} images{cache}?"))?;
    }
    let (nodes, mut failures) = (
        Nodes::select(client, args.node.as_deref()).await?,
        Vec::new(),
    );
    for (name, mut node) in nodes.clients() {
        match prune_node(args, name, &mut node, output).await {
            Err(failure) if args.node.is_some() => {
                failures.push(failure.while_doing(&format!("cannot prune node {name}")))
            }
            result => result?,
        }
    }
    failures.extend(nodes.failures("cannot prune"));
    output.missing(&failures)
}

async fn prune_node(args: &PruneArgs, node: &str, client: &mut Client, output: &Output) -> Outcome {
    let place = if node.is_empty() {
        String::new()
    } else {
        format!("{node}: ")
    };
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
        "{place}removed {removed}, freed {}",
        bytes(pruned.freed_bytes)
    ));
    if !args.cache
        && let cached @ 1.. = client.build_cache().await?.bytes
    {
        output.note(&format!(
            "{place}`orc image prune --cache` frees another {}",
            bytes(cached)
        ));
    }
    Ok(())
}
